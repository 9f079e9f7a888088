//! Table and JSON output for images. JSON uses the API's field names.

use std::collections::BTreeMap;

use photon_runtime::output::Row;
use plasmavmc_proto::v1::Image;
use serde::Serialize;

use crate::{
    dns::display::format_utc,
    selection::list::ProjectRow,
    service::name_or_id,
    vm::{
        details::{Detail, detail_lines, tags},
        parse::{MIB, format_size},
    },
};

#[derive(Debug, Serialize)]
pub(super) struct ImageRow {
    id: String,
    project_id: String,
    name: String,
    description: String,
    format: &'static str,
    stored_bytes: u64,
    disk_bytes: u64,
    sha256: String,
    is_public: bool,
    memory_mib_min: u32,
    kernel_arguments: String,
    tags: BTreeMap<String, String>,
    version: u64,
    created_unix_ms: i64,
}

impl From<Image> for ImageRow {
    fn from(image: Image) -> Self {
        Self {
            format: image.format().as_str_name().trim_start_matches("IMAGE_FORMAT_"),
            id: image.id,
            project_id: image.project_id,
            name: image.name,
            description: image.description,
            stored_bytes: image.stored_bytes,
            disk_bytes: image.disk_bytes,
            sha256: image.sha256,
            is_public: image.is_public,
            memory_mib_min: image.memory_mib_min,
            kernel_arguments: image.kernel_arguments,
            tags: image.tags.into_iter().collect(),
            version: image.version,
            created_unix_ms: image.created_unix_ms,
        }
    }
}

impl ImageRow {
    pub(super) fn display_name(&self) -> String {
        name_or_id(&self.name, &self.id)
    }

    /// Formats the size of a disk created from the image. Empty if the image has no disk.
    fn disk_size(&self) -> String {
        if self.disk_bytes == 0 { String::new() } else { format_size(self.disk_bytes) }
    }

    fn visibility(&self) -> String {
        if self.is_public { "all projects" } else { "its project" }.to_owned()
    }

    /// Returns the rows of `photon image show`.
    pub(super) fn details(&self) -> Vec<Detail> {
        let memory = match self.memory_mib_min {
            0 => String::new(),
            mib => format!("at least {}", format_size(u64::from(mib) * MIB)),
        };
        detail_lines([
            ("image", self.display_name()),
            ("format", self.format.to_ascii_lowercase()),
            ("disk", self.disk_size()),
            ("memory", memory),
            ("kernel arguments", self.kernel_arguments.clone()),
            ("for", self.visibility()),
            ("stored", format_size(self.stored_bytes)),
            ("sha256", self.sha256.clone()),
            ("tags", tags(&self.tags)),
            ("description", self.description.clone()),
            ("created", format!("{} (UTC)", format_utc(self.created_unix_ms))),
            ("id", self.id.clone()),
        ])
    }
}

impl ProjectRow for ImageRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for ImageRow {
    const COLUMNS: &'static [&'static str] = &["IMAGE", "FORMAT", "DISK", "STORED", "FOR", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.display_name(),
            self.format.to_ascii_lowercase(),
            self.disk_size(),
            format_size(self.stored_bytes),
            self.visibility(),
            self.description.clone(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use plasmavmc_proto::v1::ImageFormat;

    use super::*;

    #[test]
    fn row_shows_format_sizes_and_visibility() {
        let image = Image {
            name: "debian".to_owned(),
            format: ImageFormat::Qcow2.into(),
            stored_bytes: 350 << 20,
            disk_bytes: 3 << 30,
            is_public: true,
            memory_mib_min: 512,
            ..Image::default()
        };
        let row = ImageRow::from(image);
        assert_eq!(row.cells(), ["debian", "qcow2", "3 GiB", "350 MiB", "all projects", ""]);
        let facts = row.details().iter().map(|fact| fact.cells().join(": ")).collect::<Vec<_>>().join("\n");
        expect_test::expect![[r#"
            image: debian
            format: qcow2
            disk: 3 GiB
            memory: at least 512 MiB
            for: all projects
            stored: 350 MiB
            created: 1970-01-01 00:00:00 (UTC)"#]]
        .assert_eq(&facts);
        assert_eq!(serde_json::to_value(&row).unwrap()["format"], "QCOW2");
    }
}
