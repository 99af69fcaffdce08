//! The store's own certificate: checked at the start, and read again when its files change.

use std::{sync::Arc, time::Duration};

use metrics::{counter, gauge};
use net::{Credentials, Flaw, Tls};
use telemetry::names;

use crate::{
    config::Settings,
    failure::{Code, Failure, Result},
};

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the credentials of a store, if others would accept them.
pub(crate) fn load_credentials(settings: &Settings) -> Result<Credentials> {
    let address = settings.advertise_addr.as_ref().unwrap_or(&settings.addr);
    let refused = |flaw: Flaw| {
        Failure::new(Code::Usage, format!("the store cannot serve TLS at {address}")).because(&flaw)
    };
    let Some(folder) = &settings.certs else {
        if !settings.is_insecure {
            net::check_callees(super::local::check_listener);
        }
        return Ok(Credentials::plaintext(settings.is_insecure));
    };
    Ok(Credentials::Tls(Arc::new(Tls::load_for_store(folder, address).map_err(refused)?)))
}

/// Reads the files again and again, and reports each change once.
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
