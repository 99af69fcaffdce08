//! The work of a CA. It prepares all files before it writes one, so a dry run makes every check of a real run.

use std::{
    fs::{self, File},
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use net::{CA_FILE, CERTIFICATE_FILE, Certificate, KEY_FILE};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType,
};

use super::{Holder, Writing, read};
use crate::{Code, Failure, Result, print_dry_run, print_line, role::described, units};

const CA_KEY_FILE: &str = "ca.key";
const CA_LIFE: Duration = Duration::from_hours(10 * 365 * 24);
/// The time by which a certificate is dated back, for machines whose clocks are behind.
const BACKDATING: Duration = Duration::from_hours(1);
const PEM_END: &str = "-----END CERTIFICATE-----\n";

/// The files of a verb, before they are written.
pub(super) struct Prepared {
    files: Vec<(PathBuf, String)>,
    consequence: String,
    /// The text for the operator after the files are written.
    report: String,
}

impl Prepared {
    /// Writes the files in their order, or names them in a dry run.
    pub(super) fn finish(mut self, writing: &Writing) -> Result<Code> {
        if writing.dry_run {
            self.consequence.extend(self.files.iter().map(|(path, _)| {
                format!("\n  {} {}", if path.exists() { "replaces" } else { "creates" }, path.display())
            }));
            print_dry_run(&self.consequence);
        } else {
            self.files.iter().try_for_each(|(path, text)| write(path, text))?;
            print_line(&self.report);
        }
        Ok(Code::Done)
    }
}

pub(super) fn create(folder: &Path, is_rotation: bool) -> Result<Prepared> {
    let (key_path, shown) = (folder.join(CA_KEY_FILE), folder.display());
    if !is_rotation && (key_path.exists() || folder.join(CA_FILE).exists()) {
        return Err(Failure::new(Code::Refused, format!("{shown} has a CA already"))
            .hint("to replace it: sheaf cert ca --rotate"));
    }
    let earlier = if is_rotation { trusted(folder)? } else { String::new() };
    // During a rotation the name tells the two CAs apart.
    let mut params = params(&format!("Sheaf CA {}", units::now_millis()), Vec::new(), CA_LIFE)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let key = new_key()?;
    let mut files = vec![(key_path.clone(), key.serialize_pem())];
    files.extend(ca_files(folder, &(params.self_signed(&key).context("sign the CA")?.pem() + &earlier)));
    let next = match is_rotation {
        true => "Copy ca.crt to every store and client first. Then: sheaf cert ROLE NAME --renew",
        false => "Next: sheaf cert store NAME --hosts HOST",
    };
    let report =
        format!("{shown} has a new CA. Keep {} secret: no store needs it.\n{next}", key_path.display());
    Ok(Prepared { files, consequence: format!("{shown} will get a new CA"), report })
}

pub(super) fn retire(folder: &Path) -> Result<Prepared> {
    let newest = read(&folder.join(CA_FILE))?.swap_remove(0);
    for holder in holders(folder) {
        let own = read(&holder.join(CERTIFICATE_FILE))?.swap_remove(0);
        if own.issuer != newest.name {
            return Err(Failure::new(
                Code::Refused,
                format!("{} still has a certificate of an old CA", own.name),
            )
            .hint(format!("renew it with --renew, or delete {}", holder.display())));
        }
    }
    Ok(Prepared {
        files: ca_files(folder, trusted(folder)?.split_inclusive(PEM_END).next().unwrap_or_default()),
        consequence: format!("Only {} stays trusted", newest.name),
        report: "Only the newest CA is trusted. Copy ca.crt to every store and client.".to_owned(),
    })
}

