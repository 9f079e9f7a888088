//! The process's certificate. It is validated before any port is bound, and again on each renewal.
//!
//! A peer would only report "bad certificate", so the process itself checks that the key matches, that the
//! configured CA signed the certificate, that it has not expired, and that it belongs to this service.
//!
//! Ports use TLS 1.3 with ring. Client certificates are optional, because users have tokens, and are verified
//! if present. Only ports for third-party protocols may also accept TLS 1.2 ([`TlsVersion`]), for older
//! clients.

mod authorities;
mod renewal;

use std::{fmt, fs, path::Path, sync::Arc};

use photon_dial::crypto_provider;
use photon_dial::{
    Certificate, CredentialsError, FollowedFile, Handshake, follow_ca_file, follow_certificate_file,
};
use rustls::{
    CertificateError, ServerConfig, SupportedProtocolVersion,
    client::verify_server_name,
    crypto::CryptoProvider,
    server::{
        NoServerSessionStorage, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier,
        danger::ClientCertVerifier,
    },
    version::{TLS12, TLS13},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _};

use self::authorities::{Authorities, CaFile, ChainWithCa, ClientVerifier};
pub(crate) use self::renewal::wait_for_renewal;
use crate::{
    client::ClientTls,
    config::{AuthConfig, ConfigError, TlsConfig},
    identity::Identity,
    open_port::TlsVersion,
    pki::Certified,
    reload::follow_error,
};

/// The certificate, key and CA of this process.
pub struct Tls {
    identity: Identity,
    /// The PEM files as loaded at startup. Clients built from them use the current CA and certificate.
    initial: ClientTls,
    certificate: Arc<Certificate>,
    handshake: Handshake,
    server: Arc<ServerConfig>,
    ca: CaFile,
    renews_by_itself: bool,
}

/// The contents of a PEM file, with its configuration key and path for error messages.
struct PemFile<'a> {
    key: &'static str,
    path: &'a Path,
    bytes: Vec<u8>,
}

static TLS13_ONLY: [&SupportedProtocolVersion; 1] = [&TLS13];
static TLS12_AND_TLS13: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];

impl Tls {
    /// Loads and validates the files in `[tls]`. Returns `None` if TLS is not configured.
    ///
    /// # Errors
    /// If a file is unreadable or invalid. The error names the file and the problem.
    pub fn load(tls: &TlsConfig, auth: &AuthConfig, service: &str) -> Result<Option<Self>, ConfigError> {
        let (Some(cert), Some(key), Some(ca_path)) = (&tls.cert, &tls.key, &tls.ca) else {
            return Ok(None);
        };
        let ca_error = |error| follow_error("tls.ca", ca_path, error);
        let ca = FollowedFile::open(ca_path, Authorities::parse).map_err(ca_error)?;
        follow_ca_file(ca_path).map_err(ca_error)?;
        let cert = PemFile::read("tls.cert", cert)?;
        let key = PemFile::read("tls.key", key)?;
        let chain = cert.certificates()?;
        let identity = cert.identity(&chain, &auth.cluster, service)?;
        let authorities = ca.latest();
        cert.check_signature(&chain, authorities.verifier.as_ref())?;
        follow_certificate_file(cert.path).map_err(|error| follow_error(cert.key, cert.path, error))?;
        let verifier = Arc::new(ClientVerifier { ca: Arc::clone(&ca), requires_certificate: false });
        key.private_key()?;
        let certificate =
            Certificate::renewable(&cert.bytes, &key.bytes).map_err(|error| key.key_error(&error))?;
        let server = server_config(verifier, Arc::clone(&certificate) as _, TlsVersion::V1_3);
        let server = server.map_err(|error| key.key_error(&error.into()))?;
        let identity_pem = Some((cert.bytes, key.bytes.clone()));
        let initial = ClientTls { ca_pem: Some(authorities.pem.clone()), identity_pem, token: None };
        let handshake =
            Handshake::new(&initial.to_dial_tls(), None).map_err(|error| key.key_error(&error))?;
        let renews_by_itself = auth.machines_file.is_some();
        Ok(Some(Self { identity, initial, certificate, handshake, server, ca, renews_by_itself }))
    }

    /// The identity in the process's certificate.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Whether the certificate is valid for a host name or IP address. Peers can connect only by such names.
    pub fn is_for(&self, host: &str) -> bool {
        let name = ServerName::try_from(host.trim_matches(['[', ']'])).ok();
        let certificate = self.certificate.current();
        let leaf = certificate.cert.first().and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
        name.zip(leaf).is_some_and(|(name, leaf)| verify_server_name(&leaf, &name).is_ok())
    }

    /// When the certificate expires, in seconds since 1970.
    pub fn expires_s(&self) -> Option<u64> {
        let certificate = self.certificate.current();
        let leaf = Certified::from_der(certificate.cert.first()?).ok()?;
        Some(leaf.expires_unix_s)
    }

