//! Volumes, instances, key pairs and groups, as the API tells them and as their records do. Both forms are read here, so that one can be held against
//! the other. Pure.

use std::collections::BTreeSet;

use plasmavmc_proto::v1::{Group, Instance, KeyPair, Volume};
use serde_json::Value;

use super::super::resources::{Said, Thing, field, named, number_of, text};

const GIB: u64 = 1 << 30;

/// What the record at a path says.
pub(super) fn read(path: &str, record: &Value) -> Said {
    let mut parts = path.split('/');
    let (folder, project) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let id = path.rsplit('/').next().unwrap_or_default();
    let own = (folder, project, id, field(record, "name"));
    match folder {
        "volumes" => of_volume(own, record),
        "instances" => of_instance(own, record),
        "key-pairs" => of_name_alone(own, "key_pairs"),
        "groups" => of_name_alone(own, "groups"),
        "names" => Said::of_name(path, record),
        "homes" => Said { gives: vec![(path.to_owned(), field(record, "id").to_owned())], ..Said::default() },
        "reserved" => {
            let ids = ["instances", "volumes"].into_iter().flat_map(|kind| record[kind].as_object());
            let ids = ids.flatten().map(|(id, _)| (room(id), id.clone()));
            Said { gives: ids.collect(), ..Said::default() }
        }
        _ => Said::default(),
    }
}

/// Where a thing is, its id and its name.
type Own<'a> = (&'a str, &'a str, &'a str, &'a str);

fn of_volume((folder, project, id, name): Own<'_>, record: &Value) -> Said {
    let (instance, machine) = (field(record, "instance"), field(record, "machine"));
    let gives = (!instance.is_empty()).then(|| (disk(project, id), instance.to_owned()));
    Said {
        text: Some(field(record, "description").to_owned()),
        has: has((folder, project, id, name), !instance.is_empty() || !machine.is_empty()),
        gives: gives.into_iter().collect(),
        counts: vec![
            ("volumes", 1),
            ("volume_gib", record["size_bytes"].as_u64().unwrap_or(0).div_ceil(GIB)),
        ],
        ..Said::default()
    }
}

fn of_instance((folder, project, id, name): Own<'_>, record: &Value) -> Said {
    let disks = record["disks"].as_array().into_iter().flatten();
    let mut has = has((folder, project, id, name), true);
    has.extend(disks.map(|own| disk(project, field(own, "volume"))));
    let is_going = record["is_going"].as_bool().unwrap_or(false);
    let count = |name: &str| record[name].as_u64().unwrap_or(0);
    Said {
        // For clients, it is gone. Its machine may take its time.
        text: (!is_going).then(|| field(record, "description").to_owned()),
        has,
        counts: vec![("instances", 1), ("cpus", count("cpus")), ("memory_mib", count("memory_mib"))],
        ..Said::default()
    }
}

/// Neither key pairs nor groups say more of themselves than their names, and they never change.
fn of_name_alone(own: Own<'_>, kind: &'static str) -> Said {
    let (_, _, _, name) = own;
    Said {
        text: Some(noted(name)),
        is_undated: true,
        has: has(own, false),
        counts: vec![(kind, 1)],
        ..Said::default()
    }
}

/// What a thing says that has a name alone: the value is the end of the key.
pub(super) fn noted(name: &str) -> String {
    text(name, name.rsplit('/').next().unwrap_or_default())
}

/// Its name and its id, and room at a machine.
fn has((folder, project, id, name): Own<'_>, has_room: bool) -> BTreeSet<String> {
    let mut has = named(folder, project, name);
    has.insert(format!("homes/{id}"));
    has.extend(has_room.then(|| room(id)));
    has
}

/// What a thing has at a machine. It is at one only.
fn room(id: &str) -> String {
    format!("room/{id}")
}

/// What an instance has that has this volume.
fn disk(project: &str, volume: &str) -> String {
    format!("volumes/{project}/{volume}")
}

