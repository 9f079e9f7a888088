//! Load balancer features that a public website needs. The scenarios are shell scripts.

use anyhow::Result;

use crate::scenarios::{Run, scripts::script};

pub(in crate::scenarios) async fn public_site_has_a_wildcard_certificate_rewrites_and_an_access_log(
    run: Run,
) -> Result<()> {
    script(run, "balancing/public_site.sh").await
}

pub(in crate::scenarios) async fn host_names_logs_and_reloads_work_on_two_nodes(run: Run) -> Result<()> {
    script(run, "balancing/two_nodes.sh").await
}
