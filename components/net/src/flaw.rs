//! The reasons for which TLS fails, each with its remedy.

use std::{fmt::Display, io, path::Path};

use rustls::{AlertDescription, CertificateError as Wrong, Error};

/// A fault of a certificate, of its files, or of a handshake.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Flaw {
    /// One word, for the label of a metric.
    pub kind: &'static str,
    /// The cause and the remedy.
    pub text: String,
}

impl Flaw {
    pub fn new(kind: &'static str, text: impl Into<String>) -> Flaw {
        Flaw { kind, text: text.into() }
    }

    pub(crate) fn of_file(path: &Path, cause: impl Display) -> Flaw {
        Flaw::new("file", format!("{}: {cause}", path.display()))
    }

    pub(crate) fn malformed(cause: impl Display) -> Flaw {
        Flaw::new("malformed", format!("the certificate cannot be used: {cause}; make one with `sheaf cert`"))
    }

    /// Explains the end of a handshake. `None`: the network has failed, and not TLS.
    #[must_use]
    pub fn of_handshake(error: &io::Error) -> Option<Flaw> {
        Some(Flaw::of_tls("the other side's certificate", error.get_ref()?.downcast_ref()?))
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the errors of rustls are not exhaustive")]
    pub(crate) fn of_tls(certificate: &str, error: &Error) -> Flaw {
        let (kind, text) = match error {
            Error::InvalidCertificate(Wrong::Expired | Wrong::ExpiredContext { .. }) => {
                ("expired", format!("{certificate} has expired: renew it with `sheaf cert`, or at its CA"))
            }
            Error::InvalidCertificate(Wrong::NotValidYet | Wrong::NotValidYetContext { .. }) => {
                ("expired", format!("{certificate} is not valid yet: check the clocks of both machines"))
            }
            Error::InvalidCertificate(Wrong::UnknownIssuer | Wrong::BadSignature | Wrong::Other(_)) => {
                let remedy = "use one that the cluster's CA has issued, or add its CA to ca.crt";
                ("foreign", format!("{certificate} is self-signed, or of another CA: {remedy}"))
            }
            Error::InvalidCertificate(Wrong::NotValidForName | Wrong::NotValidForNameContext { .. }) => {
                let remedy = "use an address that it names, or renew it with this one among --hosts";
                ("host_name", format!("{certificate} is for another host: {remedy}"))
            }
            Error::InvalidCertificate(other) => return Flaw::malformed(other),
            Error::AlertReceived(
                alert @ (AlertDescription::UnknownCA
                | AlertDescription::BadCertificate
                | AlertDescription::CertificateExpired
                | AlertDescription::DecryptError),
            ) => {
                let remedy = "compare its ca.crt and the address that it uses with `sheaf cert list`";
                ("distrusted", format!("the other side refuses this certificate ({alert:?}): {remedy}"))
            }
            Error::InvalidMessage(_) => (
                "plaintext",
                "the other side speaks no TLS: use --certs on both sides, or on none".to_owned(),
            ),
            other => ("handshake", format!("the TLS handshake failed: {other}")),
        };
        Flaw { kind, text }
    }
}