impl From<Volume> for Thing {
    fn from(volume: Volume) -> Self {
        let Volume { id, project_id, name, .. } = &volume;
        let has_room = !volume.instance_id.is_empty() || !volume.machine.is_empty();
        Self {
            path: format!("volumes/{project_id}/{id}"),
            version: volume.version,
            has: has(("volumes", project_id, id, name), has_room),
            text: volume.description,
        }
    }
}

impl From<Instance> for Thing {
    fn from(instance: Instance) -> Self {
        let Instance { id, project_id, name, .. } = &instance;
        let mut has = has(("instances", project_id, id, name), true);
        has.extend(instance.volumes.iter().map(|own| disk(project_id, &own.volume_id)));
        Self {
            path: format!("instances/{project_id}/{id}"),
            version: instance.version,
            has,
            text: instance.description,
        }
    }
}

impl From<KeyPair> for Thing {
    fn from(key_pair: KeyPair) -> Self {
        let KeyPair { id, project_id, name, .. } = &key_pair;
        alone("key-pairs", (project_id, id, name))
    }
}

impl From<Group> for Thing {
    fn from(group: Group) -> Self {
        let Group { id, project_id, name, .. } = &group;
        alone("groups", (project_id, id, name))
    }
}

fn alone(folder: &str, (project, id, name): (&str, &str, &str)) -> Thing {
    Thing {
        path: format!("{folder}/{project}/{id}"),
        version: number_of(&noted(name)),
        text: noted(name),
        has: has((folder, project, id, name), false),
    }
}

#[cfg(test)]
mod tests {
    use plasmavmc_proto::v1::AttachedVolume;
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn same(said: &Said, told: &Thing) {
        assert_eq!((said.text.as_ref(), &said.has), (Some(&told.text), &told.has));
    }

    #[test]
    fn instance_is_the_same_in_its_record_and_in_the_api() {
        let description = "instances/50-1 50-1";
        let record = |is_going: bool| {
            json!({ "name": "instances-50-1", "description": description, "cpus": 2, "memory_mib": 64,
                "disks": [{ "volume": "v", "ends_with_instance": false }], "is_going": is_going })
        };
        let told = Thing::from(Instance {
            id: "i".to_owned(),
            project_id: "default".to_owned(),
            name: "instances-50-1".to_owned(),
            description: description.to_owned(),
            volumes: vec![AttachedVolume { volume_id: "v".to_owned(), ..AttachedVolume::default() }],
            ..Instance::default()
        });
        let said = read("instances/default/i", &record(false));
        same(&said, &told);
        assert_eq!(said.counts, [("instances", 1), ("cpus", 2), ("memory_mib", 64)]);
        let going = read("instances/default/i", &record(true));
        assert_eq!((going.text, going.has), (None, said.has));
    }

    #[test]
    fn volume_of_an_instance_takes_room_and_says_whose_it_is() {
        let record = json!({ "name": "disk-1", "description": "", "size_bytes": 512, "instance": "i", "machine": null });
        let said = read("volumes/default/v", &record);
        let told = Volume {
            id: "v".to_owned(),
            project_id: "default".to_owned(),
            name: "disk-1".to_owned(),
            instance_id: "i".to_owned(),
            ..Volume::default()
        };
        same(&said, &told.into());
        assert_eq!(said.gives, [("volumes/default/v".to_owned(), "i".to_owned())]);
        assert_eq!(said.counts, [("volumes", 1), ("volume_gib", 1)]);
        let reserved = read("reserved/matrix", &json!({ "instances": { "i": {} }, "volumes": { "v": 1 } }));
        let rooms = ["i", "v"].map(|id| (format!("room/{id}"), id.to_owned()));
        assert_eq!(reserved.gives, rooms);
    }

    #[test]
    fn key_pair_is_known_by_its_name() {
        let said = read("key-pairs/default/k", &json!({ "name": "key-pairs/50-1" }));
        let told = KeyPair {
            id: "k".to_owned(),
            project_id: "default".to_owned(),
            name: "key-pairs/50-1".to_owned(),
            ..KeyPair::default()
        };
        same(&said, &told.into());
        assert_eq!(said.text.as_deref(), Some("key-pairs/50-1 50-1"));
    }
}
