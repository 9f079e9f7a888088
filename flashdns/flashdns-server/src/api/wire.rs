//! Conversions between API messages and stored records.

use flashdns_proto::v1;
use metadata_store::Version;

use crate::{
    metadata::records::{ChangeRecord, RecordSetRecord, SoaRecord},
    text,
};

pub(super) fn soa(record: SoaRecord) -> v1::Soa {
    let SoaRecord { primary, mailbox, refresh_s, retry_s, expire_s, minimum_s, ttl_s } = record;
    v1::Soa { primary, mailbox, refresh_s, retry_s, expire_s, minimum_s, ttl_s }
}

pub(super) fn record_set(record: RecordSetRecord, version: Version) -> v1::RecordSet {
    let RecordSetRecord { name, rtype, ttl_s, data } = text::for_display(record);
    v1::RecordSet { name, r#type: rtype, ttl_s, data, version: version.0, owner: String::new() }
}

pub(super) fn change(record: ChangeRecord) -> v1::Change {
    // Report version 0, since a historical version is useless as a precondition.
    let sets = |sets: Vec<RecordSetRecord>| sets.into_iter().map(|set| record_set(set, Version(0))).collect();
    v1::Change {
        serial: record.serial,
        at_unix_ms: record.at_unix_ms,
        actor: record.actor,
        comment: record.comment,
        removed: sets(record.removed),
        added: sets(record.added),
        unlisted: record.unlisted,
    }
}

/// Merges the requested SOA fields over `fallback`. In `requested`, 0 or an empty string means unset; in
/// `times`, 0 is a real value.
pub(super) fn soa_record(
    requested: Option<v1::Soa>,
    times: Option<v1::SoaTimes>,
    fallback: SoaRecord,
) -> SoaRecord {
    let requested = requested.unwrap_or_default();
    let times = times.unwrap_or_default();
    let text = |requested: String, fallback| if requested.is_empty() { fallback } else { requested };
    let number = |time: Option<u32>, requested: u32, fallback: u32| {
        time.unwrap_or(if requested == 0 { fallback } else { requested })
    };
    SoaRecord {
        primary: text(requested.primary, fallback.primary),
        mailbox: text(requested.mailbox, fallback.mailbox),
        refresh_s: number(times.refresh_s, requested.refresh_s, fallback.refresh_s),
        retry_s: number(times.retry_s, requested.retry_s, fallback.retry_s),
        expire_s: number(times.expire_s, requested.expire_s, fallback.expire_s),
        minimum_s: number(times.minimum_s, requested.minimum_s, fallback.minimum_s),
        ttl_s: number(times.ttl_s, requested.ttl_s, fallback.ttl_s),
    }
}
