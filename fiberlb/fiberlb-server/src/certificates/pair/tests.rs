//! Tests of assembling a pair from typical uploaded files.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use rcgen::KeyPair;

use super::*;
use crate::certificates::examples::{self, Ca, ca, self_signed};

const NOW: i64 = 1_800_000_000;
/// Generated with `openssl req -x509 -newkey rsa:2048 -nodes -days 36500 -subj /CN=old.example`, and `openssl
/// rsa -traditional`.
const RSA: &str = include_str!("rsa.pem");
/// Generated with `openssl ecparam -name prime256v1 -genkey`. The certificate for `curve.example` was
/// generated as for `RSA`.
const SEC1: &str = include_str!("sec1.pem");

fn read(certificate: &str, private_key: &str) -> Result<Pair, InvalidField> {
    let private_key = Some(private_key.as_bytes()).filter(|file| !file.is_empty());
    Pair::new(Files { certificate: Some(certificate.as_bytes()), private_key }, None, NOW)
}

fn error_message(certificate: &str, private_key: &str) -> String {
    read(certificate, private_key).unwrap_err().to_string()
}

/// A certificate for `www.example`, and its key.
fn signed_by(issuer: &Ca) -> (String, String) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = examples::params(&["www.example"]);
    params.use_authority_key_identifier_extension = true;
    (params.signed_by(&key, issuer).unwrap().pem(), key.serialize_pem())
}

#[test]
fn common_key_formats_are_read_from_combined_file() {
    for (file, name) in [(RSA, "old.example"), (SEC1, "curve.example")] {
        let pair = read(file, "").unwrap();
        assert_eq!(CertificateInfo::from_pem(&pair.pem()).dns_names, [name]);
    }
    let (certificate, key) = self_signed(&["A.example", "*.a.example"]);
    let info = CertificateInfo::from_pem(&read(&certificate, &key).unwrap().pem());
    assert_eq!(info.dns_names, ["a.example", "*.a.example"]);
    assert_eq!(info.not_before_unix_s, 1_577_836_800);
    assert_eq!(info.fingerprint.len(), 64);
}

#[test]
fn chain_is_ordered_and_unrelated_certificates_dropped() {
    let root = ca("Root", None);
    let outer = ca("Outer", Some(&root));
    let inner = ca("Inner", Some(&outer));
    let (certificate, key) = signed_by(&inner);
    let (unrelated, _) = self_signed(&["other.example"]);
    let files = [certificate.clone(), inner.pem(), outer.pem(), root.pem(), unrelated, key];
    let expected = [certificate, inner.pem(), outer.pem()].map(|pem| read_chain(&pem).remove(0));
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut files = files.to_vec();
        for last in (1..files.len()).rev() {
            files.swap(last, random.random_range(0..=last));
        }
        let pair = read(&files.concat(), "").unwrap();
        assert_eq!(pair.chain, expected, "seed {seed}");
        assert_eq!(read_chain(&pair.pem()), expected);
    }
}

#[test]
fn errors_name_field_and_cause() {
    let (certificate, key) = self_signed(&["a.example"]);
    let (_, other_key) = self_signed(&["b.example"]);
    assert!(error_message(&certificate, &other_key).starts_with("private_key: a key that does not match"));
    assert!(error_message(&certificate, "").starts_with("private_key: nothing"));
    assert!(error_message(&key, &key).starts_with("certificate: a file without a certificate"));
    let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----";
    let message = error_message(&certificate, encrypted);
    assert!(message.starts_with("private_key: a key with a passphrase") && message.contains("openssl pkey"));

    let mut params = examples::params(&["a.example"]);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    params.not_after = rcgen::date_time_ymd(2021, 2, 3);
    let expired = params.self_signed(&key).unwrap().pem();
    assert!(error_message(&expired, &key.serialize_pem()).contains("expired on 2021-02-03"));
}

#[test]
fn renewed_certificate_may_have_the_same_key() {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let [original, renewed] =
        ["a.example", "b.example"].map(|name| examples::params(&[name]).self_signed(&key).unwrap().pem());
    let stored = read(&original, &key.serialize_pem()).unwrap();
    let files = Files { certificate: Some(renewed.as_bytes()), private_key: None };
    let pair = Pair::new(files, Some(stored.clone()), NOW).unwrap();
    assert_eq!(CertificateInfo::from_pem(&pair.pem()).dns_names, ["b.example"]);
    let (other, _) = self_signed(&["c.example"]);
    let files = Files { certificate: Some(other.as_bytes()), private_key: None };
    assert!(Pair::new(files, Some(stored), NOW).unwrap_err().to_string().contains("does not match"));
}
