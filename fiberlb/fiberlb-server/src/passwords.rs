//! Verifies passwords against the hashes in htpasswd files.
//!
//! This module and `crypt` are pure. `queue` runs verifications off the workers, within a CPU budget.

mod crypt;
mod queue;

use std::ops::RangeInclusive;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use sha_crypt::Params;
use subtle::ConstantTimeEq as _;

use self::crypt::ShaVariant;
pub(crate) use self::queue::ClientTurn;

/// Apache's limit. The cost of SHA-crypt grows with the square of the length.
pub(crate) const PASSWORD_BYTES_MAX: usize = 255;
/// Caddy's default is 14, which takes about a second.
const BCRYPT_COSTS: RangeInclusive<u32> = 4..=14;
const SHA_ROUNDS: RangeInclusive<u32> = 1_000..=1_000_000;
const SHA_ROUNDS_DEFAULT: u32 = 5_000;
const UNSUPPORTED: &str = "a bcrypt, MD5, SHA-1, SHA-256 or SHA-512 hash, as `htpasswd -B` writes it; \
                           plain text, DES and other formats are not supported";

#[derive(Debug)]
enum Hash<'a> {
    Bcrypt,
    Md5 { magic: &'a str, salt: &'a str, checksum: &'a str },
    Sha { variant: ShaVariant, rounds: Params, salt: &'a str, checksum: &'a str },
    Sha1(Vec<u8>),
}

/// Checks that a hash is supported and not too expensive. The error says what is accepted.
pub(crate) fn validate(hash: &str) -> Result<(), &'static str> {
    parse(hash).map(drop)
}

/// Whether `password` has this hash. May take a second.
fn verify(password: &[u8], hash: &str) -> bool {
    let is_equal = |computed: &[u8], stored: &[u8]| bool::from(computed.ct_eq(stored));
    match parse(hash) {
        Ok(Hash::Bcrypt) => bcrypt::verify(password, hash).unwrap_or(false),
        Ok(Hash::Md5 { magic, salt, checksum }) => {
            is_equal(&crypt::md5(password, magic.as_bytes(), salt.as_bytes()), checksum.as_bytes())
        }
        Ok(Hash::Sha { variant, rounds, salt, checksum }) => {
            is_equal(&crypt::sha(variant, password, salt.as_bytes(), rounds), checksum.as_bytes())
        }
        Ok(Hash::Sha1(stored)) => is_equal(digest(&SHA1_FOR_LEGACY_USE_ONLY, password).as_ref(), &stored),
        Err(_) => false,
    }
}

fn parse(hash: &str) -> Result<Hash<'_>, &'static str> {
    if let Some(encoded) = hash.strip_prefix("{SHA}") {
        let stored = BASE64_STANDARD.decode(encoded).ok().filter(|bytes| bytes.len() == SHA1_OUTPUT_LEN);
        return stored.map(Hash::Sha1).ok_or(UNSUPPORTED);
    }
    let fields: Vec<&str> = hash.splitn(6, '$').collect();
    match fields[..] {
        ["", "2a" | "2b" | "2y", _, _] => {
            let parts = hash.parse::<bcrypt::HashParts>().map_err(|_malformed| UNSUPPORTED)?;
            let is_affordable = BCRYPT_COSTS.contains(&parts.get_cost());
            is_affordable.then_some(Hash::Bcrypt).ok_or("a bcrypt cost from 4 to 14")
        }
        ["", id @ ("1" | "apr1"), salt, checksum] if salt.len() <= 8 && crypt::is_checksum(checksum, 22) => {
            Ok(Hash::Md5 { magic: &hash[..id.len() + 2], salt, checksum })
        }
        ["", id, salt, checksum] => parse_sha(id, SHA_ROUNDS_DEFAULT, salt, checksum),
        ["", id, rounds, salt, checksum] => {
            let rounds = rounds.strip_prefix("rounds=").and_then(|number| number.parse().ok());
            parse_sha(id, rounds.ok_or(UNSUPPORTED)?, salt, checksum)
        }
        _ => Err(UNSUPPORTED),
    }
}

fn parse_sha<'a>(id: &str, rounds: u32, salt: &'a str, checksum: &'a str) -> Result<Hash<'a>, &'static str> {
    let variant = match id {
        "5" if crypt::is_checksum(checksum, 43) => ShaVariant::Sha256,
        "6" if crypt::is_checksum(checksum, 86) => ShaVariant::Sha512,
        _ => return Err(UNSUPPORTED),
    };
    if salt.len() > 16 {
        return Err(UNSUPPORTED);
    }
    let params = Params::new(rounds).ok().filter(|_| SHA_ROUNDS.contains(&rounds));
    let rounds = params.ok_or("1,000 to 1,000,000 rounds")?;
    Ok(Hash::Sha { variant, rounds, salt, checksum })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: &str = "a passphrase that is longer than one digest of any of these hash functions ü";
    /// From `openssl passwd` and libxcrypt.
    const VECTORS: [(&str, &str); 9] = [
        ("secret", "$apr1$XayTYOTV$x1i0AGMxnvP1dySM59xU80"),
        (LONG, "$apr1$eEXgRLGv$/wUPsXzpd.cKjCahHRLLn1"),
        ("secret", "$1$SEUoWjLO$98r14lkfOBmd/.5G1N8DG."),
        ("secret", "$5$GxDoqqgatS6WtEh0$cqdNQ/9ezN2IjnKEF/50zpoAGJYqiki2oBgw/bKhF8A"),
        (LONG, "$5$yiwJsW3l.oprBQNp$bF/6pn3l/esWGxocOpNONo0nP8uMCWjK78ySOD7fet0"),
        (
            LONG,
            "$6$f/eZ/WAL/kgMx9Sz$zeXARk/FuseUON1ga6DMVwqxJP1vZ7TRlb8GPGwggq9SIQbvVdseVL1ila9wcHsmrOENqSrXljTrPcWupA0mj.",
        ),
        (
            "secret",
            "$6$rounds=1000$salt$HNxBeBnDfSfUrTj6KiLnmd7tGCvHEmcExh8kl/S0cZ5WrCciNZgfhbpkeFQ4JfkHX.8vPq45lY0iINnCx1Lkm.",
        ),
        ("secret", "$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW"),
        ("secret", "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="),
    ];

    #[test]
    fn hashes_of_other_tools_verify() {
        for (password, hash) in VECTORS {
            assert!(verify(password.as_bytes(), hash), "{hash}");
            assert!(!verify(format!("x{password}").as_bytes(), hash), "{hash}");
        }
    }

    #[test]
    fn truncated_and_expensive_hashes_are_rejected() {
        for (_, hash) in VECTORS {
            assert!(validate(&hash[..hash.len() - 2]).is_err(), "{hash}");
            for (cheap, expensive) in [("$04$", "$15$"), ("rounds=1000$", "rounds=1000001$")] {
                assert_eq!(validate(&hash.replace(cheap, expensive)).is_err(), hash.contains(cheap));
            }
        }
    }
}
