//! The certificate of this process: checked whole before anything is bound, and again before a renewed one is shown.
//!
//! Checked here because a peer would only say "bad certificate" later: that the key fits, that the CA in the config
//! has signed it, that it has not expired, and that it is *this* service's certificate and not its neighbour's.
//! TLS 1.3 only, with ring; a client's certificate is optional (people use tokens) and verified when given. Only a port
//! for a foreign protocol may speak 1.2 as well ([`TlsVersion`]): its clients may be older than this cloud.

mod renewal;

use std::{fmt, fs, path::Path, sync::Arc};

use photon_dial::{Certificate, CredentialsError, Handshake};
use rustls::{
    CertificateError, RootCertStore, ServerConfig, SupportedProtocolVersion,
    client::verify_server_name,
    crypto::{CryptoProvider, ring},
    server::{
        ClientHello, NoServerSessionStorage, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier,
        danger::ClientCertVerifier,
    },
    sign::CertifiedKey,
    version::{TLS12, TLS13},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _};

pub(crate) use self::renewal::until_renewed;
use crate::{
    client::ClientTls,
    config::{AuthConfig, ConfigError, TlsConfig},
    identity::Identity,
    open_port::TlsVersion,
    pki::Certified,
};

/// The certificate, key and CA of this process.
pub struct Tls {
    identity: Identity,
    /// The texts that the process began with. Clients that are given them show the newest certificate.
    first: ClientTls,
    shown: Arc<Certificate>,
    handshake: Handshake,
    server: Arc<ServerConfig>,
    /// How open ports know who has a certificate.
    members: Arc<dyn ClientCertVerifier>,
    renews_by_itself: bool,
}

/// The certificate of this process, with the CA's behind it.
#[derive(Debug)]
struct WithAuthority(Arc<Certificate>, Vec<CertificateDer<'static>>);

impl ResolvesServerCert for WithAuthority {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let mut shown = CertifiedKey::clone(&self.0.current());
        shown.cert.extend(self.1.iter().cloned());
        Some(Arc::new(shown))
    }
}

/// A file that the config names, read.
struct PemFile<'a> {
    key: &'static str,
    path: &'a Path,
    bytes: Vec<u8>,
}

static NEWEST: [&SupportedProtocolVersion; 1] = [&TLS13];
static OLDER: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];

/// What a client must show to connect.
#[derive(Clone, Copy)]
enum ClientsNeed {
    Nothing,
    Certificate,
}

impl Tls {
    /// Loads and checks what `[tls]` names; nothing without it.
    ///
    /// # Errors
    /// The file that is wrong, and what is wrong with it.
    pub fn load(tls: &TlsConfig, auth: &AuthConfig, service: &str) -> Result<Option<Self>, ConfigError> {
        let (Some(cert), Some(key), Some(ca)) = (&tls.cert, &tls.key, &tls.ca) else {
            return Ok(None);
        };
        let ca = PemFile::read("tls.ca", ca)?;
        let cert = PemFile::read("tls.cert", cert)?;
        let key = PemFile::read("tls.key", key)?;
        let chain = cert.certificates()?;
        let identity = cert.identity(&chain, &auth.cluster, service)?;
        let verifier = ca.verifier()?;
        cert.check_signature(&chain, verifier.as_ref())?;
        let members = ca.verifier_of(ClientsNeed::Certificate)?;
        key.private_key()?;
        let shown = Certificate::renewable(&cert.bytes, &key.bytes).map_err(|error| key.unfit(&error))?;
        let server = server_config(verifier, Arc::clone(&shown) as _, TlsVersion::V1_3);
        let server = server.map_err(|error| key.unfit(&error.into()))?;
        let identity_pem = Some((cert.bytes, key.bytes.clone()));
        let first = ClientTls { ca_pem: Some(ca.bytes), identity_pem, token: None };
        let handshake = Handshake::new(&first.dialed(), None).map_err(|error| key.unfit(&error))?;
        let renews_by_itself = auth.machines_file.is_some();
        Ok(Some(Self { identity, first, shown, handshake, server, members, renews_by_itself }))
    }

    /// Who this process is.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Whether the certificate is good for a host's name or address; others refuse to call the process by any other.
    pub fn is_for(&self, host: &str) -> bool {
        let name = ServerName::try_from(host.trim_matches(['[', ']'])).ok();
        let shown = self.shown.current();
        let own = shown.cert.first().and_then(|own| ParsedCertificate::try_from(own).ok());
        name.zip(own).is_some_and(|(name, own)| verify_server_name(&own, &name).is_ok())
    }

