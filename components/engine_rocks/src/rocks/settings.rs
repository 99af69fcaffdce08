//! The options that change while a database is open.
//!
//! RocksDB applies a change first, and then fails if it cannot write its options file. So after a failure the options in effect
//! are unknown, and the next call sets all of them again. [`crate::files::Files::inspect`] makes such a call.

use std::collections::BTreeMap;

use rocksdb::ErrorKind;

use super::{Db, Result};

type Values = BTreeMap<&'static str, String>;

#[derive(Default)]
pub(super) struct Settings {
    wanted: Values,
    /// These take precedence.
    overrides: Values,
    /// The values in effect; empty if they are unknown.
    confirmed: Values,
}

/// A temporary value of an option.
pub(crate) struct Override {
    pub(crate) name: &'static str,
    pub(crate) value: String,
    /// The value with which the database was opened.
    pub(crate) initial: String,
}

impl Db {
    /// Changes options, at once or with a later call. It does no I/O if all options are known to have their values.
    #[track_caller]
    pub(crate) fn want_options(&self, options: &[(&'static str, &str)]) {
        let mut settings = self.settings.lock();
        settings.wanted.extend(options.iter().map(|(name, value)| (*name, (*value).to_owned())));
        drop(self.apply(&mut settings));
    }

    /// Puts values into effect until [`Db::end_overrides`], which must follow a failure too.
    #[track_caller]
    pub(crate) fn override_options(&self, overrides: impl IntoIterator<Item = Override>) -> Result<()> {
        let mut settings = self.settings.lock();
        assert!(settings.overrides.is_empty(), "overrides do not nest");
        for Override { name, value, initial } in overrides {
            settings.wanted.entry(name).or_insert(initial);
            settings.overrides.insert(name, value);
        }
        self.apply(&mut settings)
    }

    #[track_caller]
    pub(crate) fn end_overrides(&self) {
        self.settings.lock().overrides.clear();
        self.want_options(&[]);
    }

    #[track_caller]
    fn apply(&self, settings: &mut Settings) -> Result<()> {
        let mut values = settings.wanted.clone();
        values.extend(settings.overrides.clone());
        if values != settings.confirmed {
            settings.confirmed.clear();
            let options = Vec::from_iter(values.iter().map(|(name, value)| (*name, value.as_str())));
            self.calls.make(|| self.raw.set_options(&options)).inspect_err(|failure| {
                debug_assert_ne!(failure.kind, ErrorKind::InvalidArgument, "{options:?}: {}", failure.text);
            })?;
            settings.confirmed = values;
        }
        Ok(())
    }
}