    /// Whether the cloud renews the certificate automatically.
    pub fn renews_by_itself(&self) -> bool {
        self.renews_by_itself
    }

    /// The CA file as loaded at startup. Clients that are built from it trust the current file.
    pub fn ca_pem(&self) -> &[u8] {
        self.initial.ca_pem().unwrap_or_default()
    }

    /// The certificate chain that was loaded at startup.
    pub fn cert_pem(&self) -> &[u8] {
        self.initial.identity_pem().unwrap_or_default().0
    }

    /// The private key that was loaded at startup.
    pub fn key_pem(&self) -> &[u8] {
        self.initial.identity_pem().unwrap_or_default().1
    }

    /// The credentials with which this process calls other services.
    pub fn client(&self) -> ClientTls {
        self.initial.clone()
    }

    /// This process's current certificate, for a client that is configured by hand.
    pub fn client_certificate(&self) -> Arc<dyn rustls::client::ResolvesClientCert> {
        Arc::clone(&self.certificate) as _
    }

    /// The TLS settings for outgoing connections.
    pub fn handshake(&self) -> &Handshake {
        &self.handshake
    }

    /// Returns a server configuration that does not request client certificates.
    pub(crate) fn server_only_config(
        &self,
        min_version: TlsVersion,
    ) -> Result<Arc<ServerConfig>, rustls::Error> {
        self.open_port_config(WebPkiClientVerifier::no_client_auth(), min_version)
    }

    /// Returns a server configuration that requires a client certificate.
    pub(crate) fn mutual_config(&self, min_version: TlsVersion) -> Result<Arc<ServerConfig>, rustls::Error> {
        let verifier = ClientVerifier { ca: Arc::clone(&self.ca), requires_certificate: true };
        self.open_port_config(Arc::new(verifier), min_version)
    }

    /// Returns a server configuration that sends the CA certificate in its chain and does not request client
    /// certificates.
    pub(crate) fn config_with_ca(&self) -> Result<Arc<ServerConfig>, rustls::Error> {
        let resolver = Arc::new(ChainWithCa(Arc::clone(&self.certificate), Arc::clone(&self.ca)));
        server_config(WebPkiClientVerifier::no_client_auth(), resolver, TlsVersion::V1_3)
    }

    fn open_port_config(
        &self,
        verifier: Arc<dyn ClientCertVerifier>,
        min_version: TlsVersion,
    ) -> Result<Arc<ServerConfig>, rustls::Error> {
        server_config(verifier, Arc::clone(&self.certificate) as _, min_version)
    }

    pub(crate) fn control_port_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.server)
    }
}

impl<'a> PemFile<'a> {
    fn read(key: &'static str, path: &'a Path) -> Result<Self, ConfigError> {
        let bytes = fs::read(path).map_err(|source| ConfigError::unreadable(key, path, source))?;
        Ok(Self { key, path, bytes })
    }

    fn error(&self, problem: impl Into<String>) -> ConfigError {
        ConfigError::file(self.key, self.path, problem, None)
    }

    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
        parse_certificates(&self.bytes).map_err(|problem| self.error(problem))
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, ConfigError> {
        PrivateKeyDer::from_pem_slice(&self.bytes)
            .map_err(|_detail| self.error("found no private key, expected PEM with BEGIN PRIVATE KEY"))
    }

    /// Explains why this private key cannot be used with the certificate.
    fn key_error(&self, error: &CredentialsError) -> ConfigError {
        match error {
            CredentialsError::Tls(rustls::Error::InconsistentKeys(_)) => {
                self.error("it is not the key of the certificate in tls.cert")
            }
            other => self.error(format!("it cannot be used with tls.cert: {other}")),
        }
    }

    fn identity(
        &self,
        chain: &[CertificateDer<'_>],
        cluster: &str,
        service: &str,
    ) -> Result<Identity, ConfigError> {
        let identity = chain
            .first()
            .map_or_else(|| Identity::of_certificate(&[]), |leaf| Identity::of_certificate(leaf));
        let identity = identity
            .and_then(|identity| identity.in_cluster(cluster))
            .map_err(|error| self.error(error.to_string()))?;
        match identity.service == service {
            true => Ok(identity),
            false => {
                Err(self.error(format!("it is {identity}, expected a certificate of service {service}")))
            }
        }
    }

    fn check_signature(
        &self,
        chain: &[CertificateDer<'_>],
        verifier: &dyn ClientCertVerifier,
    ) -> Result<(), ConfigError> {
        let Some((leaf, intermediates)) = chain.split_first() else { return Ok(()) };
        let result = verifier.verify_client_cert(leaf, intermediates, UnixTime::now());
        result.map(drop).map_err(|error| self.error(signature_problem(&error)))
    }
}

fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, &'static str> {
    match CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err("found no certificate, expected PEM with BEGIN CERTIFICATE"),
    }
}

