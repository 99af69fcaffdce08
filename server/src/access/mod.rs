//! Access control (docs/manual/security.md).
//!
//! ```text
//!   certificate + grants ──▶ Caller ── each request ──▶ rules ── change or refusal ──▶ audit
//! ```
//!
//! A caller's rights are fixed for the life of its connection. The listener closes a connection whose rights have changed.

mod audit;
mod caller;
mod local;
mod quota;
mod region_view;
mod relayed;
mod rules;

use std::{
    collections::BTreeSet,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use metrics::{counter, gauge};
use net::{Certificate, Credentials, Flaw, Tls};
use parking_lot::Mutex;
use telemetry::names;
use tokio::sync::watch;
use tonic::Status;
use types::{AccessRole, ClusterSettings, Rights, StoreId};

use self::audit::Audit;
pub(crate) use self::{
    audit::{Change, audited, range_target},
    caller::{Caller, Proof},
    local::prove_local_user,
    region_view::RegionView,
    relayed::{pins_target, settings_target},
    rules::Rule,
};
use crate::{
    book::AddressBook,
    config::Settings,
    failure::{Code, Failure},
};

/// The most names and serial numbers of callers that a store remembers: some hundred kilobytes.
const SEEN_NAMES_MAX: usize = 8_192;

/// The interval at which the files of the store's own certificate are read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The knowledge with which this store judges its callers.
pub(crate) struct Access {
    /// The newest settings that placement has sent. They are kept on disk, so that no restart undoes a revocation.
    pub(crate) settings: watch::Sender<ClusterSettings>,
    /// False while a starting store has not read them.
    has_settings: AtomicBool,
    pub(crate) audit: Audit,
    book: Arc<AddressBook>,
    seen_names: Mutex<BTreeSet<String>>,
}

impl Access {
    pub(crate) fn new(audit_folder: &Path, book: Arc<AddressBook>) -> Access {
        Access {
            settings: watch::Sender::default(),
            has_settings: AtomicBool::new(false),
            audit: Audit::new(audit_folder),
            book,
            seen_names: Mutex::default(),
        }
    }

    pub(crate) fn set_settings(&self, settings: ClusterSettings) {
        self.settings.send_if_modified(|known| std::mem::replace(known, settings) != *known);
        self.has_settings.store(true, Ordering::Release);
    }

    /// Remembers the names of a caller, so that `sheaf role` can warn of a mistyped one.
    pub(crate) fn note(&self, certificate: &Certificate) {
        let mut seen = self.seen_names.lock();
        if seen.len() < SEEN_NAMES_MAX {
            seen.extend([certificate.name.clone(), format!("serial:{}", certificate.serial)]);
        }
    }

    pub(crate) fn seen_names(&self) -> Vec<String> {
        self.seen_names.lock().iter().cloned().collect()
    }

    pub(crate) fn rights_of(&self, certificate: &Certificate) -> Rights {
        rights_under(&self.settings.borrow(), certificate)
    }

    /// Checks that a certificate speaks for a store: it names the id, or the id was registered under its name. An id that
    /// this store does not know may be that of a new store.
    pub(crate) fn check_store(&self, certificate: &Certificate, id: StoreId) -> Result<(), String> {
        let is_its = match certificate.store_id {
            Some(named) => id == named || id == StoreId(0),
            None => self.book.fits_certificate(id, &certificate.name),
        };
        if is_its {
            return Ok(());
        }
        Err(format!(
            "the certificate of {:?} is not that of store {id}: use that store's, or one that was made with `--id {id}`",
            certificate.name
        ))
    }

    /// Checks the certificate of a process that has answered as the store `id`. Without TLS there is none.
    pub(crate) fn check_answer(&self, certificate: Option<&Certificate>, id: StoreId) -> Result<(), Status> {
        let Some(certificate) = certificate else { return Ok(()) };
        if self.rights_of(certificate).role != Some(AccessRole::Store) {
            return Err(Status::permission_denied(format!(
                "{:?} answers there, and is revoked",
                certificate.name
            )));
        }
        self.check_store(certificate, id).map_err(Status::permission_denied)
    }
}

/// Returns the rights of a certificate: those granted to its serial number, else to its name, else its own. A
/// revocation of either counts.
pub(crate) fn rights_under(settings: &ClusterSettings, certificate: &Certificate) -> Rights {
    let names = [&format!("serial:{}", certificate.serial), &certificate.name];
    names
        .into_iter()
        .filter_map(|name| settings.grants.get(name))
        .min_by_key(|rights| rights.role.is_some())
        .unwrap_or(&certificate.rights)
        .clone()
}

/// Returns the credentials of a store, if others would accept them.
pub(crate) fn load_credentials(settings: &Settings) -> Result<Credentials, Failure> {
    let address = settings.advertise_addr.as_ref().unwrap_or(&settings.addr);
    let refused = |flaw: Flaw| {
        Failure::new(Code::Usage, format!("the store cannot serve TLS at {address}")).because(&flaw)
    };
    let Some(folder) = &settings.certs else {
        if !settings.is_insecure {
            net::check_callees(local::check_listener);
        }
        return Ok(Credentials::plaintext(settings.is_insecure));
    };
    Ok(Credentials::Tls(Arc::new(Tls::load_for_store(folder, address).map_err(refused)?)))
}

/// Reads the files of the store's certificate again and again, and reports each change once.
pub(crate) async fn watch_files(tls: Arc<Tls>) {
    let in_use = || (tls.certificate().serial, tls.ca_expires());
    let mut known = Ok(in_use());
    loop {
        for (label, expires) in [("store", tls.certificate().expires), ("ca", tls.ca_expires())] {
            gauge!(names::TLS_EXPIRY_SECONDS, "certificate" => label).set((expires.0 / 1_000) as f64);
        }
        tokio::time::sleep(RELOAD_INTERVAL).await;
        if std::mem::replace(&mut known, tls.reload().map(|()| in_use())) == known {
            continue;
        }
        counter!(names::TLS_RELOADS, "result" => if known.is_ok() { "accepted" } else { "refused" })
            .increment(1);
        match &known {
            Ok((serial, _)) => {
                tracing::info!(name: telemetry::EVENT, serial, "this store uses new certificates")
            }
            Err(flaw) => tracing::warn!("this store keeps its earlier certificates: {flaw}"),
        }
    }
}
