//! The chunks that a restore to a time has written again. They lie in a file of the caller, so the repository needs no write.

use std::{
    cell::RefCell,
    io::{Read, Seek, SeekFrom, Write},
};

use crate::{Error, Result};

trait File: Read + Write + Seek {}

impl<T: Read + Write + Seek> File for T {}

/// Sealed objects, one behind the other.
pub(crate) struct Scratch(RefCell<Box<dyn File>>);

impl Scratch {
    pub(crate) fn new(file: impl Read + Write + Seek + 'static) -> Scratch {
        Scratch(RefCell::new(Box::new(file)))
    }

    /// Appends the object that `seal` makes for its offset.
    pub(super) fn append<T: AsRef<[u8]>>(&self, seal: impl FnOnce(u64) -> T) -> Result<()> {
        let mut file = self.0.borrow_mut();
        file.seek(SeekFrom::End(0))
            .and_then(|offset| file.write_all(seal(offset).as_ref()))
            .map_err(Error::Scratch)
    }

    pub(crate) fn read(&self, offset: u64, size_bytes: u64) -> Result<Vec<u8>> {
        let (mut file, mut object) = (self.0.borrow_mut(), Vec::new());
        file.seek(SeekFrom::Start(offset)).map_err(Error::Scratch)?;
        Read::take(&mut *file, size_bytes).read_to_end(&mut object).map_err(Error::Scratch)?;
        Ok(object)
    }
}
