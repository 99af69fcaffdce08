//! Flags that take a list.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, TypedValueParser};

/// A parser for one item of a flag that clap splits at commas. Like [`input::items`] it ignores spaces; an empty item is `None`.
#[derive(Clone)]
pub(crate) struct ListItem<P>(pub(crate) P);

impl<P: TypedValueParser> TypedValueParser for ListItem<P> {
    type Value = Option<P::Value>;

    fn parse_ref(
        &self,
        command: &clap::Command,
        flag: Option<&clap::Arg>,
        text: &OsStr,
    ) -> Result<Self::Value, clap::Error> {
        let text = text.to_str().map_or(text, |text| text.trim().as_ref());
        (!text.is_empty()).then(|| self.0.parse_ref(command, flag, text)).transpose()
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}
