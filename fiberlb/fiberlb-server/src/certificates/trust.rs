//! Trust anchors: CA certificates and revocation lists.

use std::fmt::Display;

use fiberlb_proto::v1::CertificateSpec;
use memchr::memmem;
use photon_runtime::https::crypto_provider;
use rustls::{
    RootCertStore,
    client::WebPkiServerVerifier,
    pki_types::{CertificateRevocationListDer, Der, TrustAnchor, pem::PemObject as _},
};
use x509_parser::parse_x509_crl;

use super::{
    file::FileContents,
    pair::{pem, read_chain},
};
use crate::{metadata::records::CertificateRecord, spec::InvalidField};

const CA: &str = "ca";
const CRL: &str = "crl";
/// The PEM header of a CRL. Searching for it avoids needlessly decoding files that contain private keys.
const CRL_HEADER: &[u8] = b"-----BEGIN X509 CRL-----";
/// The size limit, needed because every node holds all records.
const BYTES_MAX: usize = 256 << 10;

/// Returns `record` updated with the CA certificates or CRLs in `spec`, or `None` if `spec` has neither.
///
/// Fails if `spec` has more than one kind of file, if `record` holds a different kind, or if the file is
/// unusable for verification.
pub(crate) fn updated_trust_record(
    spec: &CertificateSpec,
    record: &CertificateRecord,
) -> Result<Option<CertificateRecord>, InvalidField> {
    let files = [&spec.ca, &spec.crl, &spec.certificate, &spec.private_key];
    let [ca, crl, certificate, private_key] =
        files.map(|file| file.as_deref().filter(|file| !file.is_empty()));
    let (field, file) = match (ca, crl) {
        (None, None) => return Ok(None),
        (Some(file), _) => (CA, file),
        (None, Some(file)) => (CRL, file),
    };
    let reject = |accepted: &str| Err(InvalidField::new(field, "a file", accepted));
    if certificate.or(private_key).is_some() || (ca.is_some() && crl.is_some()) {
        return reject("only one kind of file");
    }
    if !record.sealed_key.is_empty() {
        return reject("no value, as this is a certificate with its private key");
    }
    if field == CA {
        if !record.crl.is_empty() {
            return reject("no value, as this is a list of revoked certificates");
        }
        return Ok(Some(CertificateRecord { chain: parse_ca_certificates(file)?, ..record.clone() }));
    }
    if !record.chain.is_empty() {
        return reject("no value, as this is a CA");
    }
    let crl = parse_crls(CRL, file)?;
    let crl = crl.ok_or_else(|| InvalidField::new(CRL, "something else", "CRLs in PEM or DER"))?;
    Ok(Some(CertificateRecord { crl, ..record.clone() }))
}

/// Validates the CA certificates in `file` and returns them as PEM.
fn parse_ca_certificates(file: &[u8]) -> Result<String, InvalidField> {
    let mut contents = FileContents::default();
    contents.add(CA, file)?;
    let mut roots = RootCertStore::empty();
    for certificate in &contents.certificates {
        roots.add(certificate.clone()).map_err(|error| {
            InvalidField::new(CA, format!("a certificate ({error})"), "CA certificates in PEM")
        })?;
    }
    match roots.is_empty() {
        true => Err(InvalidField::new(CA, "a file without a certificate", "CA certificates in PEM")),
        false => Ok(pem("CERTIFICATE", &contents.certificates)),
    }
}

/// Validates the CRLs in `file` and returns them as PEM, or `None` if the file contains no CRL.
pub(super) fn parse_crls(field: &str, file: &[u8]) -> Result<Option<String>, InvalidField> {
    let reject =
        |reason: &dyn Display| InvalidField::new(field, format!("a CRL ({reason})"), "complete CRLs");
    let crls = match memmem::find(file, CRL_HEADER) {
        // Fail on a malformed CRL: skipping it would accept the certificates that it revokes.
        Some(_) => {
            let crls: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(file).collect();
            crls.map_err(|error| reject(&error))?
        }
        None if parse_x509_crl(file).is_ok_and(|(rest, _)| rest.is_empty()) => vec![file.to_vec().into()],
        None => return Ok(None),
    };
    if file.len() > BYTES_MAX {
        let found = format!("a file of {} bytes", file.len());
        return Err(InvalidField::new(field, found, format!("at most {BYTES_MAX} bytes")));
    }
    let text = pem("X509 CRL", &crls);
    // rustls parses CRLs only when building a verifier, which needs at least one trust anchor.
    let dummy_anchor = TrustAnchor {
        subject: Der::from_slice(&[]),
        subject_public_key_info: Der::from_slice(&[]),
        name_constraints: None,
    };
    let roots = RootCertStore { roots: vec![dummy_anchor] };
    let builder = WebPkiServerVerifier::builder_with_provider(roots.into(), crypto_provider().into());
    match builder.with_crls(crls.into_iter().filter(|crl| !lacks_extensions(crl))).build() {
        Ok(_verifier) => Ok(Some(text)),
        Err(error) => Err(reject(&error)),
    }
}

