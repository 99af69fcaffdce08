//! The other end of a connection, and the checks of its requests.

use std::{
    cell::Cell,
    net::SocketAddr,
    sync::{Arc, OnceLock, atomic::Ordering},
};

use bytes::Bytes;
use net::{Certificate, Flaw};
use proto::{convert, key_codec::PREFIX_BYTES};
use store::Store;
use tonic::{Request, Status};
use transport::SenderCheck;
use types::{
    AccessRole, Command, Feature, KeyMode, KeyRange, Query, Rights, SizeEffect,
    txn::{Targets, TxnCommand, TxnQuery},
};

use super::{
    Access, RegionView, Rule,
    audit::{Origin, range_target},
};
use crate::callers::{Callers, Share};

pub(crate) struct Caller {
    pub(super) access: Arc<Access>,
    address: SocketAddr,
    proof: Proof,
    rights: Rights,
    /// The keys that it may use. Empty: all keys.
    ranges: Vec<KeyRange>,
    region_view: OnceLock<RegionView>,
    session_holder: OnceLock<u32>,
    share: OnceLock<Arc<Share>>,
}

/// The evidence of a caller's identity.
pub(crate) enum Proof {
    /// This store runs without TLS, and allows this caller everything.
    NotNeeded,
    /// This store runs without TLS, and serves only its own user and root. The name keeps the caller's lines in the audit trail
    /// from using up their quota.
    OtherUser {
        name: String,
        text: String,
    },
    Verified(Certificate),
    Lacking(Flaw),
}

impl Caller {
    pub(crate) fn new(access: Arc<Access>, address: SocketAddr, proof: Proof) -> Caller {
        let rights = if let Proof::Verified(certificate) = &proof {
            access.rights_of(certificate)
        } else {
            Rights::default()
        };
        let key_mode = access.settings.borrow().key_mode;
        let ranges = rights.prefixes.iter().map(|prefix| Caller::range_of(prefix, key_mode)).collect();
        Caller {
            access,
            address,
            proof,
            rights,
            ranges,
            region_view: OnceLock::new(),
            session_holder: OnceLock::new(),
            share: OnceLock::new(),
        }
    }

    /// Returns the keys with a prefix. Stock clients end a keyspace with all four bytes of the next one, also after a carry, as
    /// from 255 to 256. No key is shorter than that, so the padding adds none.
    pub(crate) fn range_of(prefix: &[u8], key_mode: KeyMode) -> KeyRange {
        let range = KeyRange::with_prefix(prefix);
        let mut end_key = range.end_key.to_vec();
        if key_mode == KeyMode::Keyspaces && (1..PREFIX_BYTES).contains(&end_key.len()) {
            end_key.resize(PREFIX_BYTES, 0);
        }
        KeyRange::new(range.start_key, end_key)
    }

    pub(crate) fn of<T>(request: &Request<T>) -> Arc<Caller> {
        Arc::clone(request.extensions().get().expect("the listener adds it to every request"))
    }

    pub(crate) fn certificate(&self) -> Option<&Certificate> {
        if let Proof::Verified(certificate) = &self.proof { Some(certificate) } else { None }
    }

    pub(crate) fn name(&self) -> &str {
        match &self.proof {
            Proof::Verified(Certificate { name, .. }) | Proof::OtherUser { name, .. } => name,
            Proof::NotNeeded | Proof::Lacking(_) => "anonymous",
        }
    }

    /// Returns the name under which the caller's connections share a limit.
    pub(crate) fn quota_name(&self) -> String {
        self.certificate().map_or_else(|| self.address.ip().to_string(), |own| own.name.clone())
    }

    /// Returns what the caller's connections have in common. Only a caller that uses keys gets one.
    pub(crate) fn share(&self, callers: &Callers) -> &Arc<Share> {
        self.share.get_or_init(|| callers.share_of(self.quota_name()))
    }

    /// Returns the [holder](types::SessionStamp::holder) that keeps the caller's sessions apart, once the cluster version has such.
    pub(crate) fn session_holder(&self) -> Option<u32> {
        self.session_holder.get().copied().or_else(|| {
            let has_holders = self.access.settings.borrow().cluster_version.has(Feature::SessionHolders);
            has_holders
                .then(|| *self.session_holder.get_or_init(|| crc32c::crc32c(self.name().as_bytes()).max(1)))
        })
    }

