//! CA discovery: fetches the CA certificate and verifies it against a pinned key hash.
//!
//! It connects, says nothing, and looks at what the server shows: the CA's certificate has to be there, have the key of that hash, and
//! have signed the server's own. Whoever has the certificate calls as everybody else does.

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

/// Longest silence of a server.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// Characters in a line of PEM (RFC 7468 §2).
const PEM_LINE_CHARS: usize = 64;

/// What is known of a cloud: the SHA-256 of its CA's public key, as [`authority_sha256`] has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Introduction(pub [u8; 32]);

/// Why a server is not believed.
#[derive(Debug, thiserror::Error)]
pub enum IntroductionError {
    /// Nobody answers there.
    #[error("{address} does not answer")]
    Unreached {
        /// Where.
        address: SocketAddr,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// It is of another cloud, or something between here and there.
    #[error("{0} belongs to a different cloud")]
    Stranger(SocketAddr),
    /// Its certificate does not count yet, or no more, by the clock of this machine.
    #[error("the certificate of {0} is not valid at the time that this node's clock shows; set the clock")]
    Clock(SocketAddr),
}

impl Introduction {
    /// The certificate (PEM) of the CA that has signed that of the server at this address. It blocks for some seconds at most.
    ///
    /// # Errors
    /// When the server does not answer, or is not of this cloud.
    pub fn authority_pem(self, address: SocketAddr) -> Result<String, IntroductionError> {
        let connected = self.connect(address);
        let connection = connected.map_err(|source| refusal(address, source))?;
        let shown = connection.peer_certificates().unwrap_or_default();
        let authority = shown.iter().find(|shown| self.is_of(shown));
        authority.map(pem).ok_or(IntroductionError::Stranger(address))
    }

    /// Connects, and says nothing.
    fn connect(self, address: SocketAddr) -> io::Result<ClientConnection> {
        let verifier = Verifier { known: self, provider: provider() };
        let config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        let name = ServerName::from(address.ip());
        let mut connection = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
        let mut stream = TcpStream::connect_timeout(&address, ANSWER_WITHIN)?;
        stream.set_read_timeout(Some(ANSWER_WITHIN))?;
        stream.set_write_timeout(Some(ANSWER_WITHIN))?;
        while connection.is_handshaking() {
            connection.complete_io(&mut stream)?;
        }
        Ok(connection)
    }

    fn is_of(self, certificate: &CertificateDer<'_>) -> bool {
        sha256_of(certificate).is_some_and(|found| found == self.0)
    }
}

/// The SHA-256 of the public key in a CA's certificate (PEM); none if it is no certificate.
pub fn authority_sha256(ca_pem: &[u8]) -> Option<[u8; 32]> {
    sha256_of(&CertificateDer::from_pem_slice(ca_pem).ok()?)
}

fn sha256_of(certificate: &CertificateDer<'_>) -> Option<[u8; 32]> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    Some(Sha256::digest(certificate.public_key().raw).into())
}

fn pem(certificate: &CertificateDer<'_>) -> String {
    let text = STANDARD.encode(certificate);
    let lines = text.as_bytes().chunks(PEM_LINE_CHARS).map(String::from_utf8_lossy);
    let lines: Vec<_> = lines.collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}

/// What a failed connection means.
fn refusal(address: SocketAddr, source: io::Error) -> IntroductionError {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    let found = source.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match found {
        Some(rustls::Error::InvalidCertificate(
            Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. },
        )) => IntroductionError::Clock(address),
        Some(_) => IntroductionError::Stranger(address),
        None => IntroductionError::Unreached { address, source },
    }
}

/// Believes whom the CA has signed whose key is known.
#[derive(Debug)]
struct Verifier {
    known: Introduction,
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
        let authority = intermediates.iter().find(|shown| self.known.is_of(shown));
        let authority =
            authority.ok_or(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone())?;
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&self.provider));
        let verifier = verifier.build().map_err(|error| rustls::Error::General(error.to_string()))?;
        verifier.verify_server_cert(end_entity, &[], server_name, ocsp_response, now)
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

    /// A server that shows its certificate and the CA's, once.
    fn serve(ca: &Issued) -> SocketAddr {
        let leaf = Leaf {
            identity: Identity::new("photon", "photon-join", "1").unwrap(),
            dns_names: Vec::new(),
            addresses: vec![[127, 0, 0, 1].into()],
            validity: Validity::days(1).unwrap(),
        };
        let own = pki::issue(ca, &leaf).unwrap();
        let chain = [&own.cert_pem, &ca.cert_pem]
            .map(|pem| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap())
            .to_vec();
        let key = PrivateKeyDer::from_pem_slice(own.key_pem.as_bytes()).unwrap();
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
            // Who does not believe the server leaves.
            while connection.is_handshaking() && connection.complete_io(&mut stream).is_ok() {}
        });
        address
    }

    #[test]
    fn authority_is_known_by_the_hash_of_its_key_and_no_other_is_believed() {
        let ca = pki::create_ca("photon", Validity::days(1).unwrap()).unwrap();
        let known = Introduction(authority_sha256(ca.cert_pem.as_bytes()).unwrap());
        let pem = known.authority_pem(serve(&ca)).unwrap();
        assert_eq!(authority_sha256(pem.as_bytes()), Some(known.0));
        let other = pki::create_ca("photon", Validity::days(1).unwrap()).unwrap();
        let refused = known.authority_pem(serve(&other));
        assert!(matches!(refused, Err(IntroductionError::Stranger(_))), "{refused:?}");
    }

    #[test]
    fn server_that_is_away_is_told_from_one_that_is_not_believed() {
        let nobody = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let refused = Introduction([0; 32]).authority_pem(nobody);
        assert!(matches!(refused, Err(IntroductionError::Unreached { .. })), "{refused:?}");
    }
}
