//! Merging a backup's zone with the current one.

use super::*;

const NOW_MS: u64 = 1_800_000_000_000;

fn zone(id: &str, serial: u32, settings: &Value) -> Zone {
    let stored = json!({ "record": { "id": id, "name": "a.test.", "serial": serial } });
    Zone { stored, settings: json!({ "record": settings }) }
}

fn restore(mut backup: Zone, live: Option<Zone>, age_ms: u64) -> Zone {
    let current =
        live.map(|live| Current { captured_unix_ms: NOW_MS, zones: [("key".to_owned(), live)].into() });
    backup.prepare("key", current.as_ref(), NOW_MS - age_ms, NOW_MS);
    backup
}

#[test]
fn serial_passes_the_last_known_one() {
    let serials = [1, 1 << 30, 2_026_123_001, 1 << 31, u32::MAX - 99_999, u32::MAX];
    for (old, new) in serials.into_iter().flat_map(|old| serials.map(|new| (old, new))) {
        for live_id in [None, Some("a"), Some("recreated")] {
            for age_ms in [0, 86_400_000, NOW_MS] {
                let live = live_id.map(|id| zone(id, new, &json!({})));
                let serial = restore(zone("a", old, &json!({})), live, age_ms).serial();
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
    let new = json!({ "keys": "new" });
    for (live_id, dnssec, expected) in [
        (Some("a"), &new, &new),
        (Some("a"), &Value::Null, &Value::Null),
        (Some("recreated"), &new, &new),
        (Some("recreated"), &Value::Null, &redated),
        (None, &Value::Null, &redated),
    ] {
        let live = live_id.map(|id| zone(id, 2, &json!({ "dnssec": dnssec })));
        assert_eq!(&restore(backup.clone(), live, 0).settings["record"]["dnssec"], expected);
    }
}

#[test]
fn project_that_loses_the_zone_cannot_update_it() {
    let key = |name, update| json!({ "id": name, "name": name, "update": update });
    let backup = zone("a", 1, &json!({ "tsig_keys": [key("revoked", true), key("old", true)] }));
    let settings = json!({
        "tsig_keys": [key("old", true), key("new", true), key("transfer", true)],
        "secondaries": [{ "key": "transfer" }],
        "owner": { "project": "b" },
    });
    let restored = restore(backup, Some(zone("a", 2, &settings)), 0);
    assert_eq!(restored.list("tsig_keys"), [key("old", true), key("transfer", false)]);
    assert_eq!(restored.project(), None);
}
