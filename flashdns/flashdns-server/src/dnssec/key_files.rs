//! Reads and writes the key files of other name servers. Pure. No error quotes a file's contents.
//!
//! A private key is in BIND's format or in PEM. Neither has the flags, on which the DS depends, so each is
//! matched with a DNSKEY record by its public key.

use std::collections::BTreeSet;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use flashdns_core::{
    Name,
    dnssec::{key_algorithm, key_tag},
    present::{self, data_text},
    rtype,
};
use rustls_pki_types::{PrivateKeyDer, pem::PemObject as _};

use super::private_key::{PrivateKey, RSA_INTEGERS, algorithm_name};

const RSA_FIELDS: [&str; RSA_INTEGERS] = [
    "Modulus",
    "PublicExponent",
    "PrivateExponent",
    "Prime1",
    "Prime2",
    "Exponent1",
    "Exponent2",
    "Coefficient",
];
const KSK_FLAGS: [u8; 2] = [1, 1];
const ZSK_FLAGS: [u8; 2] = [1, 0];
const DNSKEYS_MAX: usize = 16;
const PEM_LINE_BYTES: usize = 48;

const SUPPORTED: &str = "RSASHA256, RSASHA512, ECDSAP256SHA256, ECDSAP384SHA384 or ED25519";
const OTHER_ALGORITHM: &str = "roll the zone to ECDSAP256SHA256 at the old provider first";

/// Why key files cannot be imported.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum KeyFileError {
    #[error("{0}: expected DNSKEY records of this zone, a private key in BIND's format, or one in PEM")]
    Unrecognized(String),
    #[error("{0}: the private key is incomplete or damaged; a key in a hardware module cannot be imported")]
    Malformed(String),
    #[error("{0}: the key is encrypted; decrypt it with: openssl pkey")]
    Encrypted(String),
    #[error("{0}: expected a key for {SUPPORTED}; {OTHER_ALGORITHM}")]
    Algorithm(String),
    #[error(
        "{0}: an RSA key must have 2,048, 3,072 or 4,096 bits and an exponent of at least 65,537. If it is \
         the ZSK, give only its DNSKEY record, and the KSK signs instead; otherwise {OTHER_ALGORITHM}"
    )]
    Rsa(String),
    #[error(
        "{0}: no DNSKEY record with flags 256 or 257 belongs to this private key; add its .key file, or a \
         file with the output of: dig ZONE DNSKEY"
    )]
    NoDnskey(String),
    #[error("no private key was given; add the .private or .pem files")]
    NoPrivateKey,
    #[error("the private key of the KSK (flags 257) is missing")]
    NoKsk,
    #[error(
        "expected the private keys of one KSK and at most one ZSK; finish the rollover at the old provider, \
         or give only the DNSKEY records of the keys that are not in use"
    )]
    TooManyKeys,
    #[error("the keys have different algorithms; finish the algorithm rollover at the old provider first")]
    MixedAlgorithms,
    #[error("found more than {DNSKEYS_MAX} DNSKEY records")]
    TooManyDnskeys,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct KeyPair {
    pub(crate) dnskey: Box<[u8]>,
    pub(crate) private: PrivateKey,
}

/// The keys of a zone that moves in.
pub(crate) struct KeySet {
    pub(crate) ksk: KeyPair,
    /// The same as `ksk` for a combined signing key.
    pub(crate) zsk: KeyPair,
    /// The DNSKEY records that came without a private key.
    pub(crate) others: Vec<Box<[u8]>>,
}

/// Reads files, each given by its name and its text.
pub(crate) fn read(zone: &Name, files: &[(String, &str)]) -> Result<KeySet, KeyFileError> {
    let mut dnskeys = BTreeSet::new();
    let mut private_keys = Vec::new();
    for (name, text) in files {
        let text = text.trim_start_matches('\u{feff}');
        if text.contains("-----BEGIN ") {
            private_keys.extend(read_pem(name, text)?.into_iter().map(|key| (name, key)));
        } else if field(text, "Private-key-format").is_some() {
            private_keys.push((name, read_bind(name, text)?));
        } else {
            dnskeys.extend(read_dnskeys(zone, text).ok_or_else(|| KeyFileError::Unrecognized(name.clone()))?);
        }
    }
    if dnskeys.len() > DNSKEYS_MAX {
        return Err(KeyFileError::TooManyDnskeys);
    }
    let mut pairs: Vec<KeyPair> = Vec::new();
    for (name, private) in private_keys {
        if pairs.iter().any(|pair| pair.private == private) {
            continue;
        }
        if pairs.len() == 2 {
            return Err(KeyFileError::TooManyKeys);
        }
        pairs.push(pair_up(name, private, &dnskeys)?);
    }
    assign_roles(pairs, dnskeys)
}

