//! DNSSEC key management: creates keys, and signs a zone as its stored settings prescribe.

pub(crate) mod clock_poll;
pub(crate) mod key_files;
pub(crate) mod parent;
pub(crate) mod private_key;
pub(crate) mod reconciler;
pub(crate) mod rollover;
pub(crate) mod validity;
pub(crate) mod waits;

use flashdns_core::{
    Zone,
    dnssec::{Signer, key_algorithm, key_tag},
};

use self::private_key::PrivateKey;
use crate::{
    clock,
    metadata::{
        records::Id,
        settings::{Dnssec, DnssecKey, KeyState, Role},
    },
    secrets::{SecretError, Secrets},
    served_zones::ServedZone,
};

/// Signatures are backdated for resolvers whose clocks are behind.
const BACKDATE_S: u64 = 3600;

/// A new key whose tag differs from those of `others`. It has the algorithm of the last of them, except that
/// ECDSA P-256 follows RSA.
pub(crate) fn generate(
    secrets: &Secrets,
    role: Role,
    others: &[DnssecKey],
) -> Result<DnssecKey, SecretError> {
    let flags = if role == Role::Ksk { 257 } else { 256 };
    loop {
        let private = PrivateKey::random(others.last().map_or(0, |key| key_algorithm(&key.dnskey)));
        if let Some(key) = private.to_key(private.algorithm(), flags)
            && others.iter().all(|other| key_tag(&other.dnskey) != key_tag(key.dnskey()))
        {
            let secret = match private {
                // The only form that earlier releases read.
                PrivateKey::P256(scalar) => scalar,
                other => other.to_pkcs8(),
            };
            return seal(secrets, role, key.dnskey(), &secret);
        }
    }
}

pub(crate) fn seal(
    secrets: &Secrets,
    role: Role,
    dnskey: &[u8],
    secret: &[u8],
) -> Result<DnssecKey, SecretError> {
    let id = Id::random();
    let sealed_secret = secrets.seal(id, secret)?;
    Ok(DnssecKey { id, role, state: KeyState::Ready, dnskey: dnskey.into(), sealed_secret })
}

pub(crate) fn open_private(secrets: &Secrets, key: &DnssecKey) -> Result<PrivateKey, SecretError> {
    PrivateKey::from_stored(&secrets.open(key.id, &key.sealed_secret)?).ok_or(SecretError::Malformed)
}

/// Signs a zone, reusing signatures from the served version where possible.
pub(crate) fn sign(
    secrets: &Secrets,
    zone: &Zone,
    dnssec: &Dnssec,
    served: Option<&ServedZone>,
) -> anyhow::Result<Zone> {
    let open =
        |key: &DnssecKey| open_private(secrets, key)?.key_for(&key.dnskey).ok_or(SecretError::Malformed);
    let cdnskey =
        |key: &DnssecKey| if dnssec.is_ready_for_ds() { key.dnskey.clone() } else { Box::default() };
    let signer = Signer {
        ksks: dnssec.signing_keys(Role::Ksk).map(open).collect::<Result<_, _>>()?,
        zsks: dnssec.signing_keys(Role::Zsk).map(open).collect::<Result<_, _>>()?,
        dnskeys: dnssec.keys.iter().map(|key| key.dnskey.clone()).collect(),
        cdnskey: dnssec.parent_key().map(cdnskey),
        dnskey_ttl: dnssec.policy.dnskey_ttl_s,
        inception: clock::wrapped(dnssec.signed_at_s.saturating_sub(BACKDATE_S)),
        expiration: clock::wrapped(dnssec.expires_at_s()),
    };
    Ok(match served {
        Some(ServedZone { current, unsigned: Some(previous), .. })
            if current.settings.dnssec.as_ref() == Some(dnssec) =>
        {
            signer.sign_changes(zone, previous, &current.zone)?
        }
        _ => signer.sign(zone, served.map(|served| &*served.current.zone))?,
    })
}
