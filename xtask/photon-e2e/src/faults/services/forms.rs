//! Represents the services' records in the history, as short texts unique to each write.
//!
//! Of FlashDNS, a note's key is a name in a zone, and its value the text found there; of LightningSTOR, an object's key, and what its own metadata says.
//! The records of the others are told as they are: a change of one thing writes several of them, and `things` reads what the notes know out of all.

use metadata_store::{Namespace, SERVICES};
use serde_json::Value;

use crate::{
    faults::{check::Event, load::watchers::PAIRS},
    s3,
};

/// The zone that holds the notes' keys as names.
pub(super) const ZONE: &str = "matrix.example";
/// Where FlashDNS keeps the record sets of its zones; the generation of the zone follows.
const RECORD_SETS: &str = "/flashdns/rr/";
/// The zone's own name and the type, around a name in a key of FlashDNS's.
const AROUND: (&str, &str) = ("example.matrix.", "/TXT");
/// Where LightningSTOR keeps the heads of objects; the id of the bucket follows.
const OBJECTS: &str = "/lightningstor/objects/";
/// What stands before a header's value in a head, behind its name: that it is field 2, and text.
const VALUE: u8 = 2 << 3 | 2;

/// Which service writes the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Writer {
    FiberLb,
    FlashDns,
    LightningStor,
    PrismNet,
    PlasmaVmc,
}

/// A service's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::faults) struct Form {
    /// Whose.
    pub(in crate::faults) namespace: Namespace,
    /// Which one that is.
    pub(super) writer: Writer,
}

/// Every service, in the order of the table of namespaces.
pub(in crate::faults) fn forms() -> [Form; 5] {
    let writers =
        [Writer::FiberLb, Writer::FlashDns, Writer::LightningStor, Writer::PrismNet, Writer::PlasmaVmc];
    std::array::from_fn(|number| Form { namespace: SERVICES[number], writer: writers[number] })
}

impl Form {
    /// What the keys of some of the records begin with, which one of the watches is for.
    pub(super) fn part(&self) -> &'static str {
        match self.writer {
            Writer::FiberLb => "balancers/",
            Writer::PrismNet => "ports/",
            Writer::PlasmaVmc => "volumes/",
            Writer::FlashDns | Writer::LightningStor => PAIRS,
        }
    }

    /// What a record says. What is none of the clients' is told as it is, which only the checks of `things` accept.
    pub(super) fn decode(&self, value: &[u8]) -> String {
        let said = match self.writer {
            Writer::LightningStor => in_head(value),
            Writer::FlashDns => in_record_set(value),
            Writer::FiberLb | Writer::PrismNet | Writer::PlasmaVmc => None,
        };
        said.unwrap_or_else(|| String::from_utf8_lossy(value).into_owned())
    }

    /// The note's key of a record; `None`: it is none of the clients'.
    pub(super) fn key(&self, path: &str) -> Option<String> {
        match self.writer {
            Writer::FiberLb | Writer::PrismNet | Writer::PlasmaVmc => {
                path.strip_prefix(self.namespace.prefix).map(str::to_owned)
            }
            Writer::FlashDns => {
                let (_, name) = path.strip_prefix(RECORD_SETS)?.split_once('/')?;
                Some(name.strip_prefix(AROUND.0)?.strip_suffix(AROUND.1)?.replace('.', "/"))
            }
            Writer::LightningStor => Some(path.strip_prefix(OBJECTS)?.split_once('/')?.1.to_owned()),
        }
    }

    /// A change, as the notes have it.
    pub(super) fn event(&self, event: metadata_store::Event) -> Option<Event> {
        let value = event.value.as_deref().map(|value| self.decode(value));
        Some(Event { key: self.key(&event.key)?, value, previous: event.previous.0, meta: None })
    }
}

/// What a record set of texts says.
fn in_record_set(value: &[u8]) -> Option<String> {
    let value = serde_json::from_slice::<Value>(value).ok()?;
    Some(value["record"]["data"][0].as_str()?.trim_matches('"').to_owned())
}

/// What the head of an object says of the write that it comes from: a header that was given with the object.
fn in_head(head: &[u8]) -> Option<String> {
    let name = s3::WRITTEN.as_bytes();
    let at = head.windows(name.len()).position(|part| part == name)?;
    let [VALUE, length, rest @ ..] = &head[at + name.len()..] else { return None };
    String::from_utf8(rest.get(..usize::from(*length))?.to_vec()).ok()
}

/// The name in the zone that stands for a note's key: the first part is the highest label.
pub(super) fn name_of(key: &str) -> String {
    key.rsplit('/').chain([ZONE, ""]).collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_flashdns_are_the_keys_that_they_stand_for() {
        let dns = forms()[1];
        assert_eq!(name_of("register/0-1"), "0-1.register.matrix.example.");
        let key = dns.key("/flashdns/rr/5e1f/example.matrix.register.0-1/TXT");
        assert_eq!(key.as_deref(), Some("register/0-1"));
        assert_eq!(dns.key("/flashdns/rr/5e1f/example.matrix/NS"), None);
        assert_eq!(dns.key("/flashdns/zones/matrix.example."), None);
        let record = br#"{"kind":"RecordSet","schema":1,"record":{"type":"TXT","data":["\"3-17>a\""]}}"#;
        assert_eq!(dns.decode(record), "3-17>a");
    }

    #[test]
    fn records_of_things_are_told_as_they_are() {
        let nets = forms()[3];
        assert_eq!(nets.key("/prismnet/ports/default/5e1f").as_deref(), Some("ports/default/5e1f"));
        let record = r#"{"kind":"NetworkPort","schema":1,"record":{}}"#;
        assert_eq!(nets.decode(record.as_bytes()), record);
        for form in forms() {
            assert!(form.namespace.name.eq_ignore_ascii_case(&format!("{:?}", form.writer)), "{form:?}");
        }
    }

    #[test]
    fn objects_say_in_their_heads_which_write_they_come_from() {
        let objects = forms()[2];
        assert_eq!(objects.key("/lightningstor/objects/5e1f/pair/end").as_deref(), Some("pair/end"));
        assert_eq!(objects.key("/lightningstor/buckets/matrix"), None);
        let header = b"\x01\x03abc\x12\x1a\x0a\x12x-amz-meta-written\x12\x043-17 and the data";
        assert_eq!(objects.decode(header), "3-17");
        assert_eq!(objects.decode(&header[..31]), String::from_utf8_lossy(&header[..31]));
    }
}
