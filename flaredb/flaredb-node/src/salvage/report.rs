//! Describes what the snapshot of a stopped replica lacks, in the same way for every service.

use std::{io, path::Path};

use bytes::Bytes;
use flaredb_engine::{
    Region,
    salvage::{Damage, KeyRange},
};
use photon_runtime::output::{Output, Row, remark};
use serde::Serialize;

use super::Doubts;

/// The outcome of reading a stopped replica.
#[derive(Debug)]
#[non_exhaustive]
pub struct Report {
    /// The number of log entries that the state includes.
    pub entries: u64,
    /// The number of final entries that the node did not know to be committed.
    pub unconfirmed_entries: u64,
    /// Whether damage has cost the earlier versions of records.
    pub is_history_dropped: bool,
    /// Empty if the state has every write that the replica had.
    pub losses: Vec<Loss>,
}

/// The kind of a [`Loss`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum LossKind {
    /// Records in a damaged part of the database.
    Records,
    /// Records whose replayed writes may have depended on lost data.
    Replayed,
    /// The writes after a log position.
    NewestWrites,
    /// The service's data other than records.
    Settings,
    /// Any record may be affected.
    Everything,
}

/// Data that is missing or unreliable.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Loss {
    /// The kind of data.
    pub kind: LossKind,
    /// `None` for all namespaces.
    pub namespace: Option<String>,
    /// The first affected key, or `None` for the start of the namespace.
    pub first_key: Option<String>,
    /// The last affected key, or `None` for the end of the namespace.
    pub last_key: Option<String>,
    /// The consequence.
    pub detail: String,
}

/// The snapshot was saved, but has losses.
#[derive(Debug, thiserror::Error)]
#[error(
    "{file} was saved, but is incomplete: prefer an intact replica, or check the listed losses after the restore"
)]
#[non_exhaustive]
pub struct Incomplete {
    file: String,
}

impl Incomplete {
    /// The exit code, which tells this outcome from a failure that leaves no file.
    pub const EXIT_CODE: u8 = 2;
}

impl Loss {
    fn everywhere(kind: LossKind, detail: impl Into<String>) -> Self {
        Self { kind, namespace: None, first_key: None, last_key: None, detail: detail.into() }
    }

    pub(super) fn newest_writes(position: u64, cause: &str) -> Self {
        Self::everywhere(
            LossKind::NewestWrites,
            format!("writes after entry {position} may be missing: {cause}"),
        )
    }

    pub(super) fn diverged() -> Self {
        Self::everywhere(
            LossKind::Everything,
            "the replica was quarantined because it differs from the others",
        )
    }
}

impl Row for Loss {
    const COLUMNS: &'static [&'static str] = &["LOSS", "NAMESPACE", "FIRST KEY", "LAST KEY", "DETAIL"];

    fn cells(&self) -> Vec<String> {
        let kind = serde_json::json!(self.kind).as_str().unwrap_or_default().to_owned();
        let cell = |text: &Option<String>, absent: &str| text.as_deref().unwrap_or(absent).to_owned();
        vec![
            kind,
            cell(&self.namespace, "(all)"),
            cell(&self.first_key, "(start)"),
            cell(&self.last_key, "(end)"),
            self.detail.clone(),
        ]
    }
}

impl Report {
    /// Prints a summary to stderr and the losses to stdout, once `file` is saved.
    pub fn print(&self, file: &Path, output: Output) -> io::Result<()> {
        let file = file.display();
        remark(&format!("saved {file} with the writes up to log entry {}", self.entries));
        if self.unconfirmed_entries > 0 {
            let count = self.unconfirmed_entries;
            remark(&format!(
                "that includes {count} final entries which the node did not know to be committed"
            ));
        }
        if self.is_history_dropped {
            remark("the database is damaged, so earlier versions of records were left out");
        }
        if output == Output::Json || !self.losses.is_empty() {
            output.rows(&self.losses)?;
        }
        Ok(())
    }

    /// Fails if there are losses.
    pub fn check_complete(&self, file: &Path) -> Result<(), Incomplete> {
        if self.losses.is_empty() { Ok(()) } else { Err(Incomplete { file: file.display().to_string() }) }
    }
}

/// Lists the losses in the database. Those of namespaces that the log has deleted do not matter.
pub(super) fn describe(
    state: &Region,
    damage: &Damage,
    doubts: &Doubts,
    aux_rows: Option<&str>,
) -> Vec<Loss> {
    let namespaces = state.namespaces();
    let in_range = |kind, range: &KeyRange, detail: &str| {
        let info = namespaces.iter().find(|info| info.id == range.namespace)?;
        Some(Loss {
            namespace: Some(info.name.clone()),
            first_key: range.first.as_ref().map(format_key),
            last_key: range.last.as_ref().map(format_key),
            ..Loss::everywhere(kind, detail)
        })
    };
    let mut losses = Vec::new();
    if damage.catalog {
        let detail =
            "the list of tables or of namespaces is damaged, so any namespace or record may be outdated";
        losses.push(Loss::everywhere(LossKind::Everything, detail));
    }
    let aux_rows = aux_rows.filter(|_| !damage.aux_rows.is_empty());
    losses.extend(aux_rows.map(|detail| Loss::everywhere(LossKind::Settings, detail)));
    for range in &damage.records {
        losses.extend(in_range(LossKind::Records, range, "may be missing, outdated, or back after deletion"));
    }
    let is_listed = |write: &KeyRange| {
        write.first.is_some()
            && write.first == write.last
            && damage.records.iter().any(|lost| lost.overlaps(write))
    };
    for range in doubts.writes.iter().filter(|write| !is_listed(write)) {
        losses.extend(in_range(LossKind::Replayed, range, "a recent write may have had another outcome"));
    }
    losses
}

/// Shows printable UTF-8 unchanged, and escapes other keys.
fn format_key(key: &Bytes) -> String {
    match std::str::from_utf8(key) {
        Ok(text) if !text.contains(char::is_control) => text.to_owned(),
        _ => key.escape_ascii().to_string(),
    }
}
