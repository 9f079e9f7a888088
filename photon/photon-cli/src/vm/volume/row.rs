//! Table and JSON output for volumes.

use std::collections::BTreeMap;

use photon_runtime::output::Row;
use plasmavmc_proto::v1::Volume;
use serde::Serialize;

use crate::{
    convention::json,
    dns::display::format_utc,
    selection::list::ProjectRow,
    service::{name_or_id, names::Names},
    vm::{
        details::{Detail, detail_lines, tags},
        parse::format_size,
    },
};

/// Output row for a volume, with the API's field names.
#[derive(Debug, Serialize)]
pub(super) struct VolumeRow {
    id: String,
    project_id: String,
    name: String,
    description: String,
    size_bytes: u64,
    image_id: String,
    /// The image's name. Like `instance`, it is only shown in tables.
    #[serde(skip)]
    image: String,
    instance_id: String,
    #[serde(skip)]
    instance: String,
    #[serde(flatten, serialize_with = "json::node")]
    machine: String,
    pool: String,
    copies: Vec<String>,
    deletion_protection: bool,
    tags: BTreeMap<String, String>,
    version: u64,
    created_unix_ms: i64,
}

impl VolumeRow {
    /// Builds a row, resolving IDs to names through `images` and `instances`.
    pub(super) fn new(volume: Volume, images: &Names, instances: &Names) -> Self {
        Self {
            image: images.name_or_id(&volume.image_id),
            instance: instances.name_or_id(&volume.instance_id),
            id: volume.id,
            project_id: volume.project_id,
            name: volume.name,
            description: volume.description,
            size_bytes: volume.size_bytes,
            image_id: volume.image_id,
            instance_id: volume.instance_id,
            machine: volume.machine,
            pool: volume.pool,
            copies: volume.copies,
            deletion_protection: volume.deletion_protection,
            tags: volume.tags.into_iter().collect(),
            version: volume.version,
            created_unix_ms: volume.created_unix_ms,
        }
    }

    /// Returns the fields that `photon vm volume show` prints.
    pub(super) fn details(&self) -> Vec<Detail> {
        let hex_id = self.id.replace('-', "");
        let guest_path = hex_id.get(12..).map(|serial| format!("/dev/disk/by-id/virtio-{serial}"));
        detail_lines([
            ("volume", name_or_id(&self.name, &self.id)),
            ("size", format_size(self.size_bytes)),
            ("instance", self.instance.clone()),
            ("in guests", guest_path.unwrap_or_default()),
            ("node", self.machine.clone()),
            ("pool", self.pool.clone()),
            ("copy at", self.copies.join(", ")),
            ("image", self.image.clone()),
            ("deletion", if self.deletion_protection { "protected" } else { "" }.to_owned()),
            ("tags", tags(&self.tags)),
            ("description", self.description.clone()),
            ("created", format!("{} (UTC)", format_utc(self.created_unix_ms))),
            ("id", self.id.clone()),
        ])
    }
}

impl ProjectRow for VolumeRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for VolumeRow {
    const COLUMNS: &'static [&'static str] = &["VOLUME", "SIZE", "INSTANCE", "NODE", "IMAGE", "POOL"];

    fn cells(&self) -> Vec<String> {
        vec![
            name_or_id(&self.name, &self.id),
            format_size(self.size_bytes),
            self.instance.clone(),
            self.machine.clone(),
            self.image.clone(),
            self.pool.clone(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_row_shows_attached_instance() {
        let volume = Volume {
            name: "data".to_owned(),
            size_bytes: 100 << 30,
            instance_id: "i".to_owned(),
            machine: "host-1".to_owned(),
            pool: "fast".to_owned(),
            ..Volume::default()
        };
        let instances = [("i".to_owned(), "web".to_owned())].into_iter().collect();
        let row = VolumeRow::new(volume, &Names::default(), &instances);
        assert_eq!(row.cells(), ["data", "100 GiB", "web", "host-1", "", "fast"]);
        let details: Vec<_> = row.details().iter().map(|detail| detail.cells().join(": ")).collect();
        assert_eq!(details[..3], ["volume: data", "size: 100 GiB", "instance: web"]);
    }
}
