//! Verifies client and member certificates against the configured CAs and CRLs.

mod legacy_crl;

use std::sync::{Arc, LazyLock};

use photon_runtime::https;
use photon_runtime::https::crypto_provider;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        VerifierBuilderError, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{ParsedCertificate, WebPkiClientVerifier, danger::ClientCertVerifier},
};

use self::legacy_crl::{LegacyCrlVerifier, LegacyCrls};
use super::TrustStore;
use crate::{
    certificates::read_chain,
    metadata::tls::{Authentication, Verification},
};

/// The node's system root certificates, loaded once on first use.
static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| Arc::new(https::system_roots()));

/// Builds the verifier for a listener's client certificates.
pub(super) fn client_verifier(
    authentication: Authentication,
    trust_store: &TrustStore,
) -> Result<Arc<dyn ClientCertVerifier>, VerifierBuilderError> {
    if authentication == Authentication::None {
        return Ok(WebPkiClientVerifier::no_client_auth());
    }
    let roots = trust_store.ca.as_ref().map_or_else(RootCertStore::empty, |ca| ca.roots());
    let crls = trust_store.crl.iter().flat_map(|crl| crl.crls_with_extensions());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), crypto_provider().into());
    let verifier = verifier.with_crls(crls);
    let legacy_crls = LegacyCrls::new(trust_store)?;
    let verifier = if legacy_crls.is_some() { verifier.allow_unknown_revocation_status() } else { verifier };
    let inner = match authentication {
        Authentication::Optional => verifier.allow_unauthenticated().build()?,
        Authentication::None | Authentication::Mandatory => verifier.build()?,
    };
    match legacy_crls {
        Some(legacy_crls) => Ok(Arc::new(LegacyCrlVerifier { inner, legacy_crls })),
        None => Ok(inner),
    }
}

/// Builds the verifier for the server certificates of a pool's members.
pub(super) fn member_verifier(
    verification: Verification,
    trust_store: &TrustStore,
) -> Result<Arc<dyn ServerCertVerifier>, VerifierBuilderError> {
    if verification == Verification::None {
        return Ok(Arc::new(NoVerifier));
    }
    let roots = trust_store.ca.as_ref().map_or_else(|| Arc::clone(&SYSTEM_ROOTS), |ca| ca.roots().into());
    let crls = trust_store.crl.iter().flat_map(|crl| crl.crls_with_extensions());
    let verifier = WebPkiServerVerifier::builder_with_provider(roots, crypto_provider().into());
    let verifier = verifier.with_crls(crls);
    let legacy_crls = LegacyCrls::new(trust_store)?;
    let verifier = if legacy_crls.is_some() { verifier.allow_unknown_revocation_status() } else { verifier };
    Ok(Arc::new(MemberVerifier {
        inner: verifier.build()?,
        legacy_crls,
        ca_certificates: trust_store.ca.as_ref().map(|ca| read_chain(&ca.chain)).unwrap_or_default(),
        skips_name_check: verification == Verification::Ca,
    }))
}

/// Verifies a member's certificate against the pool's CAs.
#[derive(Debug)]
struct MemberVerifier {
    inner: Arc<WebPkiServerVerifier>,
    legacy_crls: Option<LegacyCrls>,
    /// The configured CA certificates. For a self-signed member, this includes its own certificate.
    ca_certificates: Vec<CertificateDer<'static>>,
    skips_name_check: bool,
}

impl MemberVerifier {
    fn is_configured_ca(&self, certificate: &CertificateDer<'_>) -> bool {
        self.ca_certificates.iter().any(|ca| ca[..] == certificate[..])
    }
}

impl ServerCertVerifier for MemberVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(legacy_crls) = &self.legacy_crls {
            legacy_crls.check(end_entity, intermediates)?;
        }
        let inner = &self.inner;
        let result =
            match inner.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
                // OpenSSL marks self-signed certificates as CAs, which webpki rejects for a server. It has
                // already checked the validity period at that point.
                Err(Error::InvalidCertificate(CertificateError::Other(_)))
                    if self.is_configured_ca(end_entity) =>
                {
                    verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)
                        .map(|()| ServerCertVerified::assertion())
                }
                result => result,
            };
        match result {
            // The name is checked last, so this error implies that the chain is valid.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if self.skips_name_check => Ok(ServerCertVerified::assertion()),
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// Accepts any server certificate.
#[derive(Debug)]
pub(crate) struct NoVerifier;

impl ServerCertVerifier for NoVerifier {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}
