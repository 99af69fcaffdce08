//! TLS from a folder of three files, which may change while the process runs (decision 0035).

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, HandshakeKind, RootCertStore, ServerConfig,
    SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerifier},
    },
    crypto::{
        CryptoProvider,
        ring::{Ticketer, kx_group},
    },
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use tokio::{net::TcpStream, sync::watch, time::timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use types::{AccessRole, WallTime};

use crate::{
    Certificate, Flaw, Stream,
    certificate::{decode_all, issuers_expire},
    pem::{read_key, read_pem},
};

/// The CAs that the process trusts.
pub const CA_FILE: &str = "ca.crt";
/// The certificate of the process, followed by those of intermediate CAs.
pub const CERTIFICATE_FILE: &str = "tls.crt";
pub const KEY_FILE: &str = "tls.key";

/// The longest time for which a connection outlives its certificate.
const VERIFY_INTERVAL: Duration = Duration::from_secs(60);

/// The certificates of a process.
pub struct Tls {
    folder: PathBuf,
    /// The address at which others reach this process, if it is a store.
    store_address: Option<String>,
    loaded: watch::Sender<Arc<Loaded>>,
    /// The content of the files from which `loaded` was made.
    files: Mutex<[Vec<u8>; 3]>,
}

struct Loaded {
    certificate: Certificate,
    chain: Chain,
    ca_expires: WallTime,
    roots: Arc<RootCertStore>,
    verifier: Arc<dyn ClientCertVerifier>,
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

/// The certificates that a caller has shown. It has the key of the first one; only [`Tls::verify`] tells if that counts.
#[derive(Clone, Default)]
pub struct Chain(Vec<CertificateDer<'static>>);

/// The connection of a caller, after the handshake.
pub struct Accepted {
    pub stream: Box<dyn Stream>,
    pub chain: Chain,
    pub is_resumed: bool,
}

impl Tls {
    /// Reads the files of a folder.
    pub fn load(folder: &Path) -> Result<Tls, Flaw> {
        let files = read_files(folder)?;
        let loaded = watch::Sender::new(Arc::new(Loaded::new(folder, &files)?));
        Ok(Tls { folder: folder.to_owned(), store_address: None, loaded, files: Mutex::new(files) })
    }

    /// Reads the files of the store at `address`, if others would accept them. Each reload checks the same.
    pub fn load_for_store(folder: &Path, address: &str) -> Result<Tls, Flaw> {
        let tls = Tls { store_address: Some(address.to_owned()), ..Tls::load(folder)? };
        tls.check().map(|()| tls)
    }

    /// Reads the files again. After an error the earlier ones stay in use, so the files may be replaced one by one.
    pub fn reload(&self) -> Result<(), Flaw> {
        let mut known = self.files.lock();
        let files = read_files(&self.folder)?;
        if files == *known {
            return Ok(());
        }
        let loaded = Loaded::new(&self.folder, &files)?;
        let (old, new) = (self.certificate(), loaded.check(self.store_address.as_deref())?);
        if new.name != old.name && new.store_id.is_none() {
            let cause =
                format!("it names {:?}, and the cluster knows this process as {:?}", new.name, old.name);
            return Err(Flaw::of_file(&self.folder.join(CERTIFICATE_FILE), cause));
        }
        *known = files;
        self.loaded.send_replace(Arc::new(loaded));
        Ok(())
    }

    /// Returns the certificate of this process.
    #[must_use]
    pub fn certificate(&self) -> Certificate {
        self.loaded().certificate.clone()
    }

    /// Returns the time at which the first of the CAs above the certificate of this process expires.
    #[must_use]
    pub fn ca_expires(&self) -> WallTime {
        self.loaded().ca_expires
    }

    /// Checks that a process with the same CAs would accept this one.
    pub fn check(&self) -> Result<(), Flaw> {
        self.loaded().check(self.store_address.as_deref()).map(drop)
    }

    /// Carries out the handshake with a caller. It succeeds with any certificate or none: a store tells a caller in an
    /// answer why it is refused, because most clients show the alert of a handshake as a broken connection.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Accepted> {
        let stream = self.loaded().acceptor.accept(stream).await?;
        let (_, session) = stream.get_ref();
        let chain = Chain(session.peer_certificates().unwrap_or_default().to_vec());
        let is_resumed = session.handshake_kind() == Some(HandshakeKind::Resumed);
        Ok(Accepted { stream: Box::new(stream), chain, is_resumed })
    }

    /// Returns the certificate of a caller, if a trusted CA has issued it and it is valid now.
    pub fn verify(&self, chain: &Chain) -> Result<Certificate, Flaw> {
        self.loaded().verify(chain)
    }

    /// Returns when a certificate has expired, or its CA is no longer trusted.
    pub async fn distrusted(&self, chain: &Chain) {
        let mut changes = self.loaded.subscribe();
        loop {
            drop(timeout(VERIFY_INTERVAL, changes.changed()).await);
            if self.verify(chain).is_err() {
                return;
            }
        }
    }

    /// Carries out the handshake with the store at `address`, and returns that store's certificate.
    pub(crate) async fn connect(
        &self,
        address: &str,
        stream: TcpStream,
    ) -> io::Result<(Box<dyn Stream>, Option<Certificate>)> {
        let invalid = |flaw: Flaw| io::Error::new(io::ErrorKind::InvalidData, flaw);
        // A client has no task that watches the files. If they are unusable, the earlier ones may still be accepted.
        drop(self.reload());
        let connected = self.loaded().connector.connect(server_name(address).map_err(invalid)?, stream).await;
        let stream = connected.map_err(|error| Flaw::of_handshake(&error).map_or(error, invalid))?;
        let certificate =
            stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(Certificate::parse);
        let certificate = certificate.transpose().map_err(invalid)?;
        if certificate.as_ref().is_none_or(|shown| shown.rights.role != Some(AccessRole::Store)) {
            return Err(invalid(Flaw::new("role", "the other side's certificate is not that of a store")));
        }
        Ok((Box::new(stream), certificate))
    }

    fn loaded(&self) -> Arc<Loaded> {
        Arc::clone(&self.loaded.borrow())
    }
}

impl fmt::Debug for Tls {
    /// Shows the folder alone, for the rest holds the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.folder.fmt(f)
    }
}

impl Loaded {
    fn new(folder: &Path, [cas, chain, key]: &[Vec<u8>; 3]) -> Result<Loaded, Flaw> {
        let cas = decode_all(&folder.join(CA_FILE), cas)?;
        let chain = decode_all(&folder.join(CERTIFICATE_FILE), chain)?;
        let (mut roots, ca_expires) = (RootCertStore::empty(), issuers_expire(&chain, &cas));
        for ca in cas {
            roots.add(ca).map_err(|error| Flaw::of_file(&folder.join(CA_FILE), error))?;
        }
        let roots = Arc::new(roots);
        // The parser's error may quote the key.
        let of_key = |cause| Flaw::of_file(&folder.join(KEY_FILE), cause);
        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|_| of_key("it holds no unencrypted key in PEM form"))?;
        let unfit = |_| of_key("the key does not fit tls.crt: copy both files again");
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), ring())
            .build()
            .map_err(Flaw::malformed)?;

        let server = ServerConfig::builder_with_provider(ring())
            .with_safe_default_protocol_versions()
            .map_err(Flaw::malformed)?
            .with_client_cert_verifier(Arc::new(KeyProof(Arc::clone(&verifier))));
        let mut server = server.with_single_cert(chain.clone(), key.clone_key()).map_err(unfit)?;
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        server.ticketer = Ticketer::new().map_err(Flaw::malformed)?;
        let client = ClientConfig::builder_with_provider(ring())
            .with_safe_default_protocol_versions()
            .map_err(Flaw::malformed)?
            .with_root_certificates(Arc::clone(&roots));
        let client = client.with_client_auth_cert(chain.clone(), key).map_err(unfit)?;
        Ok(Loaded {
            certificate: Certificate::parse(&chain[0])?,
            chain: Chain(chain),
            ca_expires,
            roots,
            verifier,
            acceptor: Arc::new(server).into(),
            connector: Arc::new(client).into(),
        })
    }

    /// Returns the own certificate, if it is good for a caller, and for the store at `store_address`.
    fn check(&self, store_address: Option<&str>) -> Result<Certificate, Flaw> {
        let own = self.verify(&self.chain)?;
        let (Some(address), Chain(chain)) = (store_address, &self.chain) else { return Ok(own) };
        if own.rights.role != Some(AccessRole::Store) {
            let text = "the certificate does not name the role store: make one with `sheaf cert store`";
            return Err(Flaw::new("role", text));
        }
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::clone(&self.roots), ring())
            .build()
            .map_err(Flaw::malformed)?;
        let verified =
            verifier.verify_server_cert(&chain[0], &chain[1..], &server_name(address)?, &[], UnixTime::now());
        verified.map(|_| own).map_err(|error| Flaw::of_tls("the certificate", &error))
    }

    fn verify(&self, chain: &Chain) -> Result<Certificate, Flaw> {
        let none =
            || Flaw::new("no_certificate", "the caller shows no certificate: make one with `sheaf cert`");
        let (own, intermediates) = chain.0.split_first().ok_or_else(none)?;
        let verified = self.verifier.verify_client_cert(own, intermediates, UnixTime::now());
        verified.map_err(|error| Flaw::of_tls("the certificate", &error))?;
        Certificate::parse(own)
    }
}

#[expect(deprecated, reason = "it lacks a post-quantum key exchange: see decision 0035")]
fn ring() -> Arc<CryptoProvider> {
    // The library chooses P-384 whenever both sides have it, which takes milliseconds even of a resumed handshake.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
    Arc::new(CryptoProvider { kx_groups, ..rustls::crypto::ring::default_provider() })
}

fn read_files(folder: &Path) -> Result<[Vec<u8>; 3], Flaw> {
    let read = |name| read_pem(&folder.join(name)).map(String::into_bytes);
    Ok([read(CA_FILE)?, read(CERTIFICATE_FILE)?, read_key(&folder.join(KEY_FILE))?])
}

fn server_name(address: &str) -> Result<ServerName<'static>, Flaw> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host.to_owned().try_into().map_err(|_| Flaw::new("host_name", format!("{host:?} is not a host name")))
}

/// The part of the verification that only the handshake can do: the caller has the key of its certificate.
#[derive(Debug)]
struct KeyProof(Arc<dyn ClientCertVerifier>);

type Verified<T> = Result<T, rustls::Error>;

impl ClientCertVerifier for KeyProof {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Verified<ClientCertVerified> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        self.0.verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        self.0.verify_tls13_signature(message, own, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
