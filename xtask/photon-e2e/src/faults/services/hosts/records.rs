//! Converts PlasmaVMC's API resources and stored records to a common form, so that they can be compared.

use std::collections::BTreeSet;

use plasmavmc_proto::v1::{Group, Instance, KeyPair, Volume};
use serde_json::Value;

use super::super::resources::{RecordFacts, Resource, field, hash_text, label, name_claims};

const GIB: u64 = 1 << 30;

/// Interprets the record at `path`.
pub(super) fn read(path: &str, record: &Value) -> RecordFacts {
    let mut parts = path.split('/');
    let collection = parts.next().unwrap_or_default();
    let project = parts.next().unwrap_or_default();
    let id = path.rsplit('/').next().unwrap_or_default();
    let identity = (collection, project, id, field(record, "name"));
    match collection {
        "volumes" => volume_facts(identity, record),
        "instances" => instance_facts(identity, record),
        "key-pairs" => name_only_facts(identity, "key_pairs"),
        "groups" => name_only_facts(identity, "groups"),
        "names" => RecordFacts::from_name_record(path, record),
        "homes" => RecordFacts {
            grants: vec![(path.to_owned(), field(record, "id").to_owned())],
            ..RecordFacts::default()
        },
        "reserved" => {
            let ids = ["instances", "volumes"].into_iter().flat_map(|kind| record[kind].as_object());
            let ids = ids.flatten().map(|(id, _)| (reservation_claim(id), id.clone()));
            RecordFacts { grants: ids.collect(), ..RecordFacts::default() }
        }
        _ => RecordFacts::default(),
    }
}

/// A resource's collection, project, ID and name.
type Identity<'a> = (&'a str, &'a str, &'a str, &'a str);

fn volume_facts((collection, project, id, name): Identity<'_>, record: &Value) -> RecordFacts {
    let instance = field(record, "instance");
    let node = field(record, "machine");
    let grants = (!instance.is_empty()).then(|| (volume_claim(project, id), instance.to_owned()));
    RecordFacts {
        text: Some(field(record, "description").to_owned()),
        claims: base_claims((collection, project, id, name), !instance.is_empty() || !node.is_empty()),
        grants: grants.into_iter().collect(),
        counts: vec![
            ("volumes", 1),
            ("volume_gib", record["size_bytes"].as_u64().unwrap_or(0).div_ceil(GIB)),
        ],
        ..RecordFacts::default()
    }
}

fn instance_facts((collection, project, id, name): Identity<'_>, record: &Value) -> RecordFacts {
    let disks = record["disks"].as_array().into_iter().flatten();
    let mut claims = base_claims((collection, project, id, name), true);
    claims.extend(disks.map(|attachment| volume_claim(project, field(attachment, "volume"))));
    let is_deleting = record["is_going"].as_bool().unwrap_or(false);
    let count = |name: &str| record[name].as_u64().unwrap_or(0);
    RecordFacts {
        // Clients treat a deleting instance as gone, even before its node has finished.
        text: (!is_deleting).then(|| field(record, "description").to_owned()),
        claims,
        counts: vec![("instances", 1), ("cpus", count("cpus")), ("memory_mib", count("memory_mib"))],
        ..RecordFacts::default()
    }
}

/// Key pairs and groups have no description, only a name, and never change.
fn name_only_facts(identity: Identity<'_>, kind: &'static str) -> RecordFacts {
    let (_, _, _, name) = identity;
    RecordFacts {
        text: Some(label_from_name(name)),
        is_unversioned: true,
        claims: base_claims(identity, false),
        counts: vec![(kind, 1)],
        ..RecordFacts::default()
    }
}

/// The label of a resource without a description. Its value is the last segment of its name.
pub(super) fn label_from_name(name: &str) -> String {
    label(name, name.rsplit('/').next().unwrap_or_default())
}

/// A resource claims its name, its ID and optionally capacity on a node.
fn base_claims((collection, project, id, name): Identity<'_>, has_reservation: bool) -> BTreeSet<String> {
    let mut claims = name_claims(collection, project, name);
    claims.insert(format!("homes/{id}"));
    claims.extend(has_reservation.then(|| reservation_claim(id)));
    claims
}

/// The claim on a node's capacity. A resource can be on only one node.
fn reservation_claim(id: &str) -> String {
    format!("reservation/{id}")
}

/// An instance's claim on an attached volume.
fn volume_claim(project: &str, volume: &str) -> String {
    format!("volumes/{project}/{volume}")
}

