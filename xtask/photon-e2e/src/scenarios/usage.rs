//! Usage figures and their history: of a real guest, of load balancers and of nodes.

use anyhow::Result;

use super::{Run, console::run_browser_tests, one_cloud::build_image, scripts::script};

pub(super) async fn usage_shows_what_a_guest_and_its_balancer_do(run: Run) -> Result<()> {
    build_image(&run)?;
    run_browser_tests(run, "usage/figures.sh").await
}

pub(super) async fn usage_history_survives_moves_and_failed_nodes(run: Run) -> Result<()> {
    script(run, "usage/nodes.sh").await
}