fn pair_up(name: &str, private: PrivateKey, dnskeys: &BTreeSet<Box<[u8]>>) -> Result<KeyPair, KeyFileError> {
    let Some(key) = private.to_key(private.algorithm(), 0) else {
        let error = if private.rsa_bits().is_some() { KeyFileError::Rsa } else { KeyFileError::Malformed };
        return Err(error(name.to_owned()));
    };
    let has_same_key = |dnskey: &[u8]| dnskey.get(4..) == key.dnskey().get(4..);
    let is_usable = |dnskey: &[u8]| dnskey.starts_with(&KSK_FLAGS) || dnskey.starts_with(&ZSK_FLAGS);
    // Descending order prefers the KSK's flags.
    let dnskey = dnskeys.iter().rev().find(|dnskey| is_usable(dnskey) && has_same_key(dnskey));
    let dnskey = dnskey.ok_or_else(|| KeyFileError::NoDnskey(name.to_owned()))?.clone();
    match private.key_for(&dnskey) {
        Some(_) => Ok(KeyPair { dnskey, private }),
        None => Err(KeyFileError::Algorithm(name.to_owned())),
    }
}

fn assign_roles(pairs: Vec<KeyPair>, mut dnskeys: BTreeSet<Box<[u8]>>) -> Result<KeySet, KeyFileError> {
    let has_ksk_record = dnskeys.iter().any(|dnskey| dnskey.starts_with(&KSK_FLAGS));
    let (ksks, zsks): (Vec<_>, Vec<_>) = pairs.iter().partition(|pair| pair.dnskey.starts_with(&KSK_FLAGS));
    let (ksk, zsk) = match (&ksks[..], &zsks[..]) {
        ([], []) => return Err(KeyFileError::NoPrivateKey),
        ([ksk], [zsk]) => (*ksk, *zsk),
        ([key], []) => (*key, *key),
        // The flag is only a hint (RFC 4034 §2.1.1), and some combined keys lack it.
        ([], [key]) if !has_ksk_record => (*key, *key),
        ([], _) => return Err(KeyFileError::NoKsk),
        _ => return Err(KeyFileError::TooManyKeys),
    };
    // Each algorithm in the DNSKEY set must sign the whole zone (RFC 4035 §2.2).
    if dnskeys.iter().any(|dnskey| key_algorithm(dnskey) != key_algorithm(&ksk.dnskey)) {
        return Err(KeyFileError::MixedAlgorithms);
    }
    dnskeys.retain(|dnskey| *dnskey != ksk.dnskey && *dnskey != zsk.dnskey);
    Ok(KeySet { ksk: ksk.clone(), zsk: zsk.clone(), others: dnskeys.into_iter().collect() })
}

/// Reads DNSKEY records in zone file syntax, or only their data, as `dig +short` prints it.
fn read_dnskeys(zone: &Name, text: &str) -> Option<Vec<Box<[u8]>>> {
    let with_owner = |line: &str| {
        let is_data = line.starts_with("256 3 ") || line.starts_with("257 3 ");
        if is_data { format!("@ DNSKEY {line}\n") } else { format!("{line}\n") }
    };
    let lines: String = text.lines().map(with_owner).collect();
    let source = format!("$TTL 3600\n{lines}");
    // The limit keeps `$GENERATE` from expanding a small file.
    let included = present::Included::new();
    let file = present::parse_files_within(source.as_bytes(), &included, zone, 1 << 20).ok()?;
    file.sets.into_iter().find(|set| set.rtype == rtype::DNSKEY && set.owner == *zone).map(|set| set.data)
}

fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut fields = text.lines().filter_map(|line| line.split_once(':'));
    fields.find(|(key, _)| key.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
}

