//! `photon migrate verify`: compares a service's records in both clusters. A lagging copy is not a failure.

use anyhow::Result;
use metadata_store::migrate::{Comparison, Difference, Migration, Phase, Verified};
use serde::Serialize;

use crate::output::{Output, Row, remark};

/// The counts and digests omit the lagging records.
#[derive(Debug, Serialize)]
struct VerifiedRow {
    service: String,
    /// The revision up to which both clusters were compared.
    revision: u64,
    source_records: u64,
    source_digest: String,
    target_records: u64,
    target_digest: String,
    /// The number of records that differ.
    differing: usize,
    /// The number of records whose latest change has not been copied back yet.
    lagging: usize,
    /// The first few differences.
    differences: Vec<Difference>,
}

impl VerifiedRow {
    fn new(service: String, comparison: &Comparison) -> Self {
        let Verified { revision, source, target, differing, differences } = &comparison.verified;
        Self {
            service,
            revision: *revision,
            source_records: source.records(),
            source_digest: source.to_string(),
            target_records: target.records(),
            target_digest: target.to_string(),
            differing: *differing,
            lagging: comparison.lagging,
            differences: differences.clone(),
        }
    }
}

impl Row for VerifiedRow {
    const COLUMNS: &'static [&'static str] =
        &["SERVICE", "REVISION", "CHAINFIRE", "FLAREDB", "DIFFERENT", "LAGGING", "DIGESTS"];

    fn cells(&self) -> Vec<String> {
        // A prefix is enough for a visual comparison.
        let abbreviate = |digest: &str| digest.chars().take(16).collect::<String>();
        vec![
            self.service.clone(),
            self.revision.to_string(),
            self.source_records.to_string(),
            self.target_records.to_string(),
            self.differing.to_string(),
            self.lagging.to_string(),
            format!("{} {}", abbreviate(&self.source_digest), abbreviate(&self.target_digest)),
        ]
    }
}

/// Prints the comparison, and fails if records differ.
pub(super) async fn run(migration: &Migration, service: String, output: Output) -> Result<()> {
    let comparison = migration.compare_clusters().await?;
    output.row(&VerifiedRow::new(service.clone(), &comparison))?;
    // The verdict stands even if the status cannot be read.
    if let Ok(status) = migration.status().await {
        if comparison.lagging > 0 && status.report.is_none() {
            remark(&format!(
                "ChainFire's copy lags, and no process updates it; run: photon migrate resume {service}"
            ));
        }
        if comparison.verified.differing > 0 && status.phase == Phase::Moved {
            remark(
                "ChainFire's copy differs. The service uses FlareDB and is not affected; a rollback mends the \
                 copy first",
            );
        }
    }
    Ok(comparison.verified.check()?)
}
