//! Key files that this module wrote itself. Scenarios use those of BIND and Knot, and RSA keys.

use flashdns_core::dnssec::{algorithm, ds};
use proptest::prelude::*;

use super::*;

fn zone() -> Name {
    "example.com".parse().unwrap()
}

fn pair(number: u8, flags: u16) -> KeyPair {
    let private = PrivateKey::random(number);
    KeyPair { dnskey: private.to_key(number, flags).unwrap().dnskey().into(), private }
}

fn read_texts(texts: &[&str]) -> Result<KeySet, KeyFileError> {
    read(&zone(), &texts.iter().map(|text| ("file".to_owned(), *text)).collect::<Vec<_>>())
}

#[test]
fn example_of_rfc_8080_has_its_ds() {
    let private = "\u{feff}Private-key-format: v1.2\r\nAlgorithm: 15 (ED25519)\r\n\
                   PrivateKey: ODIyNjAzODQ2MjgwODAxMjI2NDUxOTAyMDQxNDIyNjI=\r\n";
    let data = "257 3 15 l02Woi0iS8Aa25FQkUd9RMzZHJpBoRQwAQEX1SxZJA4=";
    for public in [data.to_owned(), format!("; comment\r\nExample.COM. 3600 IN DNSKEY ( {data} )\r\n")] {
        let keys = read_texts(&[private, &public]).unwrap();
        assert!(keys.ksk == keys.zsk && keys.others.is_empty());
        let ds = data_text(rtype::DS, &ds(&zone(), &keys.ksk.dnskey)).to_ascii_lowercase();
        assert!(ds.starts_with("3613 15 2 3aa5ab37efce57f7"), "{ds}");
        assert_eq!(keys.ksk.file_stem(&zone()), "Kexample.com.+015+03613");
    }
}

#[test]
fn both_formats_round_trip() {
    for number in [algorithm::ECDSAP256SHA256, algorithm::ECDSAP384SHA384, algorithm::ED25519] {
        let [ksk, zsk, other] = [257, 256, 256].map(|flags| pair(number, flags));
        let public = [&ksk, &zsk, &other].map(|key| key.public_file(&zone())).concat();
        let keys = read_texts(&[&zsk.pem_file(), &public, &ksk.bind_file(0, true), &ksk.pem_file()]).unwrap();
        assert!(keys.ksk == ksk && keys.zsk == zsk);
        assert_eq!(keys.others, [other.dnskey]);
    }
}

#[test]
fn unusable_key_sets_are_refused() {
    let [ksk, zsk, second] = [257, 256, 257].map(|flags| pair(algorithm::ED25519, flags));
    let public = [&ksk, &zsk, &second].map(|key| key.public_file(&zone())).concat();
    let file = || "file".to_owned();
    let ecdsa = pair(algorithm::ECDSAP256SHA256, 256).public_file(&zone());
    let other_zone = ksk.public_file(&"example.org".parse().unwrap());
    let sha1 = "Private-key-format: v1.3\nAlgorithm: 7 (NSEC3RSASHA1)\n";
    let cases: [(&[&str], _); 8] = [
        (&[&public], KeyFileError::NoPrivateKey),
        (&[&ksk.pem_file()], KeyFileError::NoDnskey(file())),
        (&[&public, &zsk.pem_file()], KeyFileError::NoKsk),
        (&[&public, &ksk.pem_file(), &second.pem_file()], KeyFileError::TooManyKeys),
        (&[&public, &ecdsa, &ksk.pem_file()], KeyFileError::MixedAlgorithms),
        (&[&other_zone, &ksk.pem_file()], KeyFileError::Unrecognized(file())),
        (&[sha1], KeyFileError::Algorithm(file())),
        (&["-----BEGIN ENCRYPTED PRIVATE KEY-----\n"], KeyFileError::Encrypted(file())),
    ];
    for (texts, expected) in cases {
        assert_eq!(read_texts(texts).err(), Some(expected));
    }
}

proptest! {
    #[test]
    fn damaged_der_never_panics(index in 0_usize..48, byte in any::<u8>(), length in 0_usize..200) {
        let mut der = PrivateKey::Rsa(vec![vec![0x80; 9]; RSA_INTEGERS]).to_pkcs8();
        der[index] = byte;
        der.truncate(length);
        prop_assert!(PrivateKey::from_pkcs8(&der).is_none_or(|key| key.to_key(key.algorithm(), 257).is_none()));
    }
}