fn read_bind(name: &str, text: &str) -> Result<PrivateKey, KeyFileError> {
    let malformed = || KeyFileError::Malformed(name.to_owned());
    let bytes = |key| field(text, key).and_then(|value| STANDARD.decode(value).ok()).ok_or_else(malformed);
    let number = field(text, "Algorithm").and_then(|value| value.split_whitespace().next()?.parse().ok());
    let number: u8 = number.ok_or_else(malformed)?;
    algorithm_name(number).ok_or_else(|| KeyFileError::Algorithm(name.to_owned()))?;
    if field(text, RSA_FIELDS[0]).is_some() {
        let integers = RSA_FIELDS.into_iter().map(bytes).collect::<Result<Vec<_>, _>>()?;
        return Ok(PrivateKey::from_rsa_integers(&integers));
    }
    PrivateKey::from_scalar(number, &bytes("PrivateKey")?).ok_or_else(malformed)
}

fn read_pem(name: &str, text: &str) -> Result<Vec<PrivateKey>, KeyFileError> {
    if text.contains("ENCRYPTED PRIVATE KEY-----") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(KeyFileError::Encrypted(name.to_owned()));
    }
    let mut keys = Vec::new();
    for section in PrivateKeyDer::pem_slice_iter(text.as_bytes()) {
        let key = match section.map_err(|_details| KeyFileError::Malformed(name.to_owned()))? {
            PrivateKeyDer::Pkcs1(der) => PrivateKey::from_pkcs1(der.secret_pkcs1_der()),
            PrivateKeyDer::Sec1(der) => PrivateKey::from_sec1(der.secret_sec1_der(), None),
            other => PrivateKey::from_pkcs8(other.secret_der()),
        };
        keys.push(key.ok_or_else(|| KeyFileError::Algorithm(name.to_owned()))?);
    }
    if keys.is_empty() { Err(KeyFileError::Unrecognized(name.to_owned())) } else { Ok(keys) }
}

impl KeyPair {
    /// The name of the key's files without the extension, as `dnssec-keygen` chooses it.
    pub(crate) fn file_stem(&self, zone: &Name) -> String {
        let escape = |byte: u8| match byte {
            b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' => char::from(byte).to_string(),
            _ => format!("%{byte:02X}"),
        };
        let label = |label: &[u8]| label.iter().copied().map(escape).collect::<String>() + ".";
        let zone: String = zone.to_lowercase().labels().map(label).collect();
        format!("K{zone}+{:03}+{:05}", key_algorithm(&self.dnskey), key_tag(&self.dnskey))
    }

    pub(crate) fn public_file(&self, zone: &Name) -> String {
        format!("{zone} IN DNSKEY {}\n", data_text(rtype::DNSKEY, &self.dnskey))
    }

    /// The private key in BIND's format. Without an activation time, other servers only publish the key.
    pub(crate) fn bind_file(&self, since_unix_s: u64, is_signing: bool) -> String {
        let number = key_algorithm(&self.dnskey);
        let mut lines = vec![
            "Private-key-format: v1.3".to_owned(),
            format!("Algorithm: {number} ({})", algorithm_name(number).unwrap_or_default()),
        ];
        let line = |name: &str, bytes: &[u8]| format!("{name}: {}", STANDARD.encode(bytes));
        match &self.private {
            PrivateKey::P256(secret) | PrivateKey::P384(secret) | PrivateKey::Ed25519(secret) => {
                lines.push(line("PrivateKey", secret));
            }
            PrivateKey::Rsa(integers) => {
                lines.extend(RSA_FIELDS.iter().zip(integers).map(|(name, integer)| line(name, integer)));
            }
        }
        let events = ["Created", "Publish"].into_iter().chain(is_signing.then_some("Activate"));
        lines.extend(events.map(|event| format!("{event}: {}", timestamp(since_unix_s))));
        lines.join("\n") + "\n"
    }

    pub(crate) fn pem_file(&self) -> String {
        let der = self.private.to_pkcs8();
        let lines: Vec<String> = der.chunks(PEM_LINE_BYTES).map(|chunk| STANDARD.encode(chunk)).collect();
        format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", lines.join("\n"))
    }
}

/// `YYYYMMDDHHMMSS` in UTC.
fn timestamp(unix_s: u64) -> String {
    let time =
        i64::try_from(unix_s).ok().and_then(|unix_s| time::OffsetDateTime::from_unix_timestamp(unix_s).ok());
    let time = time.unwrap_or(time::OffsetDateTime::UNIX_EPOCH);
    let (year, month, day) = time.to_calendar_date();
    let (hour, minute, second) = time.to_hms();
    format!("{year:04}{:02}{day:02}{hour:02}{minute:02}{second:02}", u8::from(month))
}

#[cfg(test)]
mod tests;
