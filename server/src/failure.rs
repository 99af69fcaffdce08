//! Failures of this process, in the form that the command line prints.

pub(crate) use ctl::{Code, Failure, Result};

/// The advice where a store's data cannot be used. No hint says to erase a data directory, or to begin with an empty one: this
/// one may hold the last replica of a region. Only placement knows, and `store forget` asks it.
pub(crate) const KEEP_DATA: &str = "keep this data directory, because regions may need what it holds: remove the cause, and start the store again. If \
     that is impossible, run `sheaf store drain ID` and then `sheaf store forget ID` against another store: `forget` is \
     refused while a region needs this one";

/// The hint for a directory that went back in time.
pub(crate) const OLDER_COPY: &str = "keep this data directory, and start the store with its current one. If that is lost, \
     `sheaf explain older-copy` says when `sheaf store forget ID` is enough, and when regions need `sheaf recover plan`";
