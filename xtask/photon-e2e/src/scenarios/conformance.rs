//! Runs the metadata store's conformance suite against each real backend.

mod cluster;
mod embedded;
mod etcd;

use anyhow::{Result, ensure};
use metadata_store::{
    Namespace,
    conformance::{self, Harness},
};

use self::{cluster::Cluster, embedded::Embedded, etcd::EtcdHarness};
use super::{Run, print_note};

/// The namespace that the suite writes to.
const NAMESPACE: Namespace = Namespace { name: "fiberlb", prefix: "/fiberlb/" };

/// The in-process store. A crash is simulated by reopening a copy of its directory.
pub(super) async fn embedded_backend_passes_the_conformance_suite(run: Run) -> Result<()> {
    run_suite("embedded", &Embedded::new(&run.dir), run.seed).await
}

/// One FlareDB node, crashed by SIGKILL.
pub(super) async fn flaredb_with_one_node_passes_the_conformance_suite(run: Run) -> Result<()> {
    run_suite("FlareDB, 1 node", &Cluster::start(&run.dir, 1).await?, run.seed).await
}

/// Three FlareDB nodes, all crashed at once by SIGKILL.
pub(super) async fn flaredb_with_three_nodes_passes_the_conformance_suite(run: Run) -> Result<()> {
    run_suite("FlareDB, 3 nodes", &Cluster::start(&run.dir, 3).await?, run.seed).await
}

/// One etcd process, crashed by SIGKILL.
pub(super) async fn chainfire_backend_with_one_etcd_passes_the_conformance_suite(run: Run) -> Result<()> {
    run_suite("etcd, 1 node", &EtcdHarness::etcd(&run.dir, 1).await?, run.seed).await
}

/// Three etcd processes, all crashed at once by SIGKILL.
pub(super) async fn chainfire_backend_with_three_etcds_passes_the_conformance_suite(run: Run) -> Result<()> {
    run_suite("etcd, 3 nodes", &EtcdHarness::etcd(&run.dir, 3).await?, run.seed).await
}

/// Three nodes of ChainFire, all crashed at once by SIGKILL.
pub(super) async fn chainfire_backend_with_three_chainfires_passes_the_conformance_suite(
    run: Run,
) -> Result<()> {
    run_suite("ChainFire, 3 nodes", &EtcdHarness::chainfire(&run.dir, 3).await?, run.seed).await
}

async fn run_suite(backend: &str, harness: &dyn Harness, seed: u64) -> Result<()> {
    let report = conformance::run(harness, seed).await;
    ensure!(report.is_clean(), "{report}");
    print_note(&format!("{backend}: {} conformance checks passed", report.outcomes.len()));
    Ok(())
}
