//! The view of a snapshot for reads that need only keys, so that they leave large values on the disk.

use std::ops::ControlFlow;

use bytes::Bytes;
use engine::{KvSnapshot, Result, Visit};

use crate::value;

/// A snapshot that shows each value as an empty one without an expiry.
pub(super) struct WithoutValues<'a>(pub(super) &'a dyn KvSnapshot);

impl KvSnapshot for WithoutValues<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let mut found = None;
        self.scan(key, &[key, &[0]].concat(), false, &mut |_, empty| {
            found = Some(Bytes::copy_from_slice(empty));
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    fn scan(&self, start_key: &[u8], end_key: &[u8], is_reverse: bool, visit: Visit<'_>) -> Result<()> {
        let empty = value::header(None);
        self.0.scan_keys(start_key, end_key, is_reverse, &mut |key, _| visit(key, empty.as_slice()))
    }

    fn without_waiting(&self) -> Box<dyn KvSnapshot + '_> {
        self.0.without_waiting()
    }
}

#[cfg(test)]
mod tests {
    use types::{Answer, KeyRange, Query, RegionId};

    use super::*;
    use crate::{
        RegionTime, keys,
        read::{Budget, Expiries, ReadScope, Reading},
    };

    /// A snapshot with the user key "a", whose value must stay on the disk.
    struct Large;

    impl KvSnapshot for Large {
        fn get(&self, _: &[u8]) -> Result<Option<Bytes>> {
            Err(engine::Error::WouldWait)
        }

        fn scan(&self, _: &[u8], _: &[u8], _: bool, _: Visit<'_>) -> Result<()> {
            Err(engine::Error::WouldWait)
        }

        fn scan_keys(&self, start_key: &[u8], end_key: &[u8], _: bool, visit: Visit<'_>) -> Result<()> {
            let key = keys::join(keys::user_key(b"a"));
            if (start_key..end_key).contains(&&key[..]) {
                _ = visit(&key, &[]);
            }
            Ok(())
        }

        fn without_waiting(&self) -> Box<dyn KvSnapshot + '_> {
            Box::new(Large)
        }
    }

    #[test]
    fn a_ttl_query_reads_its_value_only_if_it_may_have_an_expiry() {
        let scope =
            ReadScope { region_id: RegionId::FIRST, range: &KeyRange::ALL, time: RegionTime::default() };
        let ttl = |key: &'static str, expiries| {
            let mut reading = Reading::new(Query::KeyTtl { key: key.into() }).unwrap();
            reading.spare_the_disk(|| expiries);
            reading.advance(&scope, &Large, &mut Budget::new(usize::MAX)).ok().flatten()
        };
        assert_eq!(ttl("a", Expiries::None), Some(Answer::Ttl(Some(0))));
        assert_eq!(ttl("", Expiries::None), Some(Answer::Ttl(None)));
        assert_eq!(ttl("a", Expiries::Later), None);
    }
}
