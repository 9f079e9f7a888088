//! Trust anchors: CA certificates and revocation lists.

use std::fmt::Display;

use fiberlb_proto::v1::CertificateSpec;
use memchr::memmem;
use rustls::{
    RootCertStore,
    client::WebPkiServerVerifier,
    crypto::ring::default_provider,
    pki_types::{CertificateRevocationListDer, Der, TrustAnchor, pem::PemObject as _},
};
use x509_parser::parse_x509_crl;

use super::{
    file::Found,
    pair::{pem, read_chain},
};
use crate::{metadata::records::CertificateRecord, spec::Invalid};

const CA: &str = "ca";
const CRL: &str = "crl";
/// How a list begins. Files with private keys are not decoded only to look for one.
const BEGIN: &[u8] = b"-----BEGIN X509 CRL-----";
/// Every machine has all that is stored.
const BYTES_MAX: usize = 256 << 10;

/// The record with what others are verified by, if a specification has something of that kind.
///
/// # Errors
/// It has something else as well, or the record is for something else, or nobody could be verified by it.
pub(crate) fn trusted(
    spec: &CertificateSpec,
    record: &CertificateRecord,
) -> Result<Option<CertificateRecord>, Invalid> {
    let files = [&spec.ca, &spec.crl, &spec.certificate, &spec.private_key];
    let [ca, crl, certificate, private_key] =
        files.map(|file| file.as_deref().filter(|file| !file.is_empty()));
    let (field, file) = match (ca, crl) {
        (None, None) => return Ok(None),
        (Some(file), _) => (CA, file),
        (None, Some(file)) => (CRL, file),
    };
    let refuse = |accepted: &str| Err(Invalid::new(field, "a file", accepted));
    if certificate.or(private_key).is_some() || (ca.is_some() && crl.is_some()) {
        return refuse("only one kind of file");
    }
    if !record.sealed_key.is_empty() {
        return refuse("nothing, as this is a certificate with its private key");
    }
    if field == CA {
        if !record.crl.is_empty() {
            return refuse("nothing, as this is a list of revoked certificates");
        }
        return Ok(Some(CertificateRecord { chain: authorities(file)?, ..record.clone() }));
    }
    if !record.chain.is_empty() {
        return refuse("nothing, as this is a CA");
    }
    let crl = revoked(CRL, file)?;
    let crl = crl.ok_or_else(|| Invalid::new(CRL, "something else", "CRLs in PEM or DER"))?;
    Ok(Some(CertificateRecord { crl, ..record.clone() }))
}

/// Certificates of CAs, as text.
fn authorities(file: &[u8]) -> Result<String, Invalid> {
    let mut found = Found::default();
    found.add(CA, file)?;
    let mut roots = RootCertStore::empty();
    for certificate in &found.certificates {
        roots.add(certificate.clone()).map_err(|error| {
            Invalid::new(CA, format!("a certificate ({error})"), "CA certificates in PEM")
        })?;
    }
    match roots.is_empty() {
        true => Err(Invalid::new(CA, "a file without a certificate", "CA certificates in PEM")),
        false => Ok(pem("CERTIFICATE", &found.certificates)),
    }
}

/// Lists of revoked certificates, as text; `None` if a file has none.
pub(super) fn revoked(field: &str, file: &[u8]) -> Result<Option<String>, Invalid> {
    let refuse = |why: &dyn Display| Invalid::new(field, format!("a CRL ({why})"), "complete CRLs");
    let lists = match memmem::find(file, BEGIN) {
        // One that was passed over would let in whom it is about.
        Some(_) => {
            let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(file).collect();
            lists.map_err(|error| refuse(&error))?
        }
        None if parse_x509_crl(file).is_ok_and(|(rest, _)| rest.is_empty()) => vec![file.to_vec().into()],
        None => return Ok(None),
    };
    if file.len() > BYTES_MAX {
        let found = format!("a file of {} bytes", file.len());
        return Err(Invalid::new(field, found, format!("at most {BYTES_MAX} bytes")));
    }
    let text = pem("X509 CRL", &lists);
    // It only looks at lists beside a CA, whichever that is.
    let nobody = TrustAnchor {
        subject: Der::from_slice(&[]),
        subject_public_key_info: Der::from_slice(&[]),
        name_constraints: None,
    };
    let roots = RootCertStore { roots: vec![nobody] };
    let read = WebPkiServerVerifier::builder_with_provider(roots.into(), default_provider().into());
    match read.with_crls(lists.into_iter().filter(|list| !is_plain(list))).build() {
        Ok(_verifier) => Ok(Some(text)),
        Err(error) => Err(refuse(&error)),
    }
}

/// Whether a list has no extensions. Then it is read in `tls::verifiers`, as the TLS library does not.
fn is_plain(list: &CertificateRevocationListDer<'_>) -> bool {
    parse_x509_crl(list).is_ok_and(|(rest, list)| rest.is_empty() && list.extensions().is_empty())
}

impl CertificateRecord {
    /// CAs by which others are verified.
    pub(crate) fn roots(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(read_chain(&self.chain));
        roots
    }

    /// Lists of revoked certificates, but for those without extensions.
    pub(crate) fn revoked(&self) -> Vec<CertificateRevocationListDer<'static>> {
        self.lists().filter(|list| !is_plain(list)).collect()
    }

    /// Those without extensions.
    pub(crate) fn plainly_revoked(&self) -> Vec<CertificateRevocationListDer<'static>> {
        self.lists().filter(is_plain).collect()
    }

    fn lists(&self) -> impl Iterator<Item = CertificateRevocationListDer<'static>> {
        // They were read before they were written.
        CertificateRevocationListDer::pem_slice_iter(self.crl.as_bytes()).filter_map(Result::ok)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        certificates::examples::{ca, crl, web},
        spec,
    };

    fn refusal(spec: &CertificateSpec, record: &CertificateRecord) -> String {
        trusted(spec, record).unwrap_err().to_string()
    }

    #[test]
    fn record_stays_what_it_is_for() {
        let root = ca("Root", None);
        let of_ca = CertificateSpec { ca: Some(root.pem().into_bytes()), ..CertificateSpec::default() };
        let of_list =
            CertificateSpec { crl: Some(crl(&root, &[7]).into_bytes()), ..CertificateSpec::default() };
        let empty = spec::certificate(&CertificateSpec::default(), None).unwrap();
        assert_eq!(trusted(&CertificateSpec::default(), &empty).unwrap(), None);
        let (ca, list) =
            (trusted(&of_ca, &empty).unwrap().unwrap(), trusted(&of_list, &empty).unwrap().unwrap());
        assert_eq!((ca.roots().len(), list.revoked().len()), (1, 1));
        assert_eq!(trusted(&of_ca, &ca).unwrap(), Some(ca.clone()));
        assert!(refusal(&of_list, &ca).contains("this is a CA"));
        assert!(refusal(&of_ca, &list).contains("this is a list"));
        let both = CertificateSpec { crl: of_list.crl, ..of_ca };
        assert!(refusal(&both, &empty).starts_with("ca: "));

        let (certificate, _) = web(&["a.example"]);
        let wrong = CertificateSpec { crl: Some(certificate.into_bytes()), ..CertificateSpec::default() };
        assert!(refusal(&wrong, &empty).starts_with("crl: something else"));
        let der = list.revoked().remove(0).to_vec();
        assert_eq!(revoked(CRL, &der).unwrap(), Some(list.crl));
        let plain = include_str!("../tls/verifiers/plain/list.pem");
        assert!(revoked(CRL, plain.as_bytes()).unwrap().is_some(), "it has no extensions");
    }
}
