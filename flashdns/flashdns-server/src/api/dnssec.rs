//! DNSSEC actions as changes of a zone's settings, and the resulting status.

use std::ops::RangeInclusive;

use flashdns_core::{
    Name,
    dnssec::{ds, key_algorithm, key_tag},
    present::data_text,
    rtype,
};
use flashdns_proto::v1;
use metadata_store::Version;
use tonic::{Response, Status};

use super::{
    Api, Reply,
    status::{bad_text, invalid, quoted},
    zone_name,
};
use crate::{
    clock,
    dnssec::{generate, parent::LocalParent, private_key::algorithm_name},
    editor::ZoneName,
    metadata::{
        records::{SoaRecord, ZoneRecord},
        settings::{Dnssec, DnssecKey, KeyState, Policy, Role, Settings},
    },
    plan::{self, Author},
    secrets::Secrets,
};

const DAY_S: u32 = 86_400;
const WEEK_S: u32 = 7 * DAY_S;
/// Served signatures are valid for at least this long. A secondary must not serve them for longer (RFC 6781
/// §4.4.1).
const EXPIRE_S_MAX: u32 = 21 * DAY_S;
const SIGNED_EXPIRE_S: u32 = 14 * DAY_S;

pub(super) fn apex(zone: &ZoneName) -> Result<Name, Status> {
    Name::from_wire(&zone.wire).map_err(|error| bad_text("zone", &error.into()))
}

/// The warning for a signed zone with this SOA, if any.
pub(super) fn expire_note(soa: &SoaRecord) -> Option<String> {
    (soa.expire_s > EXPIRE_S_MAX).then(|| {
        format!(
            "the SOA expire time is {} s, so a secondary that is cut off would serve expired signatures; lower \
             it with: photon dns zone update ZONE --expire-s {SIGNED_EXPIRE_S}",
            soa.expire_s
        )
    })
}

impl Api {
    /// The longest TTL of the zone as this node serves it.
    pub(super) async fn longest_ttl_s(&self, zone: &ZoneName) -> u32 {
        let Some(zone) = self.served_zone(zone) else { return DAY_S };
        tokio::task::spawn_blocking(move || zone.max_ttl()).await.unwrap_or(DAY_S)
    }

    /// Like [`Self::change_dnssec`], for a change that may sign the zone for the first time.
    pub(super) async fn start_signing(
        &self,
        zone: &str,
        author: Author,
        change: impl Fn(&mut Settings) -> Result<(), Status>,
    ) -> Reply<v1::Dnssec> {
        let name = zone_name(zone)?;
        let (stored, before) = self.read_settings(zone).await?;
        self.change_settings(zone, author.clone(), change).await?;
        let mut note = None;
        if before.dnssec.is_none() && stored.zone.soa.expire_s > EXPIRE_S_MAX {
            let lower = |zone: &ZoneRecord| -> Result<plan::Request, Status> {
                let soa =
                    Some(SoaRecord { expire_s: zone.soa.expire_s.min(SIGNED_EXPIRE_S), ..zone.soa.clone() });
                let author = author.clone();
                Ok(plan::Request {
                    changes: Vec::new(),
                    soa,
                    expected: Version::ABSENT,
                    author,
                    repeat: None,
                })
            };
            let changed = self.editor.change_with(&name, lower).await?;
            self.wait_served(&name, changed.version).await;
            note = Some(
                "the SOA expire time is now 14 days, so that no secondary outlives the signatures".to_owned(),
            );
        }
        self.settle_delegations().await;
        let mut response = self.dnssec_status(zone).await?;
        response.get_mut().notes.extend(note);
        Ok(response)
    }

    pub(super) async fn change_dnssec(
        &self,
        zone: &str,
        author: Author,
        change: impl Fn(&mut Settings) -> Result<(), Status>,
    ) -> Reply<v1::Dnssec> {
        self.change_settings(zone, author, change).await?;
        self.settle_delegations().await;
        self.dnssec_status(zone).await
    }

