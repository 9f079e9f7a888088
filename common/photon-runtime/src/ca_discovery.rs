//! CA discovery: fetches the CA certificate and verifies it against a pinned key hash.
//!
//! The client performs a TLS handshake and sends no application data. The server's chain must include a CA
//! certificate whose key matches the hash and that has signed the server's certificate. Later calls use this
//! CA certificate for ordinary TLS verification.
//!
//! While the CA is being replaced, the chain has both CAs, and both are returned. The handshake's signature
//! covers the chain, so the second CA comes from the server that the pin has authenticated.

use std::{
    io,
    net::{SocketAddr, TcpStream},
    sync::Arc,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature},
    version::TLS13,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _};
use sha2::{Digest as _, Sha256};
use x509_parser::parse_x509_certificate;

use crate::tls::provider;

/// Applies to connecting and to each read and write.
const IO_TIMEOUT: Duration = Duration::from_secs(5);
/// Characters in a line of PEM (RFC 7468 §2).
const PEM_LINE_CHARS: usize = 64;

/// A pin that identifies a cloud: the SHA-256 of its CA's public key, from [`authority_sha256`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CaPin(pub [u8; 32]);

/// An error from fetching or verifying the CA certificate.
#[derive(Debug, thiserror::Error)]
pub enum CaDiscoveryError {
    /// The server is unreachable.
    #[error("{address} does not answer")]
    Unreached {
        /// The server's address.
        address: SocketAddr,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// Verification failed: the server belongs to another cloud, or the connection was intercepted.
    #[error("{0} belongs to a different cloud")]
    Stranger(SocketAddr),
    /// The server's certificate is expired or not yet valid according to the local clock.
    #[error("the certificate of {0} is not valid at the time that this node's clock shows; set the clock")]
    Clock(SocketAddr),
}

impl CaPin {
    /// Fetches the CA certificates (PEM) from the server at `address`, with the pinned one first.
    /// May block for several seconds.
    ///
    /// # Errors
    /// If the server is unreachable or fails verification.
    pub fn authority_pem(self, address: SocketAddr) -> Result<String, CaDiscoveryError> {
        self.authority_pem_for(address, &address.ip().to_string())
    }

    /// Like [`CaPin::authority_pem`], but verifies the certificate for `host`, which differs from the address
    /// behind NAT.
    ///
    /// # Errors
    /// If the server is unreachable or fails verification.
    pub fn authority_pem_for(self, address: SocketAddr, host: &str) -> Result<String, CaDiscoveryError> {
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|_invalid| CaDiscoveryError::Stranger(address))?;
        let result = self.connect(address, name);
        let connection = result.map_err(|source| classify_connect_error(address, source))?;
        let chain = connection.peer_certificates().unwrap_or_default();
        let authority = chain.iter().find(|certificate| self.matches(certificate));
        let authority = authority.ok_or(CaDiscoveryError::Stranger(address))?;
        let others = chain.iter().filter(|certificate| is_root(certificate) && !self.matches(certificate));
        Ok([authority].into_iter().chain(others).map(pem).collect())
    }

    /// Completes a TLS handshake without sending application data.
    fn connect(self, address: SocketAddr, name: ServerName<'static>) -> io::Result<ClientConnection> {
        let verifier = Verifier { pin: self, provider: provider() };
        let config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        let mut connection = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
        let mut stream = TcpStream::connect_timeout(&address, IO_TIMEOUT)?;
        stream.set_read_timeout(Some(IO_TIMEOUT))?;
        stream.set_write_timeout(Some(IO_TIMEOUT))?;
        while connection.is_handshaking() {
            connection.complete_io(&mut stream)?;
        }
        Ok(connection)
    }

    fn matches(self, certificate: &CertificateDer<'_>) -> bool {
        public_key_sha256(certificate).is_some_and(|hash| hash == self.0)
    }
}

/// Returns the SHA-256 of the public key in a CA certificate (PEM), or `None` if it cannot be parsed.
pub fn authority_sha256(ca_pem: &[u8]) -> Option<[u8; 32]> {
    public_key_sha256(&CertificateDer::from_pem_slice(ca_pem).ok()?)
}

fn public_key_sha256(certificate: &CertificateDer<'_>) -> Option<[u8; 32]> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    Some(Sha256::digest(certificate.public_key().raw).into())
}

fn is_root(der: &CertificateDer<'_>) -> bool {
    parse_x509_certificate(der).is_ok_and(|(_, ca)| ca.is_ca() && ca.subject() == ca.issuer())
}

