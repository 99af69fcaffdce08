//! The claims of a certificate: the name of its holder, a role, and its limits (docs/manual/security.md).

use std::{net::IpAddr, path::Path};

use rustls::pki_types::{CertificateDer, pem::PemObject};
use types::{AccessRole, Rights, StoreId, WallTime};
use x509_parser::{
    certificate::X509Certificate,
    extensions::{GeneralName, ParsedExtension},
    x509::X509Name,
};

use crate::{Flaw, read_pem};

/// The content of a certificate. Only one that [`crate::Tls`] returns is verified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificate {
    /// The common name of the subject; without one, the first alternative name.
    pub name: String,
    /// In hexadecimal digits.
    pub serial: String,
    pub issuer: String,
    pub hosts: Vec<String>,
    pub rights: Rights,
    /// The only store for which the holder may speak.
    pub store_id: Option<StoreId>,
    pub expires: WallTime,
}

impl Certificate {
    /// Reads all certificates of a PEM file.
    pub fn read_all(path: &Path) -> Result<Vec<Certificate>, Flaw> {
        decode_all(path, read_pem(path)?.as_bytes())?.iter().map(Certificate::parse).collect()
    }

    /// Returns the URIs with which a certificate names these rights.
    #[must_use]
    pub fn claims(rights: &Rights, store_id: Option<StoreId>) -> Vec<String> {
        let role = rights.role.map(|role| role.name().to_owned());
        let prefixes = rights.prefixes.iter().map(|prefix| format!("prefix:{}", hex(prefix)));
        let claims = role.into_iter().chain(prefixes).chain(store_id.map(|id| format!("id:{id}")));
        claims.map(|claim| format!("sheaf:{claim}")).collect()
    }

    pub(crate) fn parse(der: &CertificateDer<'_>) -> Result<Certificate, Flaw> {
        let (_, x509) = x509_parser::parse_x509_certificate(der).map_err(Flaw::malformed)?;
        let mut claims: Vec<&str> =
            x509.subject().iter_organizational_unit().flat_map(|unit| unit.as_str()).collect();
        let (mut hosts, mut uri) = (Vec::new(), None);
        let alternatives = x509.subject_alternative_name().map_err(Flaw::malformed)?;
        for name in alternatives.iter().flat_map(|names| &names.value.general_names) {
            if let GeneralName::URI(text) = name {
                claims.push(text);
                uri = uri.or_else(|| Some(*text).filter(|text| !text.starts_with("sheaf:")));
            }
            hosts.extend(host_of(name));
        }
        let name = common_name(x509.subject()).or(uri).or_else(|| hosts.first().map(String::as_str));
        let mut certificate = Certificate {
            name: name.ok_or_else(|| Flaw::malformed("it has no name"))?.to_owned(),
            serial: hex(&x509.serial.to_bytes_be()),
            issuer: common_name(x509.issuer()).unwrap_or_default().to_owned(),
            hosts,
            expires: expiry_of(&x509),
            ..Certificate::default()
        };
        // A claim may be a limit, so ignoring one that is not understood could grant too much.
        for claim in claims.into_iter().filter_map(|claim| claim.strip_prefix("sheaf:")) {
            certificate
                .take(claim)
                .ok_or_else(|| Flaw::malformed(format!("sheaf:{claim} is unknown, or a second role")))?;
        }
        Ok(certificate)
    }

    fn take(&mut self, claim: &str) -> Option<()> {
        match claim.split_once(':') {
            Some(("id", id)) => self.store_id = Some(StoreId(id.parse().ok()?)),
            Some(("prefix", digits)) => {
                let byte = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
                self.rights.prefixes.push((0..digits.len()).step_by(2).map(byte).collect::<Option<_>>()?);
            }
            Some(_) | None => {
                let role = AccessRole::named(claim)?;
                return (*self.rights.role.get_or_insert(role) == role).then_some(());
            }
        }
        Some(())
    }
}

/// Decodes the text of a PEM file with at least one certificate.
pub(crate) fn decode_all(path: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, Flaw> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| Flaw::of_file(path, "it holds no certificate in PEM form"))
}

/// Returns the time at which the first of the CAs above a certificate expires. `chain` begins with that certificate.
/// Other CAs do not count: during a rotation, ca.crt has one that expires sooner or later than the issuer.
pub(crate) fn issuers_expire(chain: &[CertificateDer<'_>], trusted: &[CertificateDer<'_>]) -> WallTime {
    let parsed = chain.iter().chain(trusted).flat_map(|der| x509_parser::parse_x509_certificate(der));
    let mut parsed = parsed.map(|(_, x509)| x509);
    let (mut next, mut expires) = (parsed.next(), WallTime(u64::MAX));
    let mut cas: Vec<_> = parsed.collect();
    while let Some(issued) = next {
        // A CA that was renewed with its key may be there twice.
        next = cas.extract_if(.., |ca| has_issued(ca, &issued)).max_by_key(expiry_of);
        expires = next.iter().map(expiry_of).fold(expires, WallTime::min);
    }
    expires
}

/// Returns whether a certificate names a CA as its issuer. The ids of keys tell CAs with one name apart.
fn has_issued(ca: &X509Certificate<'_>, issued: &X509Certificate<'_>) -> bool {
    let own_key = ca.iter_extensions().find_map(|extension| {
        let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() else { return None };
        Some(id.0)
    });
    let named_key = issued.iter_extensions().find_map(|extension| {
        let ParsedExtension::AuthorityKeyIdentifier(id) = extension.parsed_extension() else { return None };
        id.key_identifier.as_ref().map(|id| id.0)
    });
    ca.subject() == issued.issuer() && own_key.zip(named_key).is_none_or(|(own, named)| own == named)
}

fn expiry_of(x509: &X509Certificate<'_>) -> WallTime {
    WallTime(x509.validity().not_after.timestamp().max(0).cast_unsigned() * 1_000)
}

fn common_name<'a>(name: &'a X509Name<'_>) -> Option<&'a str> {
    name.iter_common_name().next()?.as_str().ok().filter(|name| !name.is_empty())
}

fn host_of(name: &GeneralName<'_>) -> Option<String> {
    if let GeneralName::DNSName(host) = name {
        return Some((*host).to_owned());
    }
    let GeneralName::IPAddress(bytes) = name else { return None };
    let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
    Some(v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok()?.to_string())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_are_read_as_they_were_written_and_unclear_ones_are_refused() {
        let rights =
            Rights { role: Some(AccessRole::Client), prefixes: vec!["a/".into(), vec![0, 255].into()] };
        let mut read = Certificate::default();
        for claim in Certificate::claims(&rights, Some(StoreId(7))) {
            read.take(&claim["sheaf:".len()..]).expect("a known claim");
        }
        assert_eq!((&read.rights, read.store_id), (&rights, Some(StoreId(7))));
        for claim in ["operator", "root", "prefix:a/", "prefix:616", "id:x", "until:3"] {
            assert_eq!(read.take(claim), None, "{claim}");
        }
    }
}
