//! What people have in their files, and what becomes of it.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use rcgen::KeyPair;

use super::*;
use crate::certificates::examples::{self, Ca, ca, web};

const NOW: i64 = 1_800_000_000;
/// Made by `openssl req -x509 -newkey rsa:2048 -nodes -days 36500 -subj /CN=old.example`, and `openssl rsa -traditional`.
const RSA: &str = include_str!("rsa.pem");
/// Made by `openssl ecparam -name prime256v1 -genkey`, with a certificate for `curve.example` made as above.
const SEC1: &str = include_str!("sec1.pem");

fn read(certificate: &str, private_key: &str) -> Result<Pair, Invalid> {
    let private_key = Some(private_key.as_bytes()).filter(|file| !file.is_empty());
    Pair::new(Files { certificate: Some(certificate.as_bytes()), private_key }, None, NOW)
}

fn refusal(certificate: &str, private_key: &str) -> String {
    read(certificate, private_key).unwrap_err().to_string()
}

/// A certificate for `www.example`, and its key.
fn signed_by(issuer: &Ca) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    let mut params = examples::params(&["www.example"]);
    params.use_authority_key_identifier_extension = true;
    (params.signed_by(&key, issuer).unwrap().pem(), key.serialize_pem())
}

#[test]
fn keys_of_all_usual_forms_are_read_from_the_same_file() {
    for (file, name) in [(RSA, "old.example"), (SEC1, "curve.example")] {
        let pair = read(file, "").unwrap();
        assert_eq!(Facts::read(&pair.pem()).dns_names, [name]);
    }
    let (certificate, key) = web(&["A.example", "*.a.example"]);
    let facts = Facts::read(&read(&certificate, &key).unwrap().pem());
    assert_eq!(facts.dns_names, ["a.example", "*.a.example"]);
    assert_eq!((facts.not_before_unix_s, facts.fingerprint.len()), (1_577_836_800, 64));
}

#[test]
fn chain_is_put_in_order_whatever_stands_beside_it() {
    let root = ca("Root", None);
    let outer = ca("Outer", Some(&root));
    let inner = ca("Inner", Some(&outer));
    let (certificate, key) = signed_by(&inner);
    let (stranger, _) = web(&["other.example"]);
    let files = [certificate.clone(), inner.pem(), outer.pem(), root.pem(), stranger, key];
    let expected = [certificate, inner.pem(), outer.pem()].map(|pem| read_chain(&pem).remove(0));
    for seed in 0..200 {
        let (mut random, mut files) = (StdRng::seed_from_u64(seed), files.to_vec());
        for last in (1..files.len()).rev() {
            files.swap(last, random.random_range(0..=last));
        }
        let pair = read(&files.concat(), "").unwrap();
        assert_eq!(pair.chain, expected, "seed {seed}");
        assert_eq!(read_chain(&pair.pem()), expected);
    }
}

#[test]
fn refusal_says_what_is_wrong() {
    let ((certificate, key), (_, other_key)) = (web(&["a.example"]), web(&["b.example"]));
    assert!(refusal(&certificate, &other_key).starts_with("private_key: a key that does not match"));
    assert!(refusal(&certificate, "").starts_with("private_key: nothing"));
    assert!(refusal(&key, &key).starts_with("certificate: a file without a certificate"));
    let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----";
    let refused = refusal(&certificate, encrypted);
    assert!(refused.starts_with("private_key: a key with a passphrase") && refused.contains("openssl pkey"));

    let mut params = examples::params(&["a.example"]);
    let key = KeyPair::generate().unwrap();
    params.not_after = rcgen::date_time_ymd(2021, 2, 3);
    let old = params.self_signed(&key).unwrap().pem();
    assert!(refusal(&old, &key.serialize_pem()).contains("expired on 2021-02-03"));
}

#[test]
fn renewed_certificate_may_have_the_same_key() {
    let key = KeyPair::generate().unwrap();
    let [before, after] =
        ["a.example", "b.example"].map(|name| examples::params(&[name]).self_signed(&key).unwrap().pem());
    let known = read(&before, &key.serialize_pem()).unwrap();
    let files = Files { certificate: Some(after.as_bytes()), private_key: None };
    let pair = Pair::new(files, Some(known.clone()), NOW).unwrap();
    assert_eq!(Facts::read(&pair.pem()).dns_names, ["b.example"]);
    let (other, _) = web(&["c.example"]);
    let files = Files { certificate: Some(other.as_bytes()), private_key: None };
    assert!(Pair::new(files, Some(known), NOW).unwrap_err().to_string().contains("does not match"));
}
