//! Compares `photon doctor` and `photon node check` with real power cuts, after random actions and faults.

use anyhow::Result;

use super::{Run, scripts::run_script};

pub(super) async fn power_cuts_match_doctor_and_node_check(run: Run) -> Result<()> {
    run_script(run.dir.clone(), "predictions/run.sh", vec![("SEED", run.seed.to_string())]).await
}