    /// When the certificate expires, in seconds since 1970.
    pub fn expires_s(&self) -> Option<u64> {
        Some(Certified::of_der(self.shown.current().cert.first()?).ok()?.expires_unix_s)
    }

    /// Whether the cloud renews the certificate, and no person has to.
    pub fn renews_by_itself(&self) -> bool {
        self.renews_by_itself
    }

    /// The CA's certificate.
    pub fn ca_pem(&self) -> &[u8] {
        self.first.ca_pem().unwrap_or_default()
    }

    /// The certificate chain that this process began with.
    pub fn cert_pem(&self) -> &[u8] {
        self.first.identity_pem().unwrap_or_default().0
    }

    /// The private key of that certificate.
    pub fn key_pem(&self) -> &[u8] {
        self.first.identity_pem().unwrap_or_default().1
    }

    /// What this process needs to call others as itself.
    pub fn client(&self) -> ClientTls {
        self.first.clone()
    }

    /// How it begins connections to others.
    pub fn handshake(&self) -> &Handshake {
        &self.handshake
    }

    /// For whoever comes, with or without a certificate, at which nobody looks.
    pub(crate) fn anybodys(&self, least: TlsVersion) -> Result<Arc<ServerConfig>, rustls::Error> {
        self.open(WebPkiClientVerifier::no_client_auth(), least)
    }

    /// For nobody but those who have a certificate.
    pub(crate) fn members(&self, least: TlsVersion) -> Result<Arc<ServerConfig>, rustls::Error> {
        self.open(Arc::clone(&self.members), least)
    }

    /// For whoever comes, with the CA's certificate behind that of this process.
    pub(crate) fn with_authority(&self) -> Result<Arc<ServerConfig>, rustls::Error> {
        let authority = CertificateDer::pem_slice_iter(self.ca_pem()).flatten().collect();
        let shown = Arc::new(WithAuthority(Arc::clone(&self.shown), authority));
        server_config(WebPkiClientVerifier::no_client_auth(), shown, TlsVersion::V1_3)
    }

    fn open(
        &self,
        verifier: Arc<dyn ClientCertVerifier>,
        least: TlsVersion,
    ) -> Result<Arc<ServerConfig>, rustls::Error> {
        server_config(verifier, Arc::clone(&self.shown) as _, least)
    }

    pub(crate) fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.server)
    }
}

impl<'a> PemFile<'a> {
    fn read(key: &'static str, path: &'a Path) -> Result<Self, ConfigError> {
        let bytes = fs::read(path).map_err(|source| ConfigError::unreadable(key, path, source))?;
        Ok(Self { key, path, bytes })
    }

    fn wrong(&self, problem: impl Into<String>) -> ConfigError {
        ConfigError::file(self.key, self.path, problem, None)
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
        let certificates = CertificateDer::pem_slice_iter(&self.bytes).collect::<Result<Vec<_>, _>>();
        match certificates {
            Ok(certificates) if !certificates.is_empty() => Ok(certificates),
            _ => Err(self.wrong("found no certificate, expected PEM with BEGIN CERTIFICATE")),
        }
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, ConfigError> {
        PrivateKeyDer::from_pem_slice(&self.bytes)
            .map_err(|_detail| self.wrong("found no private key, expected PEM with BEGIN PRIVATE KEY"))
    }

    /// Of a key: why nothing can be served with it.
    fn unfit(&self, error: &CredentialsError) -> ConfigError {
        match error {
            CredentialsError::Tls(rustls::Error::InconsistentKeys(_)) => {
                self.wrong("it is not the key of the certificate in tls.cert")
            }
            other => self.wrong(format!("it cannot be used with tls.cert: {other}")),
        }
    }

    fn identity(
        &self,
        chain: &[CertificateDer<'_>],
        cluster: &str,
        service: &str,
    ) -> Result<Identity, ConfigError> {
        let identity =
            chain.first().map_or_else(|| Identity::of_certificate(&[]), |own| Identity::of_certificate(own));
        let identity = identity
            .and_then(|identity| identity.in_cluster(cluster))
            .map_err(|error| self.wrong(error.to_string()))?;
        match identity.service == service {
            true => Ok(identity),
            false => {
                Err(self.wrong(format!("it is {identity}, expected a certificate of service {service}")))
            }
        }
    }

    fn verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, ConfigError> {
        self.verifier_of(ClientsNeed::Nothing)
    }

    fn verifier_of(&self, clients: ClientsNeed) -> Result<Arc<dyn ClientCertVerifier>, ConfigError> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates()? {
            roots
                .add(certificate)
                .map_err(|error| self.wrong(format!("it cannot be used as a CA: {error}")))?;
        }
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
        let verifier = match clients {
            ClientsNeed::Nothing => verifier.allow_unauthenticated(),
            ClientsNeed::Certificate => verifier,
        };
        verifier.build().map_err(|error| self.wrong(format!("it cannot be used as a CA: {error}")))
    }

    fn check_signature(
        &self,
        chain: &[CertificateDer<'_>],
        verifier: &dyn ClientCertVerifier,
    ) -> Result<(), ConfigError> {
        let Some((own, intermediates)) = chain.split_first() else { return Ok(()) };
        let verified = verifier.verify_client_cert(own, intermediates, UnixTime::now());
        verified.map(drop).map_err(|error| self.wrong(signature_problem(&error)))
    }
}

fn signature_problem(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        ) => "it has expired; issue a new one with `photon pki`".to_owned(),
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "it is not signed by the CA in tls.ca".to_owned(),
        other => format!("it would be refused by peers: {other}"),
    }
}

