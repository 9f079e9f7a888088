//! The cloud's certificate authority: creates a CA and issues certificates.
//!
//! A service certificate contains one identity, `spiffe://<cluster>/<service>/<node>`, and the process's DNS
//! names and addresses. It is valid for both server and client authentication. A user certificate contains
//! only a common name, so it cannot be mistaken for a service's. Only [`Validity`] reads the clock, and only
//! [`write_private`] accesses files.

mod certified;
mod names;
mod proof;
mod replacement;

use std::{
    fs::{OpenOptions, Permissions},
    io::{self, Write as _},
    net::IpAddr,
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown},
    path::Path,
    time::Duration,
};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKeyData, SanType, SubjectPublicKeyInfo,
};
use time::OffsetDateTime;

pub use self::{
    certified::{Certified, sha256_hex},
    names::{FLAREDB_NAME, is_reserved_name},
    proof::{is_proof, prove},
    replacement::{ca_for_key, create_next_ca, is_signed_by, recertify, split_certificates},
};
use crate::identity::{Identity, IdentityError};

const DAY: Duration = Duration::from_secs(24 * 3_600);
const LIFETIME_MAX: Duration = DAY.saturating_mul(3_653);
/// Certificates are backdated by this much to tolerate clock skew. A node whose clock is an hour behind, for
/// example because of a wrong time zone, must still accept new peers.
const CLOCK_SKEW: Duration = Duration::from_secs(2 * 3_600);
/// Automatically renewed certificates are always young, so they are backdated by more than any time zone.
const RENEWED_CLOCK_SKEW: Duration = DAY.saturating_mul(2);
const RENEWED_LIFETIME_MAX: Duration = DAY.saturating_mul(365);

/// A certificate's validity period. A manually renewed certificate lasts between 24 hours and 10 years.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    not_before: OffsetDateTime,
    not_after: OffsetDateTime,
}

/// A PEM-encoded certificate and its private key.
#[derive(Clone)]
pub struct Issued {
    /// The certificate.
    pub cert_pem: String,
    /// Its private key.
    pub key_pem: String,
}

/// The contents of a service certificate to issue.
#[derive(Debug, Clone)]
pub struct Leaf {
    /// The SPIFFE identity of the process.
    pub identity: Identity,
    /// The DNS names to include as subject alternative names. [Reserved](is_reserved_name) ones are ignored,
    /// and FlareDB always gets [`FLAREDB_NAME`].
    pub dns_names: Vec<String>,
    /// The IP addresses to include as subject alternative names.
    pub addresses: Vec<IpAddr>,
    /// The validity period.
    pub validity: Validity,
}