pub(super) fn issue(holder: &Holder, mut wanted: Certificate) -> Result<Prepared> {
    let (folder, name) = (&holder.writing.folder.dir, &holder.name);
    let (cas, own) = (trusted(folder)?, folder.join(name));
    if holder.renew {
        let old = read(&own.join(CERTIFICATE_FILE))?.swap_remove(0);
        wanted.store_id = wanted.store_id.or(old.store_id);
        if wanted.hosts.is_empty() {
            wanted.hosts = old.hosts;
        }
        if wanted.rights.prefixes.is_empty() {
            wanted.rights.prefixes = old.rights.prefixes;
        }
    } else if own.exists() {
        return Err(Failure::new(Code::Refused, format!("{} exists already", own.display()))
            .hint("to replace it, add --renew"));
    }
    if let Some(host) = wanted.hosts.iter().find(|host| host.matches(':').count() == 1) {
        return Err(Failure::new(Code::Usage, format!("{host} is not a host")).hint("leave out the port"));
    }
    let mut params = params(name, wanted.hosts.clone(), holder.valid_for)?;
    for claim in Certificate::claims(&wanted.rights, wanted.store_id) {
        params.subject_alt_names.push(SanType::URI(claim.try_into().context("name the role")?));
    }
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params
        .extended_key_usages
        .extend((!wanted.hosts.is_empty()).then_some(ExtendedKeyUsagePurpose::ServerAuth));
    params.use_authority_key_identifier_extension = true;

    let ca_key = net::read_key(&folder.join(CA_KEY_FILE)).context("read the key of the CA")?;
    let ca_key = KeyPair::from_pem(&String::from_utf8_lossy(&ca_key)).ok().context("ca.key holds no key")?;
    let issuer = Issuer::from_ca_cert_pem(&cas, ca_key).context("read the CA")?;
    let key = new_key()?;
    let certificate = params.signed_by(&key, &issuer).context("sign the certificate")?;
    let files = [(CA_FILE, cas), (KEY_FILE, key.serialize_pem()), (CERTIFICATE_FILE, certificate.pem())];
    let role = described(&wanted.rights);
    Ok(Prepared {
        files: files.map(|(file, text)| (own.join(file), text)).into(),
        consequence: format!("{name} will get a certificate with the role {role}"),
        report: format!("{name} has the role {role}\nTo use it: --certs {}", own.display()),
    })
}

/// Returns the directories with a certificate: `folder` itself, and those in it.
pub(super) fn holders(folder: &Path) -> Vec<PathBuf> {
    let inner = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut holders: Vec<_> =
        inner.chain([folder.to_owned()]).filter(|path| path.join(CERTIFICATE_FILE).exists()).collect();
    holders.sort();
    holders
}

/// Makes a key on the curve P-256. With the library's default, P-384, each signature takes milliseconds to verify, which
/// adds up when a thousand clients connect at once.
fn new_key() -> Result<KeyPair> {
    Ok(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).context("make a key")?)
}

fn params(name: &str, hosts: Vec<String>, life: Duration) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts).context("name the hosts")?;
    params.distinguished_name.push(DnType::CommonName, name);
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(units::now_millis());
    params.not_before = now - BACKDATING;
    params.not_after = now + life.min(CA_LIFE);
    Ok(params)
}

fn trusted(folder: &Path) -> Result<String> {
    read(&folder.join(CA_FILE))?;
    Ok(net::read_pem(&folder.join(CA_FILE)).context("read the CAs")?)
}

fn ca_files(folder: &Path, cas: &str) -> Vec<(PathBuf, String)> {
    [folder.to_owned()]
        .into_iter()
        .chain(holders(folder))
        .map(|folder| (folder.join(CA_FILE), cas.to_owned()))
        .collect()
}

/// Replaces a file at once, so that a running store never reads half of it.
fn write(path: &Path, text: &str) -> Result<()> {
    let (draft, is_key) =
        (path.with_added_extension("draft"), path.extension().is_some_and(|ending| ending == "key"));
    let written = || {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mut file = File::options()
            .create(true)
            .write(true)
            .truncate(true)
            .mode(if is_key { 0o600 } else { 0o644 })
            .open(&draft)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&draft, path)
    };
    Ok(written().with_context(|| format!("write {}", path.display()))?)
}