fn server_config(
    verifier: Arc<dyn ClientCertVerifier>,
    shown: Arc<dyn ResolvesServerCert>,
    least: TlsVersion,
) -> Result<Arc<ServerConfig>, rustls::Error> {
    let versions: &[&SupportedProtocolVersion] = match least {
        TlsVersion::V1_2 => &OLDER,
        TlsVersion::V1_3 => &NEWEST,
    };
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(shown);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // A resumed session would carry a client certificate past its expiry; connections live long enough to handshake.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("identity", &self.identity).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, ClientConnection, ServerConnection};

    use super::*;
    use crate::pki::{self, Leaf, Validity};

    fn own(folder: &Path) -> Tls {
        let ca = pki::create_ca("photon", Validity::days(1).unwrap()).unwrap();
        let leaf = Leaf {
            identity: Identity::new("photon", "probe", "1").unwrap(),
            dns_names: vec!["localhost".to_owned()],
            addresses: Vec::new(),
            validity: Validity::days(1).unwrap(),
        };
        let own = pki::issue(&ca, &leaf).unwrap();
        let file = |name: &str, text: &str| {
            fs::write(folder.join(name), text).unwrap();
            Some(folder.join(name))
        };
        let (cert, key) = (file("own.crt", &own.cert_pem), file("own.key", &own.key_pem));
        let files = TlsConfig { cert, key, ca: file("ca.crt", &ca.cert_pem) };
        Tls::load(&files, &AuthConfig::default(), "probe").unwrap().unwrap()
    }

    fn client(own: &Tls, version: &'static SupportedProtocolVersion) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(own.ca_pem()).unwrap()).unwrap();
        ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth()
    }

    /// The client's side of a connection, if the server takes it.
    fn connected(client: ClientConfig, server: Arc<ServerConfig>) -> Option<ClientConnection> {
        let mut client = ClientConnection::new(Arc::new(client), "localhost".try_into().unwrap()).unwrap();
        let mut server = ServerConnection::new(server).unwrap();
        while client.is_handshaking() || server.is_handshaking() {
            let mut sent = Vec::new();
            client.write_tls(&mut sent).unwrap();
            if !sent.is_empty() {
                server.read_tls(&mut &sent[..]).unwrap();
            }
            server.process_new_packets().ok()?;
            sent.clear();
            server.write_tls(&mut sent).unwrap();
            if !sent.is_empty() {
                client.read_tls(&mut &sent[..]).unwrap();
            }
            client.process_new_packets().unwrap();
        }
        Some(client)
    }

    #[test]
    fn certificate_is_for_the_names_that_it_has() {
        let folder = tempfile::tempdir().unwrap();
        let own = own(folder.path());
        assert_eq!(
            ["localhost", "db1", "127.0.0.1", ""].map(|host| own.is_for(host)),
            [true, false, false, false]
        );
    }

    #[test]
    fn older_clients_are_taken_by_open_ports_alone_and_only_where_they_may() {
        let folder = tempfile::tempdir().unwrap();
        let own = own(folder.path());
        let takes_older = |server| connected(client(&own, &TLS12), server).is_some();
        assert!(takes_older(own.anybodys(TlsVersion::V1_2).unwrap()));
        assert!(!takes_older(own.anybodys(TlsVersion::V1_3).unwrap()));
        assert!(!takes_older(own.server()));
    }

    #[test]
    fn client_that_offers_http_1_1_alone_gets_it() {
        let folder = tempfile::tempdir().unwrap();
        let own = own(folder.path());
        let mut client = client(&own, &TLS13);
        client.alpn_protocols = vec![b"http/1.1".to_vec()];
        let client = connected(client, own.server()).unwrap();
        assert_eq!(client.alpn_protocol(), Some(&b"http/1.1"[..]));
    }
}
