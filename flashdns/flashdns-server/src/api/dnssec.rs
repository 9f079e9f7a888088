//! DNSSEC actions as changes of a zone's settings, and the resulting status.

use std::ops::RangeInclusive;

use flashdns_core::{
    Name,
    dnssec::{ds, key_tag},
    present::data_text,
    rtype,
};
use flashdns_proto::v1;
use tonic::Status;

use super::status::{invalid, quoted};
use crate::{
    clock,
    dnssec::generate,
    editor::ZoneName,
    metadata::settings::{Dnssec, DnssecKey, KeyState, Policy, Role, Settings},
    secrets::Secrets,
};

const DAY_S: u32 = 86_400;
const WEEK_S: u32 = 7 * DAY_S;

/// Each rollover signs the zone again on every node, so members cannot schedule more than one a day.
pub(super) fn check_member_policy(policy: v1::DnssecPolicy) -> Result<(), Status> {
    for (field, lifetime_s) in
        [("zsk_lifetime_s", policy.zsk_lifetime_s), ("ksk_lifetime_s", policy.ksk_lifetime_s)]
    {
        if let Some(seconds @ 1..DAY_S) = lifetime_s {
            return Err(invalid(field, seconds, "0, or at least 86400 seconds"));
        }
    }
    Ok(())
}

pub(super) fn enable(
    secrets: &Secrets,
    settings: &mut Settings,
    requested: v1::DnssecPolicy,
) -> Result<(), Status> {
    let old = settings.dnssec.as_ref().map(|dnssec| dnssec.policy).unwrap_or_default();
    let policy = Policy {
        zsk_lifetime_s: requested.zsk_lifetime_s.unwrap_or(old.zsk_lifetime_s),
        ksk_lifetime_s: requested.ksk_lifetime_s.unwrap_or(old.ksk_lifetime_s),
        dnskey_ttl_s: check_range(
            "dnskey_ttl_s",
            requested.dnskey_ttl_s.unwrap_or(old.dnskey_ttl_s),
            1..=WEEK_S,
        )?,
        propagation_s: check_range(
            "propagation_s",
            requested.propagation_s.unwrap_or(old.propagation_s),
            1..=WEEK_S,
        )?,
        parent_ds_ttl_s: check_range(
            "parent_ds_ttl_s",
            requested.parent_ds_ttl_s.unwrap_or(old.parent_ds_ttl_s),
            1..=WEEK_S,
        )?,
    };
    for (field, lifetime_s) in
        [("zsk_lifetime_s", policy.zsk_lifetime_s), ("ksk_lifetime_s", policy.ksk_lifetime_s)]
    {
        let rollover_s = policy.dnskey_ttl_s + policy.propagation_s;
        if (1..rollover_s).contains(&lifetime_s) {
            return Err(invalid(
                field,
                lifetime_s,
                &format!("0, or at least {rollover_s} seconds (DNSKEY TTL plus propagation)"),
            ));
        }
    }
    if let Some(dnssec) = &mut settings.dnssec {
        dnssec.policy = policy;
        dnssec.resume();
        return Ok(());
    }
    let ksk = generate(secrets, Role::Ksk, &[])?;
    let zsk = generate(secrets, Role::Zsk, std::slice::from_ref(&ksk))?;
    settings.dnssec = Some(Dnssec::new(policy, ksk, zsk, clock::unix_s()));
    Ok(())
}

fn check_range(field: &str, seconds: u32, range: RangeInclusive<u32>) -> Result<u32, Status> {
    let error = || invalid(field, seconds, &format!("{} to {} seconds", range.start(), range.end()));
    range.contains(&seconds).then_some(seconds).ok_or_else(error)
}

fn require_signed(settings: &mut Settings) -> Result<&mut Dnssec, Status> {
    settings
        .dnssec
        .as_mut()
        .ok_or_else(|| Status::failed_precondition("the zone is not signed; run: photon dns dnssec enable"))
}

