//! Restores the newest backup that has the requested data.
//!
//! Only a restore's own checks can tell, because the disks may have data that a backup lacks. They end with
//! [`Unsuitable`] before anything is changed, and the next older backup is tried.

use std::{collections::BTreeSet, fmt, fs};

use anyhow::{Context as _, Error, Result};
use photon_runtime::output::remark;
use photon_up::admin::Workspace;

use super::Restore;
use crate::backup::{
    RESTORE_JOURNAL, format_time, read_json,
    scope::Scope,
    source::{Candidate, Candidates, Opened},
    write_json,
};

/// Names the backup of a restore, so that an interrupted one continues with the same.
const CHOICE_FILE: &str = "restore-choice.json";

/// The backup lacks the requested data, and nothing was changed.
#[derive(Debug)]
pub(crate) struct Unsuitable {
    error: Error,
    /// Whether the backup is restored after all if there is no better one.
    is_last_resort: bool,
}

impl Unsuitable {
    pub(crate) fn because(error: impl Into<Error>) -> Error {
        Error::new(Self { error: error.into(), is_last_resort: false })
    }

    pub(super) fn unless_last_resort(error: Error) -> Error {
        Error::new(Self { error, is_last_resort: true })
    }

    fn reason(&self) -> String {
        let cause = self.error.root_cause();
        let status = cause.downcast_ref::<tonic::Status>();
        status.map_or_else(|| cause.to_string(), |status| status.message().to_owned())
    }
}

impl fmt::Display for Unsuitable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(f)
    }
}

impl std::error::Error for Unsuitable {}

/// Calls `attempt` with one backup after another. Its second argument allows it to prefer an older backup to
/// a partial result.
pub(super) async fn run(
    workspace: &Workspace,
    restore: &Restore,
    attempt: impl AsyncFn(&Opened, bool) -> Result<()>,
) -> Result<()> {
    let file = workspace.data().join(CHOICE_FILE);
    let is_unfinished = || workspace.is_rebuilding() || workspace.data().join(RESTORE_JOURNAL).exists();
    let name = restore.backup_name.as_deref();
    let mut candidates = Candidates::find(workspace, &restore.backup, name, &restore.access).await?;
    if is_unfinished()
        && let Some(earlier) = read_json::<String>(&file)?
        && candidates.list.iter().any(|candidate| candidate.name == earlier)
    {
        candidates.list.retain(|candidate| candidate.name == earlier);
    }
    let try_candidate = async |candidate: &Candidate, may_skip: bool| {
        let backup = Box::pin(candidates.open(workspace, candidate, &restore.only.namespaces())).await?;
        let manifest = &backup.archive.manifest;
        remark(&format!("using backup {} of {}", manifest.name, format_time(manifest.created_unix_ms)));
        if restore.only.name().is_none() && !restore.dry_run {
            write_json(&file, &manifest.name)?;
        }
        attempt(&backup, may_skip).await
    };
    if restore.allow_incomplete {
        name_full_backup(&candidates.list);
    }
    let result = Box::pin(search(&candidates.list, restore.only.name().is_none(), try_candidate)).await;
    if !is_unfinished() && file.exists() {
        fs::remove_file(&file)?;
    }
    result
}

fn name_full_backup(candidates: &[Candidate]) {
    let is_full = |candidate: &Candidate| {
        partial_scope(candidate).is_none()
            && candidate.snapshot.as_ref().is_some_and(|snapshot| snapshot.label.complete)
    };
    if let Some(index @ 1..) = candidates.iter().position(is_full) {
        remark(&format!(
            "The latest backup is partial. For a full one, add: --backup {}",
            candidates[index].name
        ));
    }
}

fn partial_scope(candidate: &Candidate) -> Option<&String> {
    Some(&candidate.snapshot.as_ref()?.label.scope).filter(|scope| **scope != Scope::default().to_string())
}

async fn search(
    candidates: &[Candidate],
    is_whole_cloud: bool,
    attempt: impl AsyncFn(&Candidate, bool) -> Result<()>,
) -> Result<()> {
    let mut first_error = None;
    let mut last_resort = None;
    let mut narrow_scopes = BTreeSet::new();
    for candidate in candidates {
        let name = &candidate.name;
        let scope = partial_scope(candidate).filter(|_| is_whole_cloud);
        // Such a backup would pass only if it is older than the data that its scope leaves out.
        if let Some(scope) = scope.filter(|scope| narrow_scopes.contains(scope)) {
            remark(&format!("skipping backup {name}: it also has only {scope}"));
            continue;
        }
        let Err(error) = attempt(candidate, candidates.len() > 1).await else { return Ok(()) };
        let unsuitable = error.downcast::<Unsuitable>()?;
        if candidates.len() == 1 {
            return Err(unsuitable.error);
        }
        remark(&format!("skipping backup {name}: {}", unsuitable.reason()));
        if unsuitable.error.is::<super::gaps::OutOfScope>() {
            narrow_scopes.extend(scope);
        }
        if unsuitable.is_last_resort {
            last_resort.get_or_insert(candidate);
        }
        first_error.get_or_insert(unsuitable.error);
    }
    if let Some(candidate) = last_resort {
        return attempt(candidate, false).await;
    }
    let error = first_error.context("there are no backups")?;
    Err(error.context(format!("none of the {} backups has the requested data", candidates.len())))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use anyhow::anyhow;

    use super::*;

    /// A candidate's name is its outcome.
    #[tokio::test]
    async fn only_unsuitable_backups_are_skipped() {
        for (names, expected, succeeds) in [
            ("good lacking", "good", true),
            ("lacking partial good good", "lacking partial good", true),
            ("unreachable good", "unreachable", false),
            ("lacking partial lacking", "lacking partial lacking partial", true),
            ("partial", "partial", true),
            ("lacking lacking", "lacking lacking", false),
        ] {
            let candidates: Vec<_> =
                names.split(' ').map(|name| Candidate { name: name.to_owned(), snapshot: None }).collect();
            let attempts = RefCell::new(Vec::new());
            let attempt = async |candidate: &Candidate, may_skip: bool| {
                attempts.borrow_mut().push(candidate.name.clone());
                match candidate.name.as_str() {
                    "lacking" => Err(Unsuitable::because(anyhow!("no bucket"))),
                    "partial" if may_skip => Err(Unsuitable::unless_last_resort(anyhow!("no data"))),
                    "unreachable" => Err(anyhow!("timeout")),
                    _ => Ok(()),
                }
            };
            assert_eq!(search(&candidates, false, attempt).await.is_ok(), succeeds, "{names}");
            assert_eq!(attempts.into_inner().join(" "), expected);
        }
    }
}
