//! The server's side of `tls.ca`. Each handshake uses the certificates that the file holds at that time.

use std::sync::Arc;

use photon_dial::{Certificate, FollowedFile};
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    server::{
        ClientHello, ResolvesServerCert, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, UnixTime};

use super::{parse_certificates, provider};

pub(super) type CaFile = Arc<FollowedFile<Authorities>>;

/// One version of the CA file.
pub(super) struct Authorities {
    pub(super) pem: Vec<u8>,
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    certificates: Vec<CertificateDer<'static>>,
    /// Leaked once for each version, because rustls borrows the names for the life of [`ClientVerifier`].
    subjects: &'static [DistinguishedName],
}

impl Authorities {
    pub(super) fn parse(pem: &[u8]) -> Result<Self, String> {
        let certificates = parse_certificates(pem)?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots.add(certificate.clone()).map_err(|error| format!("it cannot be used as a CA: {error}"))?;
        }
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider()).build();
        let verifier = verifier.map_err(|error| format!("it cannot be used as a CA: {error}"))?;
        let subjects = verifier.root_hint_subjects().to_vec().leak();
        Ok(Self { pem: pem.to_vec(), verifier, certificates, subjects })
    }
}

/// Resolves to the process's certificate chain with the CA certificates appended.
#[derive(Debug)]
pub(super) struct ChainWithCa(pub(super) Arc<Certificate>, pub(super) CaFile);

impl ResolvesServerCert for ChainWithCa {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let mut certificate = CertifiedKey::clone(&self.0.current());
        certificate.cert.extend(self.1.latest().certificates.iter().cloned());
        Some(Arc::new(certificate))
    }
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) ca: CaFile,
    pub(super) requires_certificate: bool,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.requires_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.ca.current().subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.ca.latest().verifier.verify_client_cert(leaf, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.ca.current().verifier.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.ca.current().verifier.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.ca.current().verifier.supported_verify_schemes()
    }
}
