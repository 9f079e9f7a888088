//! A cloud of many nodes, and a cloud under bulk load.

use anyhow::Result;

use super::{Run, scripts::script};

/// The variable `PHOTON_E2E_NODES` sets another number of nodes. Thirty need a release build on a small host.
pub(super) async fn thirty_nodes_join_serve_and_fit_in_status(run: Run) -> Result<()> {
    script(run, "large_cloud/thirty_nodes.sh").await
}

pub(super) async fn saturating_s3_load_costs_no_lease_and_no_dns_change(run: Run) -> Result<()> {
    script(run, "large_cloud/saturation.sh").await
}
