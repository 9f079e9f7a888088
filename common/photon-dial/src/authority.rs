//! Verifies servers against a CA file that may be replaced.

use std::{io, path::Path, sync::Arc};

use rustls::{
    ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WantsClientCert, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, ServerName, UnixTime, pem, pem::PemObject as _},
};

use crate::{CredentialsError, FollowedFile, followed::Registry};

/// The cryptography of all TLS connections.
#[expect(deprecated, reason = "it lacks post-quantum key exchange, but the workspace builds only `ring`")]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

static CA_FILES: Registry<Authorities> = Registry::new();

struct Authorities {
    roots: Arc<RootCertStore>,
    verifier: Arc<WebPkiServerVerifier>,
}

#[derive(Debug)]
struct FileVerifier(Arc<FollowedFile<Authorities>>);

/// Makes the clients that are later built with any version of this file trust its current certificates at each
/// handshake. Open connections are unaffected.
///
/// # Errors
/// If the file is unreadable or holds no certificate.
pub fn follow_ca_file(path: &Path) -> io::Result<()> {
    CA_FILES.follow(path, |bytes| {
        let roots = Arc::new(parse_roots(bytes).map_err(|error| error.to_string())?);
        let provider = Arc::new(crypto_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), provider).build();
        Ok(Authorities { roots, verifier: verifier.map_err(|error| error.to_string())? })
    })
}

/// Starts the configuration of a client that trusts `ca_pem`, or the [followed](follow_ca_file) file that it
/// came from.
///
/// # Errors
/// If the PEM data is malformed.
pub fn client_builder(
    ca_pem: &[u8],
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, CredentialsError> {
    let roots = parse_roots(ca_pem)?;
    // Compare CAs instead of texts: the caller may have read a version of the file that was never loaded.
    let is_source = |file: &FollowedFile<Authorities>| {
        let has_held = |root| file.has_held(|version| version.roots.roots.contains(root));
        !roots.is_empty() && roots.roots.iter().all(has_held)
    };
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()?;
    Ok(match CA_FILES.find(is_source) {
        Some(file) => builder.dangerous().with_custom_certificate_verifier(Arc::new(FileVerifier(file))),
        None => builder.with_root_certificates(roots),
    })
}

fn parse_roots(ca_pem: &[u8]) -> Result<RootCertStore, pem::Error> {
    let certificates = CertificateDer::pem_slice_iter(ca_pem).collect::<Result<Vec<_>, _>>()?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    Ok(roots)
}

impl ServerCertVerifier for FileVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.latest().verifier.verify_server_cert(leaf, intermediates, name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.current().verifier.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.current().verifier.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.current().verifier.supported_verify_schemes()
    }
}
