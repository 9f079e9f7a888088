//! Replacement of the CA's key. During it, the CA file is a bundle of the old and the new certificate.

use rcgen::{DnType, KeyPair, PublicKeyData as _, SubjectPublicKeyInfo};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use x509_parser::parse_x509_certificate;

use super::{
    Certified, Issued, PkiError, Validity, first_ca_name, public_key, self_sign, service_params, sha256_hex,
    sign_certificate, user_params,
};

const PEM_BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const PEM_END: &str = "-----END CERTIFICATE-----";
const KEY_HASH_CHARS: usize = 16;

/// Creates a CA that replaces a cluster's earlier ones. Its name includes a hash of its key, because some TLS
/// libraries try only one of several CAs with the same name.
///
/// # Errors
/// If `cluster` is not a valid identity segment.
pub fn create_next_ca(cluster: &str, validity: Validity) -> Result<Issued, PkiError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    self_sign(&next_ca_name(cluster, &key)?, validity, &key)
}

pub(super) fn next_ca_name(cluster: &str, key: &KeyPair) -> Result<String, PkiError> {
    let hash = sha256_hex(&key.subject_public_key_info());
    Ok(format!("{} {hash:.KEY_HASH_CHARS$}", first_ca_name(cluster)?))
}

/// Returns each certificate of a PEM text, with a final newline.
pub fn split_certificates(bundle: &str) -> Vec<String> {
    let bodies = bundle.split(PEM_BEGIN).skip(1).filter_map(|rest| rest.split_once(PEM_END));
    bodies.map(|(body, _)| format!("{PEM_BEGIN}{body}{PEM_END}\n")).collect()
}

/// Returns the bundle's first certificate of a private key.
pub fn ca_for_key(bundle: &str, key_pem: &str) -> Option<String> {
    let key = public_key(key_pem).ok()?;
    let has_key = |pem: &String| Certified::of_pem(pem).is_ok_and(|ca| ca.public_key == key);
    split_certificates(bundle).into_iter().find(has_key)
}

/// Whether a CA in `ca_cert_pem` has signed the first certificate in `cert_pem`. Dates are ignored.
pub fn is_signed_by(cert_pem: &str, ca_cert_pem: &str) -> bool {
    let Ok(der) = CertificateDer::from_pem_slice(cert_pem.as_bytes()) else { return false };
    let Ok((_, certificate)) = parse_x509_certificate(&der) else { return false };
    CertificateDer::pem_slice_iter(ca_cert_pem.as_bytes()).flatten().any(|ca_der| {
        let Ok((_, ca)) = parse_x509_certificate(&ca_der) else { return false };
        certificate.issuer().as_raw() == ca.subject().as_raw()
            && certificate.verify_signature(Some(ca.public_key())).is_ok()
    })
}

/// Signs a service or user certificate again, with the same key, names and validity period. The caller must
/// trust `cert_pem`, whose signature is not checked.
///
/// # Errors
/// If the CA's PEM is invalid, or `cert_pem` is not a service's or a user's certificate.
pub fn recertify(ca: &Issued, cert_pem: &str) -> Result<String, PkiError> {
    let der = CertificateDer::from_pem_slice(cert_pem.as_bytes()).map_err(|_detail| PkiError::Unreadable)?;
    let (_, old) = parse_x509_certificate(&der).map_err(|_detail| PkiError::Unreadable)?;
    let name = old.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
    let name = name.filter(|_| !old.is_ca()).ok_or(PkiError::Unreadable)?;
    let not_before = old.validity().not_before.to_datetime();
    let not_after = old.validity().not_after.to_datetime();
    let validity = Validity { not_before, not_after };
    let mut params = match Certified::from_der(&der)?.renewal_leaf(validity) {
        Some(leaf) => service_params(&leaf)?,
        None => user_params(name, validity),
    };
    params.distinguished_name.push(DnType::CommonName, name);
    sign_certificate(ca, params, &SubjectPublicKeyInfo::from_der(old.public_key().raw)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Identity,
        pki::{Leaf, create_ca, issue, issue_to_person, renew_ca},
    };

    fn day() -> Validity {
        Validity::days(1).unwrap()
    }

    #[test]
    fn bundle_signs_and_renews_with_the_certificate_of_its_key() {
        let old = create_ca("photon", day()).unwrap();
        let new = create_next_ca("photon", day()).unwrap();
        let cert_pem = format!("{}# comment\n{}", old.cert_pem, new.cert_pem);
        assert_eq!(split_certificates(&cert_pem), [old.cert_pem.clone(), new.cert_pem.clone()]);

        for (own, other) in [(&old, &new), (&new, &old)] {
            let bundle = Issued { cert_pem: cert_pem.clone(), key_pem: own.key_pem.clone() };
            let user = issue_to_person(&bundle, "ada", day()).unwrap();
            assert!(is_signed_by(&user.cert_pem, &own.cert_pem));
            assert!(!is_signed_by(&user.cert_pem, &other.cert_pem));

            let renewed = renew_ca(&bundle, "photon", Validity::days(2).unwrap()).unwrap().unwrap();
            assert!(renewed.contains(&other.cert_pem));
            assert!(!renewed.contains(&own.cert_pem));
            assert!(is_signed_by(&user.cert_pem, &renewed));
        }
    }

    #[test]
    fn same_name_does_not_make_a_ca_the_signer() {
        let ca = create_ca("photon", day()).unwrap();
        let other = create_ca("photon", day()).unwrap();
        let user = issue_to_person(&ca, "ada", day()).unwrap();

        assert!(!is_signed_by(&user.cert_pem, &other.cert_pem));
        issue_to_person(&Issued { key_pem: other.key_pem, ..ca }, "ada", day()).unwrap_err();
    }

    #[test]
    fn each_ca_has_its_own_subject() {
        let subjects = [create_ca, create_next_ca, create_next_ca].map(|create| {
            let pem = create("photon", day()).unwrap().cert_pem;
            let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
            parse_x509_certificate(&der).unwrap().1.subject().to_string()
        });

        assert_eq!(std::collections::BTreeSet::from(subjects).len(), 3);
    }

    #[test]
    fn recertify_changes_only_the_issuer() {
        let old = create_ca("photon", day()).unwrap();
        let new = create_next_ca("photon", day()).unwrap();
        let leaf = Leaf {
            identity: Identity::new("photon", "flaredb", "2").unwrap(),
            dns_names: vec!["db2".to_owned()],
            addresses: vec![[10, 0, 0, 2].into()],
            validity: day(),
        };

        for issued in [issue(&old, &leaf).unwrap(), issue_to_person(&old, "ada", day()).unwrap()] {
            let signed = recertify(&new, &issued.cert_pem).unwrap();
            assert!(is_signed_by(&signed, &new.cert_pem));
            assert_eq!(Certified::of_pem(&signed).unwrap(), Certified::of_pem(&issued.cert_pem).unwrap());
        }
        recertify(&new, &old.cert_pem).unwrap_err();
    }
}
