//! Generates certificates for tests.

use std::collections::BTreeMap;

use photon_runtime::add_sealing_key;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa,
    KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber, date_time_ymd,
};
use uuid::Uuid;

use super::{Files, Pair, Vault};
use crate::metadata::records::{CertificateRecord, Stamp};

/// A CA, and its certificate in PEM.
pub(crate) type Ca = CertifiedIssuer<'static, KeyPair>;

/// Returns a vault with a new sealing key.
pub(crate) fn vault() -> Vault {
    Vault(Some(add_sealing_key("", "tests").unwrap().parse().unwrap()))
}

/// Returns a self-signed certificate for `names` and its key, in PEM.
pub(crate) fn self_signed(names: &[&str]) -> (String, String) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = params(names).self_signed(&key).unwrap();
    (certificate.pem(), key.serialize_pem())
}

/// Returns the stored record of a self-signed certificate for `host`.
pub(crate) fn record(vault: &Vault, id: Uuid, host: &str) -> CertificateRecord {
    let (certificate, key) = self_signed(&[host]);
    let files = Files { certificate: Some(certificate.as_bytes()), private_key: Some(key.as_bytes()) };
    let pair = Pair::new(files, None, 1_800_000_000).unwrap();
    CertificateRecord {
        name: host.to_owned(),
        description: String::new(),
        chain: pair.pem(),
        sealed_key: vault.seal(id, &pair.key).unwrap(),
        stamp: Stamp::default(),
        parts: BTreeMap::new(),
        crl: String::new(),
        acme: None,
    }
}

/// Returns certificate parameters for `names`, valid from 2020 to 2120.
pub(crate) fn params(names: &[&str]) -> CertificateParams {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2120, 1, 1);
    params
}

/// Creates a CA: an intermediate if `issuer` is given, otherwise a root.
pub(crate) fn ca(name: &str, issuer: Option<&Ca>) -> Ca {
    let mut params = params(&[]);
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    match issuer {
        Some(issuer) => CertifiedIssuer::signed_by(params, key, issuer).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

/// Returns a certificate for `name` signed by `issuer`, and its key, in PEM.
pub(crate) fn signed(issuer: &Ca, name: &str, serial: u64) -> (String, String) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = params(&[name]);
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(serial.into());
    params.use_authority_key_identifier_extension = true;
    (params.signed_by(&key, issuer).unwrap().pem(), key.serialize_pem())
}

/// Returns a record with only the CA certificates and CRLs used to verify peers.
pub(crate) fn trust_record(chain: String, crl: String) -> CertificateRecord {
    CertificateRecord {
        name: String::new(),
        description: String::new(),
        chain,
        sealed_key: String::new(),
        stamp: Stamp::default(),
        parts: BTreeMap::new(),
        crl,
        acme: None,
    }
}

/// Returns a PEM CRL that revokes the given serial numbers.
pub(crate) fn crl(issuer: &Ca, revoked: &[u64]) -> String {
    let revoked = revoked.iter().map(|&serial| RevokedCertParams {
        serial_number: SerialNumber::from(serial),
        revocation_time: date_time_ymd(2020, 1, 2),
        reason_code: None,
        invalidity_date: None,
    });
    let params = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 2),
        next_update: date_time_ymd(2120, 1, 1),
        crl_number: SerialNumber::from(1),
        issuing_distribution_point: None,
        revoked_certs: revoked.collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params.signed_by(issuer).unwrap().pem().unwrap()
}