impl From<Volume> for Resource {
    fn from(volume: Volume) -> Self {
        let Volume { id, project_id, name, .. } = &volume;
        let has_reservation = !volume.instance_id.is_empty() || !volume.machine.is_empty();
        Self {
            path: format!("volumes/{project_id}/{id}"),
            version: volume.version,
            claims: base_claims(("volumes", project_id, id, name), has_reservation),
            text: volume.description,
        }
    }
}

impl From<Instance> for Resource {
    fn from(instance: Instance) -> Self {
        let Instance { id, project_id, name, .. } = &instance;
        let mut claims = base_claims(("instances", project_id, id, name), true);
        claims.extend(
            instance.volumes.iter().map(|attachment| volume_claim(project_id, &attachment.volume_id)),
        );
        Self {
            path: format!("instances/{project_id}/{id}"),
            version: instance.version,
            claims,
            text: instance.description,
        }
    }
}

impl From<KeyPair> for Resource {
    fn from(key_pair: KeyPair) -> Self {
        let KeyPair { id, project_id, name, .. } = &key_pair;
        name_only_resource("key-pairs", project_id, id, name)
    }
}

impl From<Group> for Resource {
    fn from(group: Group) -> Self {
        let Group { id, project_id, name, .. } = &group;
        name_only_resource("groups", project_id, id, name)
    }
}

fn name_only_resource(collection: &str, project: &str, id: &str, name: &str) -> Resource {
    Resource {
        path: format!("{collection}/{project}/{id}"),
        version: hash_text(&label_from_name(name)),
        text: label_from_name(name),
        claims: base_claims((collection, project, id, name), false),
    }
}

#[cfg(test)]
mod tests {
    use plasmavmc_proto::v1::AttachedVolume;
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn assert_matches_api(facts: &RecordFacts, resource: &Resource) {
        assert_eq!((facts.text.as_ref(), &facts.claims), (Some(&resource.text), &resource.claims));
    }

    #[test]
    fn instance_record_matches_api() {
        let description = "instances/50-1 50-1";
        let record = |is_deleting: bool| {
            json!({ "name": "instances-50-1", "description": description, "cpus": 2, "memory_mib": 64,
                "disks": [{ "volume": "v", "ends_with_instance": false }], "is_going": is_deleting })
        };
        let resource = Resource::from(Instance {
            id: "i".to_owned(),
            project_id: "default".to_owned(),
            name: "instances-50-1".to_owned(),
            description: description.to_owned(),
            volumes: vec![AttachedVolume { volume_id: "v".to_owned(), ..AttachedVolume::default() }],
            ..Instance::default()
        });
        let facts = read("instances/default/i", &record(false));
        assert_matches_api(&facts, &resource);
        assert_eq!(facts.counts, [("instances", 1), ("cpus", 2), ("memory_mib", 64)]);
        let deleting = read("instances/default/i", &record(true));
        assert_eq!((deleting.text, deleting.claims), (None, facts.claims));
    }

    #[test]
    fn attached_volume_has_reservation_and_owner() {
        let record = json!({ "name": "disk-1", "description": "", "size_bytes": 512, "instance": "i", "machine": null });
        let facts = read("volumes/default/v", &record);
        let resource = Volume {
            id: "v".to_owned(),
            project_id: "default".to_owned(),
            name: "disk-1".to_owned(),
            instance_id: "i".to_owned(),
            ..Volume::default()
        };
        assert_matches_api(&facts, &resource.into());
        assert_eq!(facts.grants, [("volumes/default/v".to_owned(), "i".to_owned())]);
        assert_eq!(facts.counts, [("volumes", 1), ("volume_gib", 1)]);
        let reserved = read("reserved/matrix", &json!({ "instances": { "i": {} }, "volumes": { "v": 1 } }));
        let reservations = ["i", "v"].map(|id| (format!("reservation/{id}"), id.to_owned()));
        assert_eq!(reserved.grants, reservations);
    }

    #[test]
    fn key_pair_label_comes_from_name() {
        let facts = read("key-pairs/default/k", &json!({ "name": "key-pairs/50-1" }));
        let resource = KeyPair {
            id: "k".to_owned(),
            project_id: "default".to_owned(),
            name: "key-pairs/50-1".to_owned(),
            ..KeyPair::default()
        };
        assert_matches_api(&facts, &resource.into());
        assert_eq!(facts.text.as_deref(), Some("key-pairs/50-1 50-1"));
    }
}
