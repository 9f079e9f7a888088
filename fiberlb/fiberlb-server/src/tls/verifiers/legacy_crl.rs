//! Supports legacy CRLs without extensions, which rustls rejects.
//!
//! RFC 5280 §5.2 requires a CRL number extension, and rustls enforces that. OpenSSL and others omit it by
//! default and accept such CRLs. Without extensions a CRL is always complete for its CA, so comparing serial
//! numbers is sufficient.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use photon_runtime::https::crypto_provider;
use rustls::{
    CertRevocationListError, CertificateError, DigitallySignedStruct, DistinguishedName, Error,
    SignatureScheme,
    client::danger::HandshakeSignatureValid,
    pki_types::{CertificateDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use x509_parser::{parse_x509_certificate, parse_x509_crl, revocation_list::CertificateRevocationList};

use super::TrustStore;
use crate::certificates::read_chain;

/// A DER-encoded name or serial number.
type Der = Vec<u8>;

/// The certificates revoked by legacy CRLs.
#[derive(Debug)]
pub(super) struct LegacyCrls {
    /// The configured CA certificates, which are not checked for revocation.
    authorities: Vec<CertificateDer<'static>>,
    /// Revoked serial numbers, by issuer name.
    revoked_serials: BTreeMap<Der, BTreeSet<Der>>,
    /// The issuers whose CRLs rustls checks.
    rustls_issuers: BTreeSet<Der>,
}

impl LegacyCrls {
    /// Returns `None` if there are no legacy CRLs. Fails if one is malformed or not signed by a configured
    /// CA.
    pub(super) fn new(trust_store: &TrustStore) -> Result<Option<Self>, CertRevocationListError> {
        let Some(crl) = &trust_store.crl else { return Ok(None) };
        let lists = crl.crls_without_extensions();
        if lists.is_empty() {
            return Ok(None);
        }
        let authorities = trust_store.ca.as_ref().map(|ca| read_chain(&ca.chain)).unwrap_or_default();
        let mut crls =
            Self { authorities, revoked_serials: BTreeMap::new(), rustls_issuers: BTreeSet::new() };
        for list in &lists {
            let (_, list) = parse_x509_crl(list).map_err(|_malformed| CertRevocationListError::ParseError)?;
            if !crls.authorities.iter().any(|authority| has_signed(authority, &list)) {
                return Err(CertRevocationListError::BadSignature);
            }
            let serials = list.iter_revoked_certificates().map(|entry| entry.raw_serial().to_vec());
            crls.revoked_serials.entry(list.issuer().as_raw().to_vec()).or_default().extend(serials);
        }
        for list in &crl.crls_with_extensions() {
            let (_, list) = parse_x509_crl(list).map_err(|_malformed| CertRevocationListError::ParseError)?;
            crls.rustls_issuers.insert(list.issuer().as_raw().to_vec());
        }
        Ok(Some(crls))
    }

    /// Rejects a revoked certificate and, like rustls, one whose issuer has no CRL.
    pub(super) fn check(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        let is_authority = |certificate: &CertificateDer<'_>| {
            self.authorities.iter().any(|authority| authority[..] == certificate[..])
        };
        for certificate in [end_entity].into_iter().chain(intermediates) {
            if is_authority(certificate) {
                continue;
            }
            let parsed = parse_x509_certificate(certificate);
            let (_, certificate) =
                parsed.map_err(|_malformed| Error::InvalidCertificate(CertificateError::BadEncoding))?;
            let issuer = certificate.issuer().as_raw();
            match self.revoked_serials.get(issuer) {
                Some(serials) if serials.contains(certificate.raw_serial()) => {
                    return Err(Error::InvalidCertificate(CertificateError::Revoked));
                }
                None if !self.rustls_issuers.contains(issuer) => {
                    return Err(Error::InvalidCertificate(CertificateError::UnknownRevocationStatus));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn has_signed(authority: &CertificateDer<'_>, list: &CertificateRevocationList<'_>) -> bool {
    let Ok((_, authority)) = parse_x509_certificate(authority) else { return false };
    let may_sign = authority.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.crl_sign()));
    let key = &authority.public_key().subject_public_key.data;
    let signed_data = list.tbs_cert_list.as_ref();
    let signature = &list.signature_value.data;
    // The CRL's declared algorithm is ignored: a signature that verifies under any algorithm was made with
    // this key.
    let mut algorithms = crypto_provider().signature_verification_algorithms.all.iter();
    may_sign
        && authority.subject().as_raw() == list.issuer().as_raw()
        && algorithms.any(|algorithm| algorithm.verify_signature(key, signed_data, signature).is_ok())
}

/// A client certificate verifier that also checks legacy CRLs.
#[derive(Debug)]
pub(super) struct LegacyCrlVerifier {
    pub(super) inner: Arc<dyn ClientCertVerifier>,
    pub(super) legacy_crls: LegacyCrls,
}

impl ClientCertVerifier for LegacyCrlVerifier {
    fn offer_client_auth(&self) -> bool {
        self.inner.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.legacy_crls.check(end_entity, intermediates)?;
        self.inner.verify_client_cert(end_entity, intermediates, now)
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

#[cfg(test)]
mod tests {
    use rustls::pki_types::pem::PemObject as _;

    use super::*;
    use crate::{
        certificates::examples::{self, ca, crl},
        metadata::tls::Authentication,
        tls::verifiers::client_verifier,
    };

    /// A CRL that revokes `revoked.pem`. All fixtures were generated with Python's `cryptography`.
    const LEGACY_CRL: &str = include_str!("legacy_crl/list.pem");
    const ROOT: &str = include_str!("legacy_crl/root.pem");

    fn trusted(chain: &str, crl: &str) -> TrustStore {
        let record =
            |chain: &str, crl: &str| Some(Arc::new(examples::trust_record(chain.to_owned(), crl.to_owned())));
        TrustStore { ca: record(chain, ""), crl: record("", crl), ..TrustStore::default() }
    }

    fn verify_client(trust_store: &TrustStore, pem: &str) -> Result<(), Error> {
        let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let verifier = client_verifier(Authentication::Mandatory, trust_store).unwrap();
        verifier.verify_client_cert(&certificate, &[], UnixTime::now()).map(drop)
    }

    #[test]
    fn crl_without_extensions_is_enforced() {
        let revoked = include_str!("legacy_crl/revoked.pem");
        let valid = include_str!("legacy_crl/known.pem");
        let legacy_only = trusted(ROOT, LEGACY_CRL);
        assert_eq!(verify_client(&legacy_only, valid), Ok(()));
        assert_eq!(verify_client(&legacy_only, revoked), Err(CertificateError::Revoked.into()));
        // Combine it with another CA's CRL, which rustls checks.
        let other = ca("Other", None);
        let roots = ROOT.to_owned() + &other.pem();
        let crls = LEGACY_CRL.to_owned() + &crl(&other, &[7]);
        let both = trusted(&roots, &crls);
        assert_eq!(verify_client(&both, valid), Ok(()));
        assert_eq!(verify_client(&both, revoked), Err(CertificateError::Revoked.into()));
        let (client, _) = examples::signed(&other, "eve", 7);
        assert!(verify_client(&both, &client).is_err());
        let (client, _) = examples::signed(&other, "ada", 8);
        assert_eq!(verify_client(&both, &client), Ok(()));
    }

    #[test]
    fn crl_signed_by_unknown_ca_is_rejected() {
        let other = include_str!("legacy_crl/other-root.pem");
        assert_eq!(
            LegacyCrls::new(&trusted(other, LEGACY_CRL)).unwrap_err(),
            CertRevocationListError::BadSignature
        );
        assert!(client_verifier(Authentication::Mandatory, &trusted(other, LEGACY_CRL)).is_err());
    }
}
