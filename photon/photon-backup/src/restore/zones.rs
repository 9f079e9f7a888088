//! Keeps restored zones consistent with secondaries, resolvers and parent zones, which are not rolled back.
//!
//! Serials only rise, and a zone that still exists keeps its current keys and secondaries.

mod marks;
mod single;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use flashdns_records::{
    layout::{self, SETTINGS, ZONES},
    settings::{self, DNSSEC_FIELD, RestoreMarker, SECONDARIES_FIELD, Signed, TSIG_KEYS_FIELD},
    zones::ZoneRecord,
};
use photon_records::unix_ms;
use photon_runtime::output::remark;
use serde::{Deserialize, Serialize};

pub(super) use self::single::restore_one;
use super::records::{self, Stored};
use crate::backup::stores::Stores;

/// Added to a current serial, for changes during the restore. FlashDNS serves no IXFR across such a gap.
const KNOWN_SERIAL_GAP: u64 = 100_000;
/// Added to a backup's serial if the last served one is unknown.
const UNKNOWN_SERIAL_GAP: u64 = 1_000_000;
/// The gap grows with time, so that a repeated restore also passes the serials of the first.
const SERIALS_PER_S: u64 = 10;
/// Half of the largest step that RFC 1982 allows.
const SERIAL_GAP_MAX: u32 = 1 << 30;

type Settings = settings::Settings<Signed>;

/// The zones of the running cloud, by key.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Current {
    captured_unix_ms: u64,
    zones: BTreeMap<String, Zone>,
}

/// A zone's record and settings.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Zone {
    stored: Stored,
    settings: Stored,
}

/// Reads the state that a restore in place preserves.
pub(super) async fn capture(live: &Stores<'_>) -> Result<Current> {
    Ok(Current { captured_unix_ms: unix_ms(), zones: read_zones(live).await? })
}

/// Edits the restored zones before FlashDNS sees them. `current` is `None` on a new host.
pub(super) async fn prepare(
    restored: &Stores<'_>,
    current: Option<&Current>,
    backup_unix_ms: u64,
) -> Result<()> {
    let mut zones = read_zones(restored).await?;
    let mut writes = Vec::new();
    let mut has_unsigned = false;
    for (key, zone) in &mut zones {
        let warnings = zone.prepare(key, current, backup_unix_ms, unix_ms())?;
        warnings.iter().for_each(|warning| remark(warning));
        let (record, settings) = zone.decode(key)?;
        has_unsigned |= settings.dnssec.is_none();
        writes.push(zone.stored.to_write(key.clone()));
        writes.push(zone.settings.to_write(layout::settings(record.id)));
        // FlashDNS raises the serial again if one of these secondaries turns out to be ahead.
        let secondaries: BTreeSet<_> =
            settings.secondaries.iter().map(|secondary| secondary.address).collect();
        if !secondaries.is_empty() {
            writes.push(Stored::new(&RestoreMarker { secondaries })?.to_write(layout::restored(record.id)));
        }
    }
    for (key, zone) in current.iter().flat_map(|current| &current.zones) {
        if !zones.contains_key(key) {
            let ZoneRecord { name, .. } = zone.stored.decode(key)?;
            remark(&format!("Warning: zone {name} is newer than the backup, and is removed."));
        }
    }
    if current.is_none() && has_unsigned {
        remark(
            "If a zone was first signed after the backup, its keys are lost: remove its DS at the registrar.",
        );
    }
    records::commit(restored, ZONES, writes).await
}

/// Skips unreadable zones with a warning, because a restore must work in a damaged cloud.
async fn read_zones(stores: &Stores<'_>) -> Result<BTreeMap<String, Zone>> {
    let mut all_settings = records::read(stores, SETTINGS).await?;
    let no_settings = Stored::new(&Settings::default())?;
    let mut zones = BTreeMap::new();
    for (key, stored) in records::read(stores, ZONES).await? {
        let id = stored.decode::<ZoneRecord>(&key).map(|record| record.id);
        let settings = id.ok().and_then(|id| all_settings.remove(&layout::settings(id)));
        let zone = Zone { stored, settings: settings.unwrap_or_else(|| no_settings.clone()) };
        if let Err(error) = zone.decode(&key) {
            remark(&format!("Warning: a zone's serial and keys may be rolled back: {error:#}"));
            continue;
        }
        zones.insert(key, zone);
    }
    Ok(zones)
}

