//! Finds and reports the data that a restore cannot bring back.

use std::fmt;

use anyhow::{Result, anyhow, ensure};
use photon_runtime::output::remark;

use super::{Cloud, Mode, Restore, Source, Unsuitable, instances, objects};
use crate::{
    backup::{self, scope::Gap},
    outcome::report,
};

/// Maximum number of gaps to print. Further ones are only counted.
const PRINTED_MAX: usize = 200;
pub(super) const UNSAVED: &str = "This backup could not read:";

/// The backup is intact, but was taken without data that the restore needs.
#[derive(Debug)]
pub(super) struct OutOfScope;

impl fmt::Display for OutOfScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("it does not include all data")
    }
}

/// Lists the data that neither the backup nor the disks have. Changes nothing.
pub(super) async fn check(source: &Source<'_>, mode: Mode<'_>, restore: &Restore) -> Result<Vec<Gap>> {
    let mut gaps = Box::pin(objects::missing(source, mode)).await?;
    gaps.extend(Box::pin(instances::missing(source, mode)).await?);
    let mut is_intact = source.unsaved.is_empty();
    if let Some(reader) = source.reader {
        for damage in reader.missing("").await? {
            is_intact = false;
            let subject = match backup::objects::describe(&damage.path) {
                None => backup::instances::describe(reader, &damage.path).await,
                subject => subject,
            };
            gaps.push(Gap::new(subject.unwrap_or(damage.path), damage.reason));
        }
    }
    // A disk consists of many files.
    gaps.dedup_by(|next, first| next.subject == first.subject);
    match mode {
        Mode::NewHost => gaps.extend_from_slice(source.unsaved),
        // The running cloud may still have this data.
        Mode::InPlace(_) => print(UNSAVED, source.unsaved),
    }
    print("The backup lacks:", &gaps);
    // An archive never has data, and restoring it is the first step of a recovery from replicas.
    let is_allowed = restore.allow_incomplete || (source.reader.is_none() && !restore.dry_run);
    if gaps.is_empty() || is_allowed {
        return Ok(gaps);
    }
    let cause = if is_intact { anyhow!(OutOfScope) } else { anyhow!("it is incomplete or damaged") };
    let error = cause.context(
        "the restore would be incomplete, and nothing was changed; attach the old disks, choose another \
         backup, or add --allow-incomplete",
    );
    Err(if source.reader.is_some() { Unsuitable::because(error) } else { error })
}

/// Writes back the data that the disks lack, and returns the gaps that remain.
pub(super) async fn fill(source: &Source<'_>, cloud: &Cloud<'_>) -> Result<Vec<Gap>> {
    // Objects come first, because they include the instances' images.
    let mut gaps = Box::pin(objects::restore_all(source, cloud)).await?;
    gaps.extend(Box::pin(instances::restore_all(source, cloud)).await?);
    Ok(gaps)
}

pub(super) fn print(heading: &str, gaps: &[Gap]) {
    if !gaps.is_empty() {
        remark(heading);
    }
    for gap in gaps.iter().take(PRINTED_MAX) {
        remark(&format!("  {gap}"));
    }
    if gaps.len() > PRINTED_MAX {
        remark(&format!("  and {} more", gaps.len() - PRINTED_MAX));
    }
}

/// Prints `success` only if no gap remains, and fails if gaps remain that are not allowed.
pub(super) fn conclude(gaps: &[Gap], is_allowed: bool, success: &str, hints: &[String]) -> Result<()> {
    print("Not restored:", gaps);
    report(if gaps.is_empty() { success } else { "The restore is incomplete: some data is missing." })?;
    hints.iter().try_for_each(|hint| report(hint))?;
    ensure!(
        gaps.is_empty() || is_allowed,
        "some data was not restored; another backup may have it, see: photon backup list"
    );
    Ok(())
}