pub(super) fn roll(secrets: &Secrets, settings: &mut Settings, role: &str) -> Result<(), Status> {
    let parsed =
        [Role::Ksk, Role::Zsk].into_iter().find(|candidate| role.eq_ignore_ascii_case(role_name(*candidate)));
    let role = parsed.ok_or_else(|| invalid("role", quoted(role), "ksk or zsk"))?;
    let dnssec = require_signed(settings)?;
    if !dnssec.can_roll(role) {
        return Err(Status::failed_precondition(match (dnssec.disabling, role, dnssec.awaiting_ds()) {
            (true, ..) => "DNSSEC is being disabled",
            (_, Role::Ksk, Some(_)) => "the current DS is not confirmed yet; see: photon dns dnssec show",
            _ => "a rollover is already in progress; see: photon dns dnssec show",
        }));
    }
    dnssec.roll(generate(secrets, role, &dnssec.keys)?, clock::unix_s());
    Ok(())
}

pub(super) fn confirm_ds(settings: &mut Settings) -> Result<(), Status> {
    let dnssec = require_signed(settings)?;
    let is_early = |key: &DnssecKey| key.role == Role::Ksk && matches!(key.state, KeyState::Published { .. });
    if !dnssec.disabling && dnssec.keys.iter().any(is_early) {
        return Err(Status::failed_precondition(
            "the new KSK is not ready for its DS yet; see: photon dns dnssec show",
        ));
    }
    dnssec.confirm_ds(clock::unix_s());
    Ok(())
}

pub(super) fn disable(settings: &mut Settings, immediately: bool) {
    settings.dnssec =
        settings.dnssec.take().filter(|_| !immediately).map(|dnssec| Dnssec { disabling: true, ..dnssec });
}

pub(super) fn describe(zone: &ZoneName, dnssec: Option<&Dnssec>, problem: String) -> v1::Dnssec {
    let unsigned =
        v1::Dnssec { zone: zone.text.clone(), state: "unsigned".to_owned(), problem, ..Default::default() };
    let (Some(dnssec), Ok(name)) = (dnssec, Name::from_wire(&zone.wire)) else { return unsigned };
    let parent_key = dnssec.parent_key();
    let policy = dnssec.policy;
    v1::Dnssec {
        state: if dnssec.disabling { "disabling" } else { "signed" }.to_owned(),
        ds: parent_key.map(|key| data_text(rtype::DS, &ds(&name, &key.dnskey))).unwrap_or_default(),
        dnskey: parent_key.map(|key| data_text(rtype::DNSKEY, &key.dnskey)).unwrap_or_default(),
        action: required_action(dnssec).to_owned(),
        keys: dnssec.keys.iter().map(|key| describe_key(dnssec, key)).collect(),
        policy: Some(v1::DnssecPolicy {
            zsk_lifetime_s: Some(policy.zsk_lifetime_s),
            ksk_lifetime_s: Some(policy.ksk_lifetime_s),
            dnskey_ttl_s: Some(policy.dnskey_ttl_s),
            propagation_s: Some(policy.propagation_s),
            parent_ds_ttl_s: Some(policy.parent_ds_ttl_s),
        }),
        signatures_expire_unix_ms: unix_ms(dnssec.expires_at_s()),
        ..unsigned
    }
}

fn required_action(dnssec: &Dnssec) -> &'static str {
    match dnssec.awaiting_ds() {
        Some(_) if dnssec.signing_keys(Role::Ksk).count() > 1 => {
            "Replace the DS record at your registrar with this one."
        }
        Some(_) => {
            "Add the DS record at your registrar once all name servers have served the signed zone for its longest TTL."
        }
        None if dnssec.disabling && dnssec.unsign_at_s.is_none() => "Remove the DS record at your registrar.",
        None => "",
    }
}

fn describe_key(dnssec: &Dnssec, key: &DnssecKey) -> v1::DnssecKey {
    let state = match key.state {
        KeyState::Published { .. } => "published",
        KeyState::Ready => "ready",
        KeyState::Active { .. } => "active",
        KeyState::Retired { .. } => "retired",
    };
    v1::DnssecKey {
        tag: key_tag(&key.dnskey).into(),
        role: role_name(key.role).to_owned(),
        state: state.to_owned(),
        next_unix_ms: dnssec.next_transition_s(key).or(dnssec.unsign_at_s).map_or(0, unix_ms),
    }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Ksk => "ksk",
        Role::Zsk => "zsk",
    }
}

fn unix_ms(unix_s: u64) -> i64 {
    i64::try_from(unix_s * 1000).unwrap_or(i64::MAX)
}
