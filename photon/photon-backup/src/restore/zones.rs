//! Keeps restored zones consistent with secondaries, resolvers and parent zones, which are not rolled back.
//!
//! Serials only rise, and a zone that still exists keeps its current keys and secondaries.

mod single;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use anyhow::Result;
use metadata_store::{Commit, Write};
use photon_records::unix_ms;
use photon_runtime::output::remark;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(super) use self::single::restore_one;
use super::records::read;
use crate::backup::stores::Stores;

const ZONES: &str = "/flashdns/zones/";
const SETTINGS: &str = "/flashdns/settings/";
/// Added to a current serial, for changes during the restore. FlashDNS serves no IXFR across such a gap.
const KNOWN_SERIAL_GAP: u64 = 100_000;
/// Added to a backup's serial if the last served one is unknown.
const UNKNOWN_SERIAL_GAP: u64 = 1_000_000;
/// The gap grows with time, so that a repeated restore also passes the serials of the first.
const SERIALS_PER_S: u64 = 10;
/// Half of the largest step that RFC 1982 allows.
const SERIAL_GAP_MAX: u32 = 1 << 30;
/// Settings can have hundreds of kilobytes, and a commit 8 MiB.
const WRITES_MAX: usize = 24;

/// The zones of the running cloud, by key.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Current {
    captured_unix_ms: u64,
    zones: BTreeMap<String, Zone>,
}

/// A zone's stored record and settings, each in its envelope.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Zone {
    stored: Value,
    settings: Value,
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
    let mut put = |key, value: &Value| writes.push(Write::Put { key, value: value.to_string().into() });
    for (key, zone) in &mut zones {
        let warnings = zone.prepare(key, current, backup_unix_ms, unix_ms());
        warnings.iter().for_each(|warning| remark(warning));
        let id = zone.text("id");
        put(key.clone(), &zone.stored);
        put(format!("{SETTINGS}{id}"), &zone.settings);
        // FlashDNS raises the serial again if one of these secondaries turns out to be ahead.
        let addresses: Vec<_> =
            zone.list("secondaries").iter().map(|secondary| &secondary["address"]).collect();
        if !addresses.is_empty() {
            let marker =
                json!({ "kind": "RestoreMarker", "schema": 1, "record": { "secondaries": addresses } });
            put(format!("/flashdns/log/{id}/restored"), &marker);
        }
    }
    for (key, zone) in current.iter().flat_map(|current| &current.zones) {
        if !zones.contains_key(key) {
            remark(&format!("Warning: zone {} is newer than the backup, and is removed.", zone.text("name")));
        }
    }
    if current.is_none() && zones.values().any(|zone| !zone.is_signed()) {
        remark(
            "If a zone was first signed after the backup, its keys are lost: remove its DS at the registrar.",
        );
    }
    let store = restored.open(ZONES).await?;
    for batch in writes.chunks(WRITES_MAX) {
        store.commit(Commit { writes: batch.to_vec(), ..Commit::default() }).await?;
    }
    Ok(())
}

async fn read_zones(stores: &Stores<'_>) -> Result<BTreeMap<String, Zone>> {
    let well_formed = |value: Value| value["record"].is_object().then_some(value);
    let zones = read(stores, ZONES, well_formed).await?;
    let mut all_settings = read(stores, SETTINGS, well_formed).await?;
    let empty = json!({ "tsig_keys": [], "secondaries": [], "dnssec": null });
    let with_settings = |(key, stored): (String, Value)| {
        let id = stored["record"]["id"].as_str().unwrap_or_default();
        let settings = all_settings.remove(&format!("{SETTINGS}{id}"));
        let settings =
            settings.unwrap_or_else(|| json!({ "kind": "ZoneSettings", "schema": 1, "record": empty }));
        (key, Zone { stored, settings })
    };
    Ok(zones.into_iter().map(with_settings).collect())
}

/// A serial past those that may have followed `serial` within `elapsed_ms`.
fn raise(serial: u32, gap: u64, elapsed_ms: u64) -> u32 {
    let gap = u32::try_from(gap + elapsed_ms / 1_000 * SERIALS_PER_S).unwrap_or(u32::MAX);
    serial.wrapping_add(gap.min(SERIAL_GAP_MAX)).max(1)
}

impl Zone {
    fn text(&self, field: &str) -> &str {
        self.stored["record"][field].as_str().unwrap_or_default()
    }

    fn serial(&self) -> u32 {
        u32::deserialize(&self.stored["record"]["serial"]).unwrap_or_default()
    }

    fn list(&self, setting: &str) -> &[Value] {
        self.settings["record"][setting].as_array().map_or(&[], Vec::as_slice)
    }

    fn project(&self) -> Option<&str> {
        self.settings["record"]["owner"]["project"].as_str()
    }

    fn is_signed(&self) -> bool {
        self.settings["record"]["dnssec"].is_object()
    }

    /// Turns a backup's zone into the one to serve. Returns warnings for the operator.
    fn prepare(
        &mut self,
        key: &str,
        current: Option<&Current>,
        backup_unix_ms: u64,
        now_unix_ms: u64,
    ) -> Vec<String> {
        let name = self.text("name").to_owned();
        let live = current.and_then(|current| current.zones.get(key));
        let is_same = live.is_some_and(|live| live.text("id") == self.text("id"));
        let mut warnings = Vec::new();
        let mut serial = raise(self.serial(), UNKNOWN_SERIAL_GAP, now_unix_ms.saturating_sub(backup_unix_ms));
        if let Some((current, live)) = current.zip(live) {
            let elapsed_ms = now_unix_ms.saturating_sub(current.captured_unix_ms);
            let past_live = raise(live.serial(), KNOWN_SERIAL_GAP, elapsed_ms);
            // A zone that was created again may be behind the serials of its predecessor.
            if is_same || serial.wrapping_sub(past_live) >= SERIAL_GAP_MAX {
                serial = past_live;
            }
            self.keep_access(live);
        } else if !self.list("tsig_keys").is_empty() {
            warnings.push(format!(
                "Warning: zone {name} gets the backup's TSIG keys. Delete any that were revoked since; see: photon dns key list"
            ));
        }
        self.stored["record"]["serial"] = serial.into();
        if let Some(live) = live.filter(|live| is_same || live.is_signed()) {
            self.settings["record"]["dnssec"] = live.settings["record"]["dnssec"].clone();
        } else if self.is_signed() {
            self.settings["record"]["dnssec"]["signed_at_s"] = (now_unix_ms / 1_000).into();
            warnings.push(format!(
                "Warning: the DNSSEC keys of zone {name} may be outdated. Compare the registrar's DS with: photon dns dnssec show"
            ));
        }
        warnings
    }

    /// Takes the current secondaries and TSIG keys. If the zone leaves a project, that project's keys are
    /// revoked, except for transfers to secondaries.
    fn keep_access(&mut self, live: &Zone) {
        let secondaries = live.list("secondaries");
        let mut keys = live.list("tsig_keys").to_vec();
        if live.project().is_some() && live.project() != self.project() {
            keys.retain_mut(|key| {
                if self.list("tsig_keys").iter().any(|old| old["id"] == key["id"]) {
                    return true;
                }
                key["update"] = false.into();
                secondaries.iter().any(|secondary| secondary["key"] == key["name"])
            });
        }
        self.settings["record"]["tsig_keys"] = keys.into();
        self.settings["record"]["secondaries"] = secondaries.into();
    }
}