fn pem(certificate: &CertificateDer<'_>) -> String {
    let text = STANDARD.encode(certificate);
    let lines = text.as_bytes().chunks(PEM_LINE_CHARS).map(String::from_utf8_lossy);
    let lines: Vec<_> = lines.collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}

fn classify_connect_error(address: SocketAddr, source: io::Error) -> CaDiscoveryError {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    let tls_error = source.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match tls_error {
        Some(rustls::Error::InvalidCertificate(
            Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. },
        )) => CaDiscoveryError::Clock(address),
        Some(_) => CaDiscoveryError::Stranger(address),
        None => CaDiscoveryError::Unreached { address, source },
    }
}

/// Accepts server certificates that are signed by the pinned CA.
#[derive(Debug)]
struct Verifier {
    pin: CaPin,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let authority = intermediates.iter().find(|certificate| self.pin.matches(certificate));
        let authority =
            authority.ok_or(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone())?;
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&self.provider));
        let verifier = verifier.build().map_err(|error| rustls::Error::General(error.to_string()))?;
        verifier.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::{net::TcpListener, thread};

    use rustls::{ServerConfig, ServerConnection};
    use rustls_pki_types::PrivateKeyDer;

    use super::*;
    use crate::{
        Identity,
        pki::{self, Issued, Leaf, Validity},
    };

    /// Starts a server that accepts one connection and presents its own and the CA's certificate.
    fn serve(ca: &Issued) -> SocketAddr {
        let leaf = Leaf {
            identity: Identity::new("photon", "photon-join", "1").unwrap(),
            dns_names: vec!["cloud.test".to_owned()],
            addresses: vec![[127, 0, 0, 1].into()],
            validity: Validity::days(1).unwrap(),
        };
        let server_certificate = pki::issue(ca, &leaf).unwrap();
        let chain_pem = format!("{}{}", server_certificate.cert_pem, ca.cert_pem);
        let chain = CertificateDer::pem_slice_iter(chain_pem.as_bytes()).flatten().collect();
        let key = PrivateKeyDer::from_pem_slice(server_certificate.key_pem.as_bytes()).unwrap();
        let config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut connection = ServerConnection::new(Arc::new(config)).unwrap();
            // A client that rejects the certificate aborts the handshake.
            while connection.is_handshaking() && connection.complete_io(&mut stream).is_ok() {}
        });
        address
    }

    #[test]
    fn only_pinned_ca_is_accepted() {
        let ca = pki::create_ca("photon", Validity::days(1).unwrap()).unwrap();
        let pin = CaPin(authority_sha256(ca.cert_pem.as_bytes()).unwrap());
        let pem = pin.authority_pem(serve(&ca)).unwrap();
        assert_eq!(authority_sha256(pem.as_bytes()), Some(pin.0));
        let other = pki::create_ca("photon", Validity::days(1).unwrap()).unwrap();
        let result = pin.authority_pem(serve(&other));
        assert!(matches!(result, Err(CaDiscoveryError::Stranger(_))), "{result:?}");
    }

    #[test]
    fn host_name_must_be_in_the_certificate() {
        let ca = pki::create_ca("photon", Validity::days(1).unwrap()).unwrap();
        let pin = CaPin(authority_sha256(ca.cert_pem.as_bytes()).unwrap());
        pin.authority_pem_for(serve(&ca), "cloud.test").unwrap();
        pin.authority_pem_for(serve(&ca), "other.test").unwrap_err();
    }

    #[test]
    fn closed_port_is_reported_as_unreachable() {
        let reservation = tokio::net::TcpSocket::new_v4().unwrap();
        reservation.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let closed_port = reservation.local_addr().unwrap();
        let result = CaPin([0; 32]).authority_pem(closed_port);
        assert!(matches!(result, Err(CaDiscoveryError::Unreached { .. })), "{result:?}");
    }

    #[test]
    fn bundle_is_returned_only_for_the_pin_of_the_signer() {
        let pin = |ca: &Issued| CaPin(authority_sha256(ca.cert_pem.as_bytes()).unwrap());
        let signer = pki::create_ca("photon", Validity::days(1).unwrap()).unwrap();
        // The first has the same subject as the signer.
        for create in [pki::create_ca, pki::create_next_ca] {
            let other = create("photon", Validity::days(1).unwrap()).unwrap();
            let bundle = Issued { cert_pem: other.cert_pem.clone() + &signer.cert_pem, ..signer.clone() };

            let pem = pin(&signer).authority_pem(serve(&bundle)).unwrap();

            assert_eq!(pem, signer.cert_pem.clone() + &other.cert_pem);
            let result = pin(&other).authority_pem(serve(&bundle));
            assert!(matches!(result, Err(CaDiscoveryError::Stranger(_))), "{result:?}");
        }
    }
}
