//! Checks the exported metrics against the dashboard and alert rules.

use photon_testkit::monitoring;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn dashboard_and_alerts_match_metrics() {
    let server = TestServer::start().await;
    monitoring::check("plasmavmc", server.admin_address());
    let metrics = monitoring::scrape(server.admin_address());
    for line in
        ["plasmavmc_instances{state=\"failed\"} 0", "plasmavmc_cpus_free 4", "plasmavmc_unknown_volumes 0"]
    {
        assert!(metrics.lines().any(|actual| actual == line), "{line} is not in {metrics}");
    }
    server.stop().await;
}