    pub(super) async fn dnssec_status(&self, zone: &str) -> Reply<v1::Dnssec> {
        let (stored, settings) = self.read_settings(zone).await?;
        let zone = zone_name(zone)?;
        let name = apex(&zone)?;
        let zone_status = self.serving_status.zone(&zone.key()).unwrap_or_default();
        let lag_message = (zone_status.version.0 < stored.version.0)
            .then(|| "this node has not applied the latest change yet".to_owned());
        let parent = self.parents.local(&name, &settings);
        let mut status = describe(&name, settings.dnssec.as_ref(), parent.as_ref());
        status.problem = zone_status.problem.or(lag_message).unwrap_or_default();
        status.notes.extend(expire_note(&stored.zone.soa).filter(|_| settings.dnssec.is_some()));
        status.notes.extend(self.delegations.report(&name).and_then(|report| report.problem));
        Ok(Response::new(status))
    }

    /// Refuses to confirm a DS change that the parent is known to lack. Returns the KSK that was looked up.
    pub(super) async fn check_parent(&self, zone: &str) -> Result<Option<Box<[u8]>>, Status> {
        const OVERRIDE: &str =
            "try again later, or use `photon dns dnssec confirm-ds --force` if you are sure";
        let name = apex(&zone_name(zone)?)?;
        let (_, mut settings) = self.read_settings(zone).await?;
        let dnssec = require_confirmable(&mut settings)?.clone();
        let answers = self.parents.look_up(&name, &settings).await.map_err(|error| {
            Status::failed_precondition(format!("could not look up the DS: {error:#}; {OVERRIDE}"))
        })?;
        if let Some(answer) = answers.iter().find(|answer| !dnssec.is_request_met(&name, &answer.records)) {
            let fault = if dnssec.disabling { "still has a DS record" } else { "lacks this DS record" };
            return Err(Status::failed_precondition(format!("{} {fault}; {OVERRIDE}", answer.source)));
        }
        Ok(dnssec.parent_key().map(|key| key.dnskey.clone()))
    }
}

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

/// The zone's policy with the requested changes.
pub(super) fn merged_policy(settings: &Settings, requested: v1::DnssecPolicy) -> Result<Policy, Status> {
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
    Ok(policy)
}

/// `delays_ds` is false while an older node could serve the CDS record that the others withhold.
pub(super) fn enable(
    secrets: &Secrets,
    settings: &mut Settings,
    requested: v1::DnssecPolicy,
    max_ttl_s: u32,
    delays_ds: bool,
) -> Result<(), Status> {
    let policy = merged_policy(settings, requested)?;
    let now_s = clock::unix_s();
    if let Some(dnssec) = &mut settings.dnssec {
        dnssec.set_policy(policy, now_s);
        dnssec.resume();
        return Ok(());
    }
    let ksk = generate(secrets, Role::Ksk, &[])?;
    let zsk = generate(secrets, Role::Zsk, std::slice::from_ref(&ksk))?;
    let dnssec = settings.dnssec.insert(Dnssec::new(policy, ksk, zsk, now_s));
    dnssec.caches.longest_ttl_s = max_ttl_s;
    if delays_ds {
        dnssec.delay_ds(now_s);
    }
    Ok(())
}

fn check_range(field: &str, seconds: u32, range: RangeInclusive<u32>) -> Result<u32, Status> {
    let error = || invalid(field, seconds, &format!("{} to {} seconds", range.start(), range.end()));
    range.contains(&seconds).then_some(seconds).ok_or_else(error)
}

pub(super) fn require_signed(settings: &mut Settings) -> Result<&mut Dnssec, Status> {
    settings
        .dnssec
        .as_mut()
        .ok_or_else(|| Status::failed_precondition("the zone is not signed; run: photon dns dnssec enable"))
}

pub(super) fn roll(
    secrets: &Secrets,
    settings: &mut Settings,
    role: &str,
    max_ttl_s: u32,
) -> Result<(), Status> {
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
    let key = generate(secrets, role, &dnssec.keys)?;
    if !dnssec.has_rsa_keys() {
        dnssec.roll(key, clock::unix_s());
        return Ok(());
    }
    if role == Role::Zsk {
        return Err(Status::failed_precondition(
            "FlashDNS does not generate RSA keys; a rollover of the KSK replaces both keys with ECDSA keys",
        ));
    }
    let zsk = generate(secrets, Role::Zsk, std::slice::from_ref(&key))?;
    dnssec.roll_algorithm(key, zsk, max_ttl_s, clock::unix_s());
    Ok(())
}