/// A serial past those that may have followed `serial` within `elapsed_ms`.
fn raise(serial: u32, gap: u64, elapsed_ms: u64) -> u32 {
    let gap = u32::try_from(gap + elapsed_ms / 1_000 * SERIALS_PER_S).unwrap_or(u32::MAX);
    serial.wrapping_add(gap.min(SERIAL_GAP_MAX)).max(1)
}

fn project(settings: &Settings) -> Option<&str> {
    settings.owner.as_ref().map(|owner| owner.project.as_str())
}

impl Zone {
    fn decode(&self, key: &str) -> Result<(ZoneRecord, Settings)> {
        let record: ZoneRecord = self.stored.decode(key)?;
        let settings = self.settings.decode(&layout::settings(record.id))?;
        Ok((record, settings))
    }

    /// Turns a backup's zone into the one to serve. Returns warnings for the operator.
    fn prepare(
        &mut self,
        key: &str,
        current: Option<&Current>,
        backup_unix_ms: u64,
        now_unix_ms: u64,
    ) -> Result<Vec<String>> {
        let (record, settings) = self.decode(key)?;
        let name = &record.name;
        let mut warnings = Vec::new();
        let mut serial = raise(record.serial, UNKNOWN_SERIAL_GAP, now_unix_ms.saturating_sub(backup_unix_ms));
        let mut has_backup_keys = settings.dnssec.is_some();
        if let Some(current) = current
            && let Some(live) = current.zones.get(key)
        {
            let (live_record, live_settings) = live.decode(key)?;
            let is_same = live_record.id == record.id;
            let elapsed_ms = now_unix_ms.saturating_sub(current.captured_unix_ms);
            let past_live = raise(live_record.serial, KNOWN_SERIAL_GAP, elapsed_ms);
            // A zone that was created again may be behind the serials of its predecessor.
            if is_same || serial.wrapping_sub(past_live) >= SERIAL_GAP_MAX {
                serial = past_live;
            }
            self.settings.copy_field(TSIG_KEYS_FIELD, &live.settings);
            self.settings.copy_field(SECONDARIES_FIELD, &live.settings);
            if live_settings.owner.is_some() && project(&live_settings) != project(&settings) {
                self.settings.edit(key, |merged| revoke_newer_keys(merged, &settings))?;
            }
            if is_same || live_settings.dnssec.is_some() {
                self.settings.copy_field(DNSSEC_FIELD, &live.settings);
                has_backup_keys = false;
            }
        } else if !settings.tsig_keys.is_empty() {
            warnings.push(format!(
                "Warning: zone {name} gets the backup's TSIG keys. Delete any that were revoked since; see: photon dns key list"
            ));
        }
        self.stored.edit(key, |record: &mut ZoneRecord| record.serial = serial)?;
        if has_backup_keys {
            let signed = Signed { signed_at_s: now_unix_ms / 1_000 };
            self.settings.edit(key, |merged: &mut Settings| merged.dnssec = Some(signed))?;
            warnings.push(format!(
                "Warning: the DNSSEC keys of zone {name} may be outdated. Compare the registrar's DS with: photon dns dnssec show"
            ));
        }
        Ok(warnings)
    }
}

/// Revokes the TSIG keys of the project that loses the zone, except for transfers to secondaries.
fn revoke_newer_keys(merged: &mut Settings, backup: &Settings) {
    merged.tsig_keys.retain_mut(|key| {
        if backup.tsig_keys.iter().any(|old| old.id == key.id) {
            return true;
        }
        key.update = false;
        merged.secondaries.iter().any(|secondary| secondary.key.as_ref() == Some(&key.name))
    });
}
