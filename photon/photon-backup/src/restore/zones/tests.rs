//! Merging a backup's zone with the current one.

use serde_json::{Value, json};

use super::*;

const NOW_MS: u64 = 1_800_000_000_000;

/// Makes a stored ID from a short name.
fn id(name: &str) -> String {
    format!("{:032x}", name.bytes().fold(0, |id, byte| id << 8 | u128::from(byte)))
}

fn zone(name: &str, serial: u32, settings: &Value) -> Zone {
    let soa = json!({
        "primary": "", "mailbox": "", "refresh_s": 1, "retry_s": 1, "expire_s": 1, "minimum_s": 1, "ttl_s": 1,
    });
    let record = json!({
        "id": id(name), "root": id(name), "name": "a.test.", "serial": serial, "soa": soa,
        "record_sets": 1, "created_unix_ms": 0, "change_seq": 1, "later": name,
    });
    let mut all_settings = json!({ "tsig_keys": [], "secondaries": [], "dnssec": null });
    all_settings.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
    let zone = json!({
        "stored": { "kind": "Zone", "schema": 1, "record": record },
        "settings": { "kind": "ZoneSettings", "schema": 1, "record": all_settings },
    });
    serde_json::from_value(zone).unwrap()
}

/// A TSIG key with a field of a later release.
fn key(name: &str, update: bool) -> Value {
    json!({
        "id": id(name), "name": name, "algorithm": "", "sealed_secret": "", "transfer": true, "update": update,
        "names": [], "types": [], "later": name,
    })
}

fn fields(stored: &Stored) -> Value {
    serde_json::to_value(stored).unwrap()["record"].take()
}

fn restore(mut backup: Zone, live: Option<Zone>, age_ms: u64) -> Zone {
    let current =
        live.map(|live| Current { captured_unix_ms: NOW_MS, zones: [("key".to_owned(), live)].into() });
    backup.prepare("key", current.as_ref(), NOW_MS - age_ms, NOW_MS).unwrap();
    backup
}

#[test]
fn serial_passes_the_last_known_one() {
    let serials = [1, 1 << 30, 2_026_123_001, 1 << 31, u32::MAX - 99_999, u32::MAX];
    for (old, new) in serials.into_iter().flat_map(|old| serials.map(|new| (old, new))) {
        for live_id in [None, Some("a"), Some("recreated")] {
            for age_ms in [0, 86_400_000, NOW_MS] {
                let live = live_id.map(|id| zone(id, new, &json!({})));
                let restored = restore(zone("a", old, &json!({})), live, age_ms);
                let serial = restored.decode("key").unwrap().0.serial;
                let step = serial.wrapping_sub(live_id.map_or(old, |_| new));
                assert!(serial != 0 && (100_000..1 << 31).contains(&step), "{old} {new} {serial}");
            }
        }
    }
}

#[test]
fn old_dnssec_keys_return_only_to_a_deleted_zone() {
    let backup = zone("a", 1, &json!({ "dnssec": { "keys": "old", "signed_at_s": 1 } }));
    let redated = json!({ "keys": "old", "signed_at_s": NOW_MS / 1_000 });
    let new = json!({ "keys": "new", "signed_at_s": 2 });
    for (live_id, dnssec, expected) in [
        (Some("a"), &new, &new),
        (Some("a"), &Value::Null, &Value::Null),
        (Some("recreated"), &new, &new),
        (Some("recreated"), &Value::Null, &redated),
        (None, &Value::Null, &redated),
    ] {
        let live = live_id.map(|id| zone(id, 2, &json!({ "dnssec": dnssec })));
        assert_eq!(&fields(&restore(backup.clone(), live, 0).settings)["dnssec"], expected);
    }
}

#[test]
fn project_that_loses_the_zone_cannot_update_it() {
    let backup = zone("a", 1, &json!({ "tsig_keys": [key("revoked", true), key("old", true)] }));
    let settings = json!({
        "tsig_keys": [key("old", true), key("new", true), key("transfer", true)],
        "secondaries": [{ "address": "192.0.2.1:53", "key": "transfer" }],
        "owner": { "project": "b", "is_approved": false },
    });
    let restored = restore(backup, Some(zone("a", 2, &settings)), 0);
    assert_eq!(fields(&restored.settings)["tsig_keys"], json!([key("old", true), key("transfer", false)]));
    assert_eq!(restored.decode("key").unwrap().1.owner, None);
}

#[test]
fn merge_keeps_unknown_fields_of_both_zones() {
    let backup = zone("a", 1, &json!({ "dnssec": { "signed_at_s": 1, "later": "old" }, "later": "backup" }));
    let secondaries = json!([{ "address": "192.0.2.1:53", "key": null, "later": true }]);
    let owner = json!({ "project": "b", "is_approved": false });
    let live = zone("recreated", 2, &json!({ "secondaries": secondaries, "owner": owner }));

    let restored = restore(backup, Some(live), 0);

    let dnssec = json!({ "signed_at_s": NOW_MS / 1_000, "later": "old" });
    let expected =
        json!({ "tsig_keys": [], "secondaries": secondaries, "dnssec": dnssec, "later": "backup" });
    assert_eq!(fields(&restored.settings), expected);
    assert_eq!(fields(&restored.stored)["later"], "a");
}