fn require_confirmable(settings: &mut Settings) -> Result<&mut Dnssec, Status> {
    let dnssec = require_signed(settings)?;
    let is_early = |key: &DnssecKey| key.role == Role::Ksk && matches!(key.state, KeyState::Published { .. });
    if !dnssec.disabling && dnssec.keys.iter().any(is_early) {
        return Err(Status::failed_precondition(
            "the new KSK is not ready for its DS yet; see: photon dns dnssec show",
        ));
    }
    Ok(dnssec)
}

/// `checked` is the result of [`Api::check_parent`], or `None` to override it.
pub(super) fn confirm_ds(settings: &mut Settings, checked: Option<&Option<Box<[u8]>>>) -> Result<(), Status> {
    let dnssec = require_confirmable(settings)?;
    if checked.is_some_and(|checked| checked.as_ref() != dnssec.parent_key().map(|key| &key.dnskey)) {
        return Err(Status::aborted("the zone's keys have changed; see: photon dns dnssec show"));
    }
    dnssec.is_ds_forced = checked.is_none();
    dnssec.confirm_ds(clock::unix_s());
    Ok(())
}

pub(super) fn disable(settings: &mut Settings, immediately: bool) {
    settings.dnssec =
        settings.dnssec.take().filter(|_| !immediately).map(|dnssec| Dnssec { disabling: true, ..dnssec });
}

fn describe(name: &Name, dnssec: Option<&Dnssec>, parent: Option<&LocalParent>) -> v1::Dnssec {
    let unsigned = v1::Dnssec { zone: name.to_string(), state: "unsigned".to_owned(), ..Default::default() };
    let Some(dnssec) = dnssec else { return unsigned };
    let parent_key = dnssec.parent_key();
    let policy = dnssec.policy;
    v1::Dnssec {
        state: if dnssec.disabling { "disabling" } else { "signed" }.to_owned(),
        ds: parent_key.map(|key| data_text(rtype::DS, &ds(name, &key.dnskey))).unwrap_or_default(),
        dnskey: parent_key.map(|key| data_text(rtype::DNSKEY, &key.dnskey)).unwrap_or_default(),
        action: required_action(dnssec, parent),
        notes: notes(dnssec, parent),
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

fn required_action(dnssec: &Dnssec, parent: Option<&LocalParent>) -> String {
    if !dnssec.awaits_parent() || parent.is_some_and(LocalParent::is_decisive) {
        return String::new();
    }
    let place = match parent {
        Some(parent) if parent.is_trusted && !dnssec.disabling => {
            return format!("Sign the parent zone {}, which then gets the DS record by itself.", parent.name);
        }
        Some(parent) => format!("in the parent zone {}", parent.name),
        None => "at your registrar".to_owned(),
    };
    if dnssec.disabling {
        format!("Remove the DS record {place}.")
    } else if dnssec.signing_keys(Role::Ksk).count() > 1 {
        format!("Replace the DS record {place} with this one.")
    } else {
        format!(
            "Add the DS record {place} once all name servers have served the signed zone for its longest TTL."
        )
    }
}

fn notes(dnssec: &Dnssec, parent: Option<&LocalParent>) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(parent) = parent.filter(|parent| parent.is_decisive() && dnssec.awaits_parent()) {
        notes.push(format!(
            "the parent zone {} is in this cloud, so its DS record follows by itself",
            parent.name
        ));
    }
    if dnssec.has_rsa_keys() && dnssec.can_roll(Role::Ksk) {
        let note =
            "RSA keys are not replaced on a schedule; a rollover of the KSK moves the zone to ECDSA keys";
        notes.push(note.to_owned());
    }
    notes
}

fn describe_key(dnssec: &Dnssec, key: &DnssecKey) -> v1::DnssecKey {
    let state = match key.state {
        KeyState::Published { .. } => "published",
        KeyState::Ready => "ready",
        KeyState::Active { .. } => "active",
        KeyState::Retired { .. } => "retired",
    };
    let ds_at_s = dnssec.caches.unsigned_until_s.filter(|_| key.state == KeyState::Ready);
    v1::DnssecKey {
        tag: key_tag(&key.dnskey).into(),
        role: role_name(key.role).to_owned(),
        state: state.to_owned(),
        next_unix_ms: dnssec.next_transition_s(key).or(dnssec.unsign_at_s).or(ds_at_s).map_or(0, unix_ms),
        algorithm: algorithm_name(key_algorithm(&key.dnskey)).unwrap_or_default().to_owned(),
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