/// An error from creating or parsing a certificate or key.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// The lifetime is outside the allowed range.
    #[error("a lifetime of {found_hours} h, expected 24 h to 10 years")]
    Lifetime {
        /// The requested lifetime.
        found_hours: u64,
    },
    /// A name is not valid in an identity.
    #[error("invalid name for a certificate")]
    Identity(#[from] IdentityError),
    /// The input is not a valid certificate.
    #[error("found no certificate, expected PEM with BEGIN CERTIFICATE")]
    Unreadable,
    /// The CA certificate, a key or a DNS name is invalid.
    #[error("cannot create a certificate")]
    Certificate(#[from] rcgen::Error),
}

impl Validity {
    /// Valid for `lifetime` from `now`, and backdated by two hours for clock skew.
    ///
    /// # Errors
    /// [`PkiError::Lifetime`]
    pub fn starting(now: OffsetDateTime, lifetime: Duration) -> Result<Self, PkiError> {
        match (DAY..=LIFETIME_MAX).contains(&lifetime) {
            true => Ok(Self::backdated(now, lifetime)),
            false => Err(PkiError::Lifetime { found_hours: lifetime.as_secs() / 3_600 }),
        }
    }

    /// Valid for `lifetime` from the current time. There is no minimum, so use it for automatically renewed
    /// certificates.
    pub fn lasting(lifetime: Duration) -> Self {
        let now = OffsetDateTime::now_utc();
        match lifetime <= RENEWED_LIFETIME_MAX {
            true => Self { not_before: now - RENEWED_CLOCK_SKEW, not_after: now + lifetime },
            false => Self::backdated(now, lifetime.min(LIFETIME_MAX)),
        }
    }

    fn backdated(now: OffsetDateTime, lifetime: Duration) -> Self {
        Self { not_before: now - CLOCK_SKEW, not_after: now + lifetime }
    }

    /// Valid for `days` from the current time.
    ///
    /// # Errors
    /// [`PkiError::Lifetime`]
    pub fn days(days: u32) -> Result<Self, PkiError> {
        Self::starting(OffsetDateTime::now_utc(), DAY.saturating_mul(days))
    }
}

/// Creates a self-signed CA for a cluster. It is valid from 1970, because clients keep their copy even if the
/// clock was wrong at its creation.
///
/// # Errors
/// If `cluster` is not a valid identity segment.
pub fn create_ca(cluster: &str, validity: Validity) -> Result<Issued, PkiError> {
    self_sign(&first_ca_name(cluster)?, validity, &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)
}

/// Returns `ca.cert_pem` with a new expiry in the certificate of `ca.key_pem`. Its name and key stay, so pins
/// and issued certificates remain valid. The other certificates of a bundle are kept. Returns `None` for a CA
/// that is not from [`create_ca`] or [`create_next_ca`].
///
/// # Errors
/// If the CA's PEM is invalid.
pub fn renew_ca(ca: &Issued, cluster: &str, validity: Validity) -> Result<Option<String>, PkiError> {
    let key = KeyPair::from_pem(&ca.key_pem)?;
    let own = ca_for_key(&ca.cert_pem, &ca.key_pem);
    let own = own.as_ref().unwrap_or(&ca.cert_pem);
    let old = Certified::of_pem(own)?;
    for name in [first_ca_name(cluster)?, replacement::next_ca_name(cluster, &key)?] {
        let renewed = self_sign(&name, validity, &key)?.cert_pem;
        if old.has_subject_and_key_of(&Certified::of_pem(&renewed)?) {
            return Ok(Some(ca.cert_pem.replace(own.trim_end(), renewed.trim_end())));
        }
    }
    Ok(None)
}

fn first_ca_name(cluster: &str) -> Result<String, PkiError> {
    Identity::new(cluster, "ca", "ca")?;
    Ok(format!("PhotonCloud CA {cluster}"))
}

fn self_sign(name: &str, validity: Validity, key: &KeyPair) -> Result<Issued, PkiError> {
    let mut params = base_params(name, validity);
    params.not_before = OffsetDateTime::UNIX_EPOCH;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let certificate = params.self_signed(key)?;
    Ok(Issued { cert_pem: certificate.pem(), key_pem: key.serialize_pem() })
}

/// Generates a key and issues a service certificate for it, signed by a CA from [`create_ca`].
///
/// # Errors
/// If the CA's PEM or a DNS name is invalid.
pub fn issue(ca: &Issued, leaf: &Leaf) -> Result<Issued, PkiError> {
    issue_with_new_key(ca, service_params(leaf)?)
}

/// Issues a PEM-encoded service certificate for an existing public key, in the format that [`public_key`]
/// returns.
///
/// # Errors
/// If the CA's PEM, a DNS name or the key is invalid.
pub fn certify(ca: &Issued, leaf: &Leaf, public_key: &[u8]) -> Result<String, PkiError> {
    sign_certificate(ca, service_params(leaf)?, &SubjectPublicKeyInfo::from_der(public_key)?)
}

/// Generates a PEM-encoded private key.
///
/// # Errors
/// If the system's random number generator fails.
pub fn create_key() -> Result<String, PkiError> {
    Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem())
}

/// Returns the DER-encoded SubjectPublicKeyInfo of a PEM-encoded private key.
///
/// # Errors
/// If `key_pem` is not a valid private key.
pub fn public_key(key_pem: &str) -> Result<Vec<u8>, PkiError> {
    Ok(KeyPair::from_pem(key_pem)?.subject_public_key_info())
}

fn service_params(leaf: &Leaf) -> Result<CertificateParams, PkiError> {
    let Identity { service, node, .. } = &leaf.identity;
    let mut params = base_params(&format!("{service}/{node}"), leaf.validity);
    params.subject_alt_names = subject_alt_names(leaf)?;
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

/// Issues a client certificate for a user, signed by a CA from [`create_ca`]. `name` becomes its common name,
/// which etcd authentication treats as the user name.
///
/// # Errors
/// If the CA's PEM is invalid.
pub fn issue_to_person(ca: &Issued, name: &str, validity: Validity) -> Result<Issued, PkiError> {
    issue_with_new_key(ca, user_params(name, validity))
}

fn user_params(name: &str, validity: Validity) -> CertificateParams {
    let mut params = base_params(name, validity);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params
}

fn issue_with_new_key(ca: &Issued, params: CertificateParams) -> Result<Issued, PkiError> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok(Issued { cert_pem: sign_certificate(ca, params, &key)?, key_pem: key.serialize_pem() })
}

fn sign_certificate(
    ca: &Issued,
    mut params: CertificateParams,
    key: &impl PublicKeyData,
) -> Result<String, PkiError> {
    let ca_key = KeyPair::from_pem(&ca.key_pem)?;
    let ca_pem = ca_for_key(&ca.cert_pem, &ca.key_pem)
        .ok_or_else(|| rcgen::Error::X509("the CA file has no certificate of the CA's key".to_owned()))?;
    let issuer = Issuer::from_ca_cert_pem(&ca_pem, ca_key)?;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    Ok(params.signed_by(key, &issuer)?.pem())
}

