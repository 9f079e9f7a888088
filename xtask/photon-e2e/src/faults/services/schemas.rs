//! Maps the services' stored records to the history's keys and values, which are short strings unique to each
//! write.
//!
//! For FlashDNS, the key is a name in the zone and the value is its TXT data. For LightningSTOR, they are the
//! object's key and a user metadata header. Other services' records pass through unchanged: one API call
//! writes several of them, and the `resources` module interprets them.

use metadata_store::{Namespace, SERVICES};
use serde_json::Value;

use crate::{
    faults::{check::Event, load::watchers::PAIR_PREFIX},
    s3,
};

/// The zone in which workload keys are stored as names.
pub(super) const ZONE: &str = "matrix.example";
/// The prefix of FlashDNS's record sets. The zone's generation follows.
const RECORD_SETS: &str = "/flashdns/rr/";
/// The reversed zone name and the record type, which surround the name in a FlashDNS key.
const NAME_AFFIXES: (&str, &str) = ("example.matrix.", "/TXT");
/// The prefix of LightningSTOR's object metadata. The bucket ID follows.
const OBJECTS: &str = "/lightningstor/objects/";
/// The protobuf tag between a stored header's name and its value: field 2, length-delimited.
const HEADER_VALUE_TAG: u8 = 2 << 3 | 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServiceKind {
    FiberLb,
    FlashDns,
    LightningStor,
    PrismNet,
    PlasmaVmc,
}

/// Describes where a service stores its records and how to decode them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::faults) struct ServiceSchema {
    pub(in crate::faults) namespace: Namespace,
    pub(super) kind: ServiceKind,
}

/// Returns every service's schema, in the order of [`SERVICES`].
pub(in crate::faults) fn schemas() -> [ServiceSchema; 5] {
    let kinds = [
        ServiceKind::FiberLb,
        ServiceKind::FlashDns,
        ServiceKind::LightningStor,
        ServiceKind::PrismNet,
        ServiceKind::PlasmaVmc,
    ];
    std::array::from_fn(|index| ServiceSchema { namespace: SERVICES[index], kind: kinds[index] })
}

impl ServiceSchema {
    /// The key prefix for the watcher that covers only some of the records.
    pub(super) fn watch_prefix(&self) -> &'static str {
        match self.kind {
            ServiceKind::FiberLb => "balancers/",
            ServiceKind::PrismNet => "ports/",
            ServiceKind::PlasmaVmc => "volumes/",
            ServiceKind::FlashDns | ServiceKind::LightningStor => PAIR_PREFIX,
        }
    }

    /// Extracts the workload value from a record. Other records are returned verbatim, and only the
    /// `resources` checks accept those.
    pub(super) fn decode(&self, value: &[u8]) -> String {
        let decoded = match self.kind {
            ServiceKind::LightningStor => object_write_id(value),
            ServiceKind::FlashDns => txt_value(value),
            ServiceKind::FiberLb | ServiceKind::PrismNet | ServiceKind::PlasmaVmc => None,
        };
        decoded.unwrap_or_else(|| String::from_utf8_lossy(value).into_owned())
    }

    /// Returns the workload key of a record, or `None` if the record is not part of the workload.
    pub(super) fn key(&self, path: &str) -> Option<String> {
        match self.kind {
            ServiceKind::FiberLb | ServiceKind::PrismNet | ServiceKind::PlasmaVmc => {
                path.strip_prefix(self.namespace.prefix).map(str::to_owned)
            }
            ServiceKind::FlashDns => {
                let (_, name) = path.strip_prefix(RECORD_SETS)?.split_once('/')?;
                Some(name.strip_prefix(NAME_AFFIXES.0)?.strip_suffix(NAME_AFFIXES.1)?.replace('.', "/"))
            }
            ServiceKind::LightningStor => Some(path.strip_prefix(OBJECTS)?.split_once('/')?.1.to_owned()),
        }
    }

    /// Converts a store event to a history event.
    pub(super) fn event(&self, event: metadata_store::Event) -> Option<Event> {
        let value = event.value.as_deref().map(|value| self.decode(value));
        Some(Event { key: self.key(&event.key)?, value, previous: event.previous.0, meta: None })
    }
}

fn txt_value(value: &[u8]) -> Option<String> {
    let value = serde_json::from_slice::<Value>(value).ok()?;
    Some(value["record"]["data"][0].as_str()?.trim_matches('"').to_owned())
}

/// Extracts the user metadata header that identifies the write from an object's stored metadata.
fn object_write_id(head: &[u8]) -> Option<String> {
    let name = s3::WRITE_ID_HEADER.as_bytes();
    let offset = head.windows(name.len()).position(|part| part == name)?;
    let [HEADER_VALUE_TAG, length, rest @ ..] = &head[offset + name.len()..] else { return None };
    String::from_utf8(rest.get(..usize::from(*length))?.to_vec()).ok()
}

/// Returns the DNS name for a workload key. The key's first segment becomes the label next to the zone.
pub(super) fn dns_name(key: &str) -> String {
    key.rsplit('/').chain([ZONE, ""]).collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_names_map_to_workload_keys() {
        let dns = schemas()[1];
        assert_eq!(dns_name("register/0-1"), "0-1.register.matrix.example.");
        let key = dns.key("/flashdns/rr/5e1f/example.matrix.register.0-1/TXT");
        assert_eq!(key.as_deref(), Some("register/0-1"));
        assert_eq!(dns.key("/flashdns/rr/5e1f/example.matrix/NS"), None);
        assert_eq!(dns.key("/flashdns/zones/matrix.example."), None);
        let record = br#"{"kind":"RecordSet","schema":1,"record":{"type":"TXT","data":["\"3-17>a\""]}}"#;
        assert_eq!(dns.decode(record), "3-17>a");
    }

    #[test]
    fn resource_records_pass_through_unchanged() {
        let nets = schemas()[3];
        assert_eq!(nets.key("/prismnet/ports/default/5e1f").as_deref(), Some("ports/default/5e1f"));
        let record = r#"{"kind":"NetworkPort","schema":1,"record":{}}"#;
        assert_eq!(nets.decode(record.as_bytes()), record);
        for schema in schemas() {
            assert!(schema.namespace.name.eq_ignore_ascii_case(&format!("{:?}", schema.kind)), "{schema:?}");
        }
    }

    #[test]
    fn object_metadata_identifies_write() {
        let objects = schemas()[2];
        assert_eq!(objects.key("/lightningstor/objects/5e1f/pair/end").as_deref(), Some("pair/end"));
        assert_eq!(objects.key("/lightningstor/buckets/matrix"), None);
        let header = b"\x01\x03abc\x12\x1a\x0a\x12x-amz-meta-written\x12\x043-17 and the data";
        assert_eq!(objects.decode(header), "3-17");
        assert_eq!(objects.decode(&header[..31]), String::from_utf8_lossy(&header[..31]));
    }
}
