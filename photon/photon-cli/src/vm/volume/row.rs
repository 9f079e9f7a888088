//! A volume in tables, and as JSON with the API's own names.

use std::collections::BTreeMap;

use photon_runtime::output::Row;
use plasmavmc_proto::v1::Volume;
use serde::Serialize;

use crate::{
    dns::display::utc,
    service::{called, names::Names},
    vm::{
        details::{Detail, facts, tags},
        parse::shown,
    },
};

/// A volume, as the API has it.
#[derive(Debug, Serialize)]
pub(super) struct VolumeRow {
    id: String,
    project_id: String,
    name: String,
    description: String,
    size_bytes: u64,
    image_id: String,
    /// What the image and the instance are called, for people.
    #[serde(skip)]
    image: String,
    instance_id: String,
    #[serde(skip)]
    instance: String,
    machine: String,
    copies: Vec<String>,
    tags: BTreeMap<String, String>,
    version: u64,
    created_unix_ms: i64,
}

impl VolumeRow {
    /// `images` and `instances` say what these are called.
    pub(super) fn new(volume: Volume, images: &Names, instances: &Names) -> Self {
        Self {
            image: images.of(&volume.image_id),
            instance: instances.of(&volume.instance_id),
            id: volume.id,
            project_id: volume.project_id,
            name: volume.name,
            description: volume.description,
            size_bytes: volume.size_bytes,
            image_id: volume.image_id,
            instance_id: volume.instance_id,
            machine: volume.machine,
            copies: volume.copies,
            tags: volume.tags.into_iter().collect(),
            version: volume.version,
            created_unix_ms: volume.created_unix_ms,
        }
    }

    /// Everything that people may want to know.
    pub(super) fn facts(&self) -> Vec<Detail> {
        facts([
            ("volume", called(&self.name, &self.id)),
            ("size", shown(self.size_bytes)),
            ("instance", self.instance.clone()),
            (
                "in guests",
                self.id
                    .replace('-', "")
                    .get(12..)
                    .map(|serial| format!("/dev/disk/by-id/virtio-{serial}"))
                    .unwrap_or_default(),
            ),
            ("machine", self.machine.clone()),
            ("copy at", self.copies.join(", ")),
            ("image", self.image.clone()),
            ("tags", tags(&self.tags)),
            ("description", self.description.clone()),
            ("created", format!("{} (UTC)", utc(self.created_unix_ms))),
            ("id", self.id.clone()),
        ])
    }
}

impl Row for VolumeRow {
    const COLUMNS: &'static [&'static str] = &["VOLUME", "SIZE", "INSTANCE", "MACHINE", "IMAGE"];

    fn cells(&self) -> Vec<String> {
        vec![
            called(&self.name, &self.id),
            shown(self.size_bytes),
            self.instance.clone(),
            self.machine.clone(),
            self.image.clone(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_says_who_has_it() {
        let volume = Volume {
            name: "data".to_owned(),
            size_bytes: 100 << 30,
            instance_id: "i".to_owned(),
            machine: "host-1".to_owned(),
            ..Volume::default()
        };
        let instances = [("i".to_owned(), "web".to_owned())].into_iter().collect();
        let row = VolumeRow::new(volume, &Names::default(), &instances);
        assert_eq!(row.cells(), ["data", "100 GiB", "web", "host-1", ""]);
        let facts: Vec<_> = row.facts().iter().map(|fact| fact.cells().join(": ")).collect();
        assert_eq!(facts[..3], ["volume: data", "size: 100 GiB", "instance: web"]);
    }
}