fn base_params(common_name: &str, validity: Validity) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    // A host without a clock battery starts in 1970, and TLS libraries reject earlier dates.
    params.not_before = validity.not_before.max(OffsetDateTime::UNIX_EPOCH);
    params.not_after = validity.not_after;
    params
}

fn subject_alt_names(leaf: &Leaf) -> Result<Vec<SanType>, PkiError> {
    let mut names = vec![SanType::URI(leaf.identity.to_string().try_into()?)];
    for name in names::dns_names(&leaf.identity, &leaf.dns_names) {
        names.push(SanType::DnsName(name.try_into()?));
    }
    names.extend(leaf.addresses.iter().copied().map(SanType::IpAddress));
    Ok(names)
}

/// Atomically writes a file with mode 0600. An existing file keeps its owner.
///
/// # Errors
/// If the file cannot be created, written or renamed.
pub fn write_private(path: &Path, contents: &[u8]) -> io::Result<()> {
    let mut partial = path.as_os_str().to_owned();
    partial.push(".partial");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&partial)?;
    // `mode` applies only to a new file, not to a leftover one.
    file.set_permissions(Permissions::from_mode(0o600))?;
    if let Ok(old) = std::fs::metadata(path) {
        // The process that reads the file may run as another user. Only root can change the owner, so ignore
        // a failure.
        let _result = fchown(&file, Some(old.uid()), Some(old.gid()));
    }
    file.write_all(contents)?;
    file.sync_all()?;
    std::fs::rename(&partial, path)
}

impl std::fmt::Debug for Issued {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issued").field("cert_pem", &self.cert_pem).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use rustls_pki_types::{CertificateDer, pem::PemObject as _};

    use super::*;

    #[test]
    fn lifetime_must_be_one_day_to_ten_years() {
        for (days, is_valid) in [(0, false), (1, true), (3_650, true), (3_660, false)] {
            assert_eq!(Validity::days(days).is_ok(), is_valid, "{days}");
        }
    }

    #[test]
    fn validity_tolerates_one_hour_of_clock_skew() {
        let now = OffsetDateTime::now_utc();
        let validity = Validity::starting(now, DAY).unwrap();
        assert!(validity.not_before <= now - Duration::from_secs(3_600));
    }

    #[test]
    fn renewed_ca_keeps_its_key_and_foreign_ca_is_not_renewed() {
        let now_s = u64::try_from(OffsetDateTime::now_utc().unix_timestamp()).unwrap();
        let past = Validity::starting(OffsetDateTime::UNIX_EPOCH, DAY).unwrap();
        let current = Validity::days(1).unwrap();
        let ca = create_ca("photon", past).unwrap();
        let old = Certified::of_pem(&ca.cert_pem).unwrap();

        let new = Certified::of_pem(&renew_ca(&ca, "photon", current).unwrap().unwrap()).unwrap();

        assert!(!old.is_valid_at(now_s));
        assert!(new.is_valid_at(now_s) && new.is_valid_at(0));
        assert_eq!(new.public_key, old.public_key);
        assert_eq!(renew_ca(&ca, "other", current).unwrap(), None);
    }

    #[test]
    fn certifies_existing_public_key() {
        let ca = create_ca("photon", Validity::days(1).unwrap()).unwrap();
        let leaf = Leaf {
            identity: Identity::new("photon", "flashdns", "2").unwrap(),
            dns_names: Vec::new(),
            addresses: vec![IpAddr::from([10, 0, 0, 2])],
            validity: Validity::days(1).unwrap(),
        };
        let key = public_key(&create_key().unwrap()).unwrap();
        let certificate = certify(&ca, &leaf, &key).unwrap();
        let der = CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap();
        assert_eq!(Identity::of_certificate(&der), Ok(leaf.identity.clone()));
        assert_eq!(x509_parser::parse_x509_certificate(&der).unwrap().1.public_key().raw, key);
        assert!(certify(&ca, &leaf, b"no key").is_err());
    }

    #[test]
    fn write_private_replaces_file_with_mode_0600() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.key");
        std::fs::write(&path, "old and longer").unwrap();
        write_private(&path, b"new").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"new");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn write_private_resets_mode_of_leftover_file() {
        let dir = tempfile::tempdir().unwrap();
        let leftover = dir.path().join("ca.key.partial");
        std::fs::write(&leftover, "old").unwrap();
        std::fs::set_permissions(&leftover, Permissions::from_mode(0o644)).unwrap();
        let path = dir.path().join("ca.key");
        write_private(&path, b"new").unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
