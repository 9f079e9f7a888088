//! What a process shows, beside the dashboard and the alerts.

use photon_testkit::monitoring;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn dashboard_and_alerts_fit_the_metrics() {
    let node = Node::start().await;
    monitoring::check("plasmavmc", node.admin_address());
    let shown = monitoring::scrape(node.admin_address());
    for line in
        ["plasmavmc_instances{state=\"failed\"} 0", "plasmavmc_cpus_free 4", "plasmavmc_unknown_volumes 0"]
    {
        assert!(shown.lines().any(|found| found == line), "{line} is not in {shown}");
    }
    node.stop().await;
}
