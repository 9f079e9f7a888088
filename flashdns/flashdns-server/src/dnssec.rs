//! DNSSEC key management: creates keys, and signs a zone as its stored settings prescribe.

pub(crate) mod clock_poll;
pub(crate) mod reconciler;
pub(crate) mod rollover;
pub(crate) mod validity;
pub(crate) mod waits;

use flashdns_core::{
    Zone,
    dnssec::{Key, Signer, key_tag},
};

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

/// A new key whose tag differs from those of `others`.
pub(crate) fn generate(
    secrets: &Secrets,
    role: Role,
    others: &[DnssecKey],
) -> Result<DnssecKey, SecretError> {
    loop {
        let id = Id::random();
        let secret = rand::random::<[u8; 32]>();
        if let Some(key) = Key::new(&secret, role == Role::Ksk)
            && others.iter().all(|other| key_tag(&other.dnskey) != key_tag(key.dnskey()))
        {
            let sealed_secret = secrets.seal(id, &secret)?;
            return Ok(DnssecKey {
                id,
                role,
                state: KeyState::Ready,
                dnskey: key.dnskey().into(),
                sealed_secret,
            });
        }
    }
}

/// Signs a zone, reusing signatures from the served version where possible.
pub(crate) fn sign(
    secrets: &Secrets,
    zone: &Zone,
    dnssec: &Dnssec,
    served: Option<&ServedZone>,
) -> anyhow::Result<Zone> {
    let open = |key: &DnssecKey| {
        Key::new(&secrets.open(key.id, &key.sealed_secret)?, key.role == Role::Ksk)
            .ok_or(SecretError::Malformed)
    };
    let signer = Signer {
        ksks: dnssec.signing_keys(Role::Ksk).map(open).collect::<Result<_, _>>()?,
        zsks: dnssec.signing_keys(Role::Zsk).map(open).collect::<Result<_, _>>()?,
        dnskeys: dnssec.keys.iter().map(|key| key.dnskey.clone()).collect(),
        cdnskey: dnssec.parent_key().map(|key| key.dnskey.clone()),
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