    pub(super) fn origin(&self) -> Origin<'_> {
        let role = self.rights.role.map_or("none", AccessRole::name);
        Origin { name: self.name(), role, address: self.address.to_string() }
    }

    /// Returns whether the caller may use more than the methods that are open to all.
    pub(crate) fn is_welcome(&self) -> bool {
        self.rights.role.is_some() || matches!(self.proof, Proof::NotNeeded)
    }

    /// Returns whether the caller may use only some keys.
    pub(crate) fn is_limited(&self) -> bool {
        !self.ranges.is_empty()
    }

    /// Returns the keys that the caller may use. Empty: all keys.
    pub(crate) fn ranges(&self) -> &[KeyRange] {
        &self.ranges
    }

    /// Returns the regions as the caller may see them.
    pub(crate) fn region_view(&self, store: &Store, key_mode: KeyMode) -> RegionView {
        if !self.is_limited() || !store.cluster_version().has(Feature::RegionViews) {
            return RegionView::default();
        }
        self.region_view.get_or_init(|| RegionView::new(&self.rights.prefixes, key_mode)).clone()
    }

    /// Returns when the caller would get other rights on a new connection.
    pub(crate) async fn rights_changed(&self) {
        let mut settings = self.access.settings.subscribe();
        let differ = |settings: &_| {
            self.certificate().is_some_and(|own| super::rights_under(settings, own) != self.rights)
        };
        drop(settings.wait_for(differ).await);
    }

    /// Checks that the caller may call a method.
    pub(crate) fn check_call(&self, path: &str, rule: Rule) -> Result<(), Status> {
        let (Rule::For(roles) | Rule::Change(roles)) = rule else { return Ok(()) };
        let (name, needed) = (self.name(), roles[0].name());
        let (kind, state) = match (&self.proof, self.rights.role) {
            (Proof::NotNeeded, _) => return Ok(()),
            (Proof::OtherUser { text, .. }, _) => {
                return Err(Status::permission_denied(self.refuse(path, "other_user", text.clone())));
            }
            (Proof::Lacking(flaw), _) => {
                let text = format!("{flaw}. This call needs the role {needed}");
                return Err(Status::unauthenticated(self.refuse(path, flaw.kind, text)));
            }
            (Proof::Verified(_), _) if !self.access.has_settings.load(Ordering::Acquire) => {
                return Err(Status::unavailable("the store is starting, and does not know the roles yet"));
            }
            (Proof::Verified(_), Some(role)) if roles.contains(&role) => return Ok(()),
            (Proof::Verified(_), Some(role)) => ("role", format!("has the role {}", role.name())),
            (Proof::Verified(own), None) if own.rights.role.is_some() => ("revoked", "is revoked".to_owned()),
            (Proof::Verified(_), None) => ("role", "has no role".to_owned()),
        };
        let text = format!(
            "{name:?} {state}, and this call needs the role {needed}: use another certificate, or ask an operator for `sheaf role grant`"
        );
        Err(Status::permission_denied(self.refuse(path, kind, text)))
    }

    /// Refuses a call of a method that has no rule. Stock clients and browsers try such methods as a matter of course, so
    /// only the attempts of callers without a role are recorded.
    pub(crate) fn refuse_unknown(&self, path: &str) -> Status {
        let text = Rule::unsupported(path);
        Status::unimplemented(if self.is_welcome() {
            text
        } else {
            self.refuse(path, "unknown_method", text)
        })
    }

    /// Returns the check of the store ids that the caller claims.
    pub(crate) fn sender_check(self: Arc<Self>, path: String) -> SenderCheck {
        Arc::new(move |id| {
            let checked = self.certificate().map_or(Ok(()), |own| self.access.check_store(own, id));
            checked.map_err(|text| {
                let target = format!("store {id}");
                self.access.audit.record_refusal(&self.origin(), &path, &target, "other_store", &text);
                Status::permission_denied(text)
            })
        })
    }

    /// Returns a command if the caller may use all of its keys. The deletion of a range goes into the audit trail.
    pub(crate) fn permit_write(
        &self,
        method: &str,
        holder: Option<u32>,
        command: convert::Result<Command>,
    ) -> Result<Command, String> {
        let mut command = command.map_err(|error| error.to_string())?;
        self.check_write(method, holder, &mut command)?;
        if let (Command::DeleteRange { range }, _) | (_, Some(TxnCommand::DeleteRange(range))) =
            (&command, command.txn())
        {
            self.record_deletion(method, &range_target(&range.start_key, &range.end_key));
        }
        Ok(command)
    }

    /// Records the deletion of a range before it runs, so that it has a line even if its outcome stays unknown.
    pub(crate) fn record_deletion(&self, method: &str, target: &str) {
        self.access.audit.record_client_change(&self.origin(), method, target, "requested");
    }

    /// Checks that the caller may use all keys of a command, whose open ranges it cuts to those keys. `holder` is that
    /// of the command's session, if it has one.
    pub(crate) fn check_write(
        &self,
        method: &str,
        holder: Option<u32>,
        command: &mut Command,
    ) -> Result<(), String> {
        // With the id of another client's session, it could read that client's answers or suppress its writes.
        if holder
            .is_some_and(|it| if it == 0 { self.is_limited() } else { Some(it) != self.session_holder() })
        {
            let text = "this client may not use that session: connect again".to_owned();
            return Err(self.refuse(method, "prefix", text));
        }
        let is_cleanup = command.txn().is_some_and(|command| command.size_effect() != SizeEffect::Writes);
        self.check_lock_resolver(method, is_cleanup)?;
        if let Command::Txn(command) = &mut *command
            && let Some(Targets::Ranges(ranges)) = command.targets_mut()
        {
            self.cut(ranges);
        }
        self.check_keys(method, |on_key, on_range| command.change_keys(on_key, on_range))
    }

    /// Returns a query if the caller may use all of its keys.
    pub(crate) fn permit_read(&self, method: &str, query: convert::Result<Query>) -> Result<Query, String> {
        let mut query = query.map_err(|error| error.to_string())?;
        self.check_lock_resolver(method, matches!(query.txn(), Some(TxnQuery::Locks(_))))?;
        if let Query::Txn(query) = &mut query {
            query.ranges_mut().into_iter().for_each(|ranges| self.cut(ranges));
        }
        self.check_keys(method, |on_key, on_range| query.change_keys(on_key, on_range)).map(|()| query)
    }

    /// Checks that the caller may use all keys of a range.
    pub(crate) fn check_range(&self, method: &str, range: &KeyRange) -> Result<(), String> {
        self.check_keys(method, |_, on_range| {
            on_range(&mut range.clone());
            Ok(())
        })
    }

    /// Lets a store's certificate make only the requests with which its lock resolver cleans up.
    fn check_lock_resolver(&self, method: &str, is_cleanup: bool) -> Result<(), String> {
        if is_cleanup || self.rights.role != Some(AccessRole::Store) {
            return Ok(());
        }
        Err(self.refuse(
            method,
            "role",
            format!("{:?} has the role store, and this request needs the role client", self.name()),
        ))
    }

    /// Cuts the ranges of a transaction's request to the caller's keys. Stock clients send open ranges.
    fn cut(&self, ranges: &mut Vec<KeyRange>) {
        if self.is_limited() {
            *ranges = ranges.iter().flat_map(|range| range.parts_within(&self.ranges)).collect();
        }
    }

    /// Checks keys before any data is read, so that a refusal cannot tell whether a key exists.
    fn check_keys(
        &self,
        method: &str,
        visit: impl FnOnce(&dyn Fn(&mut Bytes) -> Result<(), ()>, &dyn Fn(&mut KeyRange)) -> Result<(), ()>,
    ) -> Result<(), String> {
        let is_within = Cell::new(true);
        let on_key =
            |key: &mut Bytes| self.ranges.iter().find(|own| own.contains_key(key)).map(drop).ok_or(());
        let on_range = |range: &mut KeyRange| {
            is_within.update(|is| is && self.ranges.iter().any(|own| own.contains_range(range)))
        };
        if !self.is_limited() || (visit(&on_key, &on_range).is_ok() && is_within.get()) {
            return Ok(());
        }
        let prefixes: Vec<_> =
            self.rights.prefixes.iter().map(|prefix| format!("\"{}\"", prefix.escape_ascii())).collect();
        Err(self.refuse(
            method,
            "prefix",
            format!("{:?} may only use keys that begin with {}", self.name(), prefixes.join(" or ")),
        ))
    }

    /// Counts and records a refusal, and returns its text.
    pub(crate) fn refuse(&self, method: &str, kind: &'static str, text: String) -> String {
        self.access.audit.record_refusal(&self.origin(), method, "", kind, &text);
        text
    }
}
