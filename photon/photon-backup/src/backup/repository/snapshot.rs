//! The description of a backup, stored in the tags of a restic snapshot so that `restic copy` keeps it.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use rustic_core::{
    Id, TreeId,
    jiff::{Timestamp, tz::TimeZone},
    repofile::SnapshotFile,
};

use super::{escape, unescape};

const FORMAT_TAG: &str = "photon-format";
const FORMAT: &str = "1";

/// What the caller records about a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Label {
    pub(crate) name: String,
    pub(crate) created_unix_ms: u64,
    /// Distinguishes clouds that share a repository.
    pub(crate) cloud: String,
    /// Distinguishes the restored copies of a cloud. `None` for the original.
    pub(crate) writer: Option<String>,
    pub(crate) schedule: Option<String>,
    /// What the backup covers, for display.
    pub(crate) scope: String,
    /// Whether the backup has everything in its scope.
    pub(crate) complete: bool,
}

/// A finished backup.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) id: String,
    pub(crate) label: Label,
    /// The order of writing, which depends on no clock.
    pub(crate) sequence: u64,
    pub(crate) total_bytes: u64,
    /// What the backup added to the repository, after compression.
    pub(crate) added_bytes: u64,
    pub(super) tree: TreeId,
}

/// Earlier releases ignore the writer, and would expire a copy's backups if these had the tag `schedule`.
fn schedule_tag(has_writer: bool) -> &'static str {
    if has_writer { "writer-schedule" } else { "schedule" }
}

impl Label {
    pub(super) fn apply(&self, file: &mut SnapshotFile, sequence: u64) -> Result<()> {
        file.time = Timestamp::from_millisecond(self.created_unix_ms.try_into()?)?.to_zoned(TimeZone::UTC);
        file.hostname.clone_from(&self.cloud);
        file.program_version = concat!("photon ", env!("CARGO_PKG_VERSION")).to_owned();
        let mut tag = |key: &str, value: &str| file.tags.add(format!("{key}={}", escape(value)));
        tag(FORMAT_TAG, FORMAT);
        tag("name", &self.name);
        tag("cloud", &self.cloud);
        tag("scope", &self.scope);
        tag("sequence", &sequence.to_string());
        tag("complete", &self.complete.to_string());
        if let Some(writer) = &self.writer {
            tag("writer", writer);
        }
        if let Some(schedule) = &self.schedule {
            tag(schedule_tag(self.writer.is_some()), schedule);
        }
        Ok(())
    }
}

impl Snapshot {
    /// Returns `None` for a snapshot of another program.
    pub(super) fn parse(id: Id, file: &SnapshotFile) -> Result<Option<Self>> {
        let tags: BTreeMap<_, _> = file.tags.iter().filter_map(|tag| tag.split_once('=')).collect();
        let Some(format) = tags.get(FORMAT_TAG) else {
            return Ok(None);
        };
        ensure!(*format == FORMAT, "snapshot {id} has format {format}, which needs a newer PhotonCloud");
        let tag = |key: &str| {
            let value = tags.get(key).with_context(|| format!("snapshot {id} lacks the tag `{key}`"))?;
            anyhow::Ok(unescape(value))
        };
        let label = Label {
            name: tag("name")?,
            created_unix_ms: file.time.timestamp().as_millisecond().try_into()?,
            cloud: tag("cloud")?,
            writer: tag("writer").ok(),
            schedule: tag(schedule_tag(tags.contains_key("writer"))).ok(),
            scope: tag("scope")?,
            complete: tag("complete")?.parse()?,
        };
        let summary = file.summary.as_ref();
        Ok(Some(Self {
            id: id.to_hex().to_string(),
            label,
            sequence: tag("sequence")?.parse()?,
            total_bytes: summary.map_or(0, |summary| summary.total_bytes_processed),
            added_bytes: summary.map_or(0, |summary| summary.data_added_packed),
            tree: file.tree,
        }))
    }
}