fn signature_problem(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        ) => "it has expired; issue a new one with `photon pki`".to_owned(),
        rustls::Error::InvalidCertificate(
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. },
        ) => "it is not valid yet; set the clock, or issue a new one with `photon pki`".to_owned(),
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "it is not signed by the CA in tls.ca".to_owned(),
        other => format!("it would be refused by peers: {other}"),
    }
}

fn server_config(
    verifier: Arc<dyn ClientCertVerifier>,
    resolver: Arc<dyn ResolvesServerCert>,
    min_version: TlsVersion,
) -> Result<Arc<ServerConfig>, rustls::Error> {
    let versions: &[&SupportedProtocolVersion] = match min_version {
        TlsVersion::V1_2 => &TLS12_AND_TLS13,
        TlsVersion::V1_3 => &TLS13_ONLY,
    };
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(resolver);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // Disable resumption, which would let a client certificate outlive its expiry. Connections are
    // long-lived, so full handshakes are affordable.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(crypto_provider())
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("identity", &self.identity).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConnection};

    use super::*;
    use crate::pki::{self, Leaf, Validity};

    fn load_test_tls(dir: &Path) -> Tls {
        let ca = pki::create_ca("photon", Validity::days(1).unwrap()).unwrap();
        let leaf = Leaf {
            identity: Identity::new("photon", "probe", "1").unwrap(),
            dns_names: vec!["localhost".to_owned()],
            addresses: Vec::new(),
            validity: Validity::days(1).unwrap(),
        };
        let issued = pki::issue(&ca, &leaf).unwrap();
        let file = |name: &str, text: &str| {
            fs::write(dir.join(name), text).unwrap();
            Some(dir.join(name))
        };
        let cert = file("own.crt", &issued.cert_pem);
        let key = file("own.key", &issued.key_pem);
        let files = TlsConfig { cert, key, ca: file("ca.crt", &ca.cert_pem) };
        Tls::load(&files, &AuthConfig::default(), "probe").unwrap().unwrap()
    }

    fn client(tls: &Tls, version: &'static SupportedProtocolVersion) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(tls.ca_pem()).unwrap()).unwrap();
        ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth()
    }

    /// Runs a handshake in memory. Returns the client's connection, or `None` if the server rejects it.
    fn handshake(client: ClientConfig, server: Arc<ServerConfig>) -> Option<ClientConnection> {
        let mut client = ClientConnection::new(Arc::new(client), "localhost".try_into().unwrap()).unwrap();
        let mut server = ServerConnection::new(server).unwrap();
        while client.is_handshaking() || server.is_handshaking() {
            let mut records = Vec::new();
            client.write_tls(&mut records).unwrap();
            if !records.is_empty() {
                server.read_tls(&mut &records[..]).unwrap();
            }
            server.process_new_packets().ok()?;
            records.clear();
            server.write_tls(&mut records).unwrap();
            if !records.is_empty() {
                client.read_tls(&mut &records[..]).unwrap();
            }
            client.process_new_packets().unwrap();
        }
        Some(client)
    }

    #[test]
    fn certificate_matches_only_its_names() {
        let dir = tempfile::tempdir().unwrap();
        let tls = load_test_tls(dir.path());
        assert_eq!(
            ["localhost", "db1", "127.0.0.1", ""].map(|host| tls.is_for(host)),
            [true, false, false, false]
        );
    }

    #[test]
    fn tls12_is_accepted_only_by_open_ports_that_allow_it() {
        let dir = tempfile::tempdir().unwrap();
        let tls = load_test_tls(dir.path());
        let accepts_tls12 = |server| handshake(client(&tls, &TLS12), server).is_some();
        assert!(accepts_tls12(tls.server_only_config(TlsVersion::V1_2).unwrap()));
        assert!(!accepts_tls12(tls.server_only_config(TlsVersion::V1_3).unwrap()));
        assert!(!accepts_tls12(tls.control_port_config()));
    }

    #[test]
    fn alpn_negotiates_http1_for_http1_only_client() {
        let dir = tempfile::tempdir().unwrap();
        let tls = load_test_tls(dir.path());
        let mut client = client(&tls, &TLS13);
        client.alpn_protocols = vec![b"http/1.1".to_vec()];
        let client = handshake(client, tls.control_port_config()).unwrap();
        assert_eq!(client.alpn_protocol(), Some(&b"http/1.1"[..]));
    }

    #[test]
    fn chain_includes_the_current_bundle() {
        let dir = tempfile::tempdir().unwrap();
        let tls = load_test_tls(dir.path());
        let server = tls.config_with_ca().unwrap();
        let next = pki::create_next_ca("photon", Validity::days(1).unwrap()).unwrap();
        let bundle = [next.cert_pem.as_bytes(), tls.ca_pem()].concat();

        fs::write(dir.path().join("ca.crt"), &bundle).unwrap();

        let client = handshake(client(&tls, &TLS13), server).unwrap();
        assert_eq!(client.peer_certificates().unwrap()[1..], parse_certificates(&bundle).unwrap());
    }
}
