//! A reader's view of the registry: turns records and their changes into callable instances. Pure.

use std::collections::{BTreeMap, BTreeSet};

use chainfire_proto::mvccpb::{Event, KeyValue, event::EventType};

use super::{
    instance::{Health, Instance},
    keys::{self, RegistryKey},
    verdict::Verdict,
};
use crate::Error;

/// Maximum number of records in a catalog.
const RECORDS_MAX: usize = 100_000;

/// The registered instances and the nodes that are marked down.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    /// Keyed by service name and instance ID.
    instances: BTreeMap<(String, String), Instance>,
    /// Keyed by node name.
    verdicts: BTreeMap<String, Verdict>,
}

impl Catalog {
    /// All registered instances, including unavailable ones.
    pub fn instances(&self) -> impl Iterator<Item = &Instance> {
        self.instances.values()
    }

    /// The instances that report themselves healthy and whose node is not marked down.
    pub fn available(&self) -> impl Iterator<Item = &Instance> {
        self.instances().filter(|instance| self.is_available(instance))
    }

    /// Whether the instance is healthy and its node is not marked down.
    pub fn is_available(&self, instance: &Instance) -> bool {
        instance.health == Health::Passing && !self.verdicts.contains_key(&instance.node)
    }

    /// The verdict that marks `node` as down, if any.
    pub fn verdict(&self, node: &str) -> Option<&Verdict> {
        self.verdicts.get(node)
    }

    /// All verdicts.
    pub fn verdicts(&self) -> impl Iterator<Item = &Verdict> {
        self.verdicts.values()
    }

    /// The names of the services that have an instance.
    pub fn services(&self) -> BTreeSet<&str> {
        self.instances.keys().map(|(service, _)| service.as_str()).collect()
    }

    /// Inserts or replaces a record. A malformed record is treated as absent: readers do not repair it, and
    /// the other records remain valid.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the catalog exceeds its record limit.
    pub fn put(&mut self, record: &KeyValue) -> Result<(), Error> {
        match keys::parse_key(&record.key) {
            Some(RegistryKey::Instance { service, id }) => {
                let key = (service.to_owned(), id.to_owned());
                match Instance::decode(service, id, &record.value) {
                    Ok(instance) => drop(self.instances.insert(key, instance)),
                    Err(error) => {
                        self.instances.remove(&key);
                        tracing::warn!(service, id, %error, "ignoring a malformed registry record");
                    }
                }
            }
            Some(RegistryKey::Verdict { node }) => {
                self.verdicts.remove(node);
                match serde_json::from_slice::<Verdict>(&record.value) {
                    Ok(verdict) if verdict.node == node => {
                        drop(self.verdicts.insert(node.to_owned(), verdict))
                    }
                    Ok(_) => tracing::warn!(node, "ignoring a verdict whose node does not match its key"),
                    Err(error) => tracing::warn!(node, %error, "ignoring a malformed verdict"),
                }
            }
            None => {}
        }
        if self.instances.len() + self.verdicts.len() > RECORDS_MAX {
            let message = format!("the registry holds over {RECORDS_MAX} records");
            return Err(Error::TooLarge { message });
        }
        Ok(())
    }

    /// Applies a watch event.
    ///
    /// # Errors
    /// Same as [`Catalog::put`].
    pub fn apply(&mut self, event: &Event) -> Result<(), Error> {
        let Some(record) = &event.kv else { return Ok(()) };
        if event.r#type() == EventType::Put {
            return self.put(record);
        }
        match keys::parse_key(&record.key) {
            Some(RegistryKey::Instance { service, id }) => {
                self.instances.remove(&(service.to_owned(), id.to_owned()));
            }
            Some(RegistryKey::Verdict { node }) => drop(self.verdicts.remove(node)),
            None => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instance(id: &str, node: &str) -> Instance {
        Instance::new("flaredb", id, node, "10.0.0.1:1")
    }

    fn record(key: String, value: Vec<u8>) -> KeyValue {
        KeyValue { key: key.into(), value: value.into(), ..KeyValue::default() }
    }

    fn put(catalog: &mut Catalog, instance: &Instance) {
        catalog.put(&record(instance.key(), instance.encode().unwrap())).unwrap();
    }

    fn verdict(node: &str) -> KeyValue {
        let verdict = Verdict { node: node.to_owned(), since_ms: 1, judge: "a".to_owned() };
        record(Verdict::key_of(node), serde_json::to_vec(&verdict).unwrap())
    }

    fn delete(catalog: &mut Catalog, kv: KeyValue) {
        catalog.apply(&Event { r#type: EventType::Delete.into(), kv: Some(kv), prev_kv: None }).unwrap();
    }

    fn available(catalog: &Catalog) -> Vec<&str> {
        catalog.available().map(|instance| instance.id.as_str()).collect()
    }

    #[test]
    fn verdict_hides_existing_and_new_instances_on_node() {
        let mut catalog = Catalog::default();
        put(&mut catalog, &instance("a", "host-1"));
        put(&mut catalog, &instance("b", "host-2"));
        catalog.put(&verdict("host-1")).unwrap();
        assert_eq!(available(&catalog), ["b"]);
        put(&mut catalog, &instance("c", "host-1"));
        assert_eq!(available(&catalog), ["b"]);
        delete(&mut catalog, verdict("host-1"));
        assert_eq!(available(&catalog), ["a", "b", "c"]);
        delete(&mut catalog, record(instance("a", "").key(), Vec::new()));
        assert_eq!(available(&catalog), ["b", "c"]);
    }

    #[test]
    fn failing_instance_is_unavailable() {
        let mut catalog = Catalog::default();
        put(&mut catalog, &Instance { health: Health::Failing, ..instance("a", "host-1") });
        assert_eq!((available(&catalog).len(), catalog.instances().count()), (0, 1));
    }

    #[test]
    fn malformed_record_removes_only_its_instance() {
        let mut catalog = Catalog::default();
        put(&mut catalog, &instance("a", "host-1"));
        put(&mut catalog, &instance("b", "host-1"));
        catalog.put(&record(instance("a", "").key(), b"?".to_vec())).unwrap();
        catalog.put(&record(Verdict::key_of("host-1"), b"?".to_vec())).unwrap();
        assert_eq!(available(&catalog), ["b"]);
    }

    #[test]
    fn malformed_verdict_clears_previous_verdict() {
        let mut catalog = Catalog::default();
        put(&mut catalog, &instance("a", "host-1"));
        for value in [b"?".to_vec(), verdict("host-2").value.to_vec()] {
            catalog.put(&verdict("host-1")).unwrap();
            catalog.put(&record(Verdict::key_of("host-1"), value)).unwrap();
            assert_eq!(available(&catalog), ["a"]);
        }
    }
}
