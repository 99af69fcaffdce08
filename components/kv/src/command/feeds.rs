//! The command that gives a region its feeds. The store writes the list, because it shares a row with the store's own facts
//! about the journal.

use engine::KvEngine;
use types::Outcome;

use super::{Bounds, Handler, Invalid, Scope};
use crate::{Result, Round};

pub(super) struct Feeds;

impl<'a> Handler<'a> for Feeds {
    fn check(&self) -> std::result::Result<(), Invalid> {
        Ok(())
    }

    fn bounds(&self) -> Bounds<'a> {
        Bounds::Nothing
    }

    fn apply(&self, _: &Scope<'_>, _: &dyn KvEngine, _: &mut Round) -> Result<Outcome> {
        Ok(Outcome::Done)
    }
}