/// True if a CRL has no extensions. rustls cannot parse such CRLs, so `tls::verifiers` handles them.
fn lacks_extensions(crl: &CertificateRevocationListDer<'_>) -> bool {
    parse_x509_crl(crl).is_ok_and(|(rest, crl)| rest.is_empty() && crl.extensions().is_empty())
}

impl CertificateRecord {
    /// Returns the CA certificates used to verify peers.
    pub(crate) fn roots(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(read_chain(&self.chain));
        roots
    }

    /// Returns the CRLs that rustls can parse.
    pub(crate) fn crls_with_extensions(&self) -> Vec<CertificateRevocationListDer<'static>> {
        self.crls().filter(|crl| !lacks_extensions(crl)).collect()
    }

    /// Returns the CRLs that rustls cannot parse.
    pub(crate) fn crls_without_extensions(&self) -> Vec<CertificateRevocationListDer<'static>> {
        self.crls().filter(lacks_extensions).collect()
    }

    fn crls(&self) -> impl Iterator<Item = CertificateRevocationListDer<'static>> {
        // The CRLs were validated before they were stored.
        CertificateRevocationListDer::pem_slice_iter(self.crl.as_bytes()).filter_map(Result::ok)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        certificates::examples::{ca, crl, self_signed},
        spec,
    };

    fn error_message(spec: &CertificateSpec, record: &CertificateRecord) -> String {
        updated_trust_record(spec, record).unwrap_err().to_string()
    }

    #[test]
    fn record_cannot_change_between_ca_and_crl() {
        let root = ca("Root", None);
        let ca_spec = CertificateSpec { ca: Some(root.pem().into_bytes()), ..CertificateSpec::default() };
        let crl_spec =
            CertificateSpec { crl: Some(crl(&root, &[7]).into_bytes()), ..CertificateSpec::default() };
        let empty = spec::certificate(&CertificateSpec::default(), None).unwrap();
        assert_eq!(updated_trust_record(&CertificateSpec::default(), &empty).unwrap(), None);
        let ca = updated_trust_record(&ca_spec, &empty).unwrap().unwrap();
        let crl_record = updated_trust_record(&crl_spec, &empty).unwrap().unwrap();
        assert_eq!(ca.roots().len(), 1);
        assert_eq!(crl_record.crls_with_extensions().len(), 1);
        assert_eq!(updated_trust_record(&ca_spec, &ca).unwrap(), Some(ca.clone()));
        assert!(error_message(&crl_spec, &ca).contains("this is a CA"));
        assert!(error_message(&ca_spec, &crl_record).contains("this is a list"));
        let both = CertificateSpec { crl: crl_spec.crl, ..ca_spec };
        assert!(error_message(&both, &empty).starts_with("ca: "));

        let (certificate, _) = self_signed(&["a.example"]);
        let not_a_crl = CertificateSpec { crl: Some(certificate.into_bytes()), ..CertificateSpec::default() };
        assert!(error_message(&not_a_crl, &empty).starts_with("crl: something else"));
        let der = crl_record.crls_with_extensions().remove(0).to_vec();
        assert_eq!(parse_crls(CRL, &der).unwrap(), Some(crl_record.crl));
        let without_extensions = include_str!("../tls/verifiers/legacy_crl/list.pem");
        assert!(
            parse_crls(CRL, without_extensions.as_bytes()).unwrap().is_some(),
            "a CRL without extensions is accepted"
        );
    }
}
