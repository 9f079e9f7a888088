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

pub(in crate::scenarios) async fn forward_auth_cannot_be_bypassed(run: Run) -> Result<()> {
    script(run, "balancing/forward_auth.sh").await
}

pub(in crate::scenarios) async fn basic_auth_and_body_limits_hold_under_a_password_flood(
    run: Run,
) -> Result<()> {
    script(run, "balancing/basic_auth.sh").await
}

pub(in crate::scenarios) async fn site_stays_up_through_ordinary_changes(run: Run) -> Result<()> {
    script(run, "balancing/site_changes.sh").await
}

pub(in crate::scenarios) async fn acme_http_01_passes_redirects_rules_and_shared_ports(
    run: Run,
) -> Result<()> {
    script(run, "balancing/acme_http.sh").await
}

pub(in crate::scenarios) async fn acme_dns_01_validates_private_and_aliased_names(run: Run) -> Result<()> {
    script(run, "balancing/acme_dns.sh").await
}

pub(in crate::scenarios) async fn bucket_is_served_as_a_site(run: Run) -> Result<()> {
    script(run, "balancing/static_site.sh").await
}

pub(in crate::scenarios) async fn site_options_change_under_load(run: Run) -> Result<()> {
    script(run, "balancing/site_under_load.sh").await
}

pub(in crate::scenarios) async fn project_file_changes_a_site_in_place(run: Run) -> Result<()> {
    script(run, "balancing/site_file.sh").await
}

pub(in crate::scenarios) async fn virtual_ips_follow_cards_joins_and_ranges(run: Run) -> Result<()> {
    script(run, "balancing/address_pools.sh").await
}

pub(in crate::scenarios) async fn forwarded_port_refuses_or_reports_a_listener(run: Run) -> Result<()> {
    script(run, "balancing/forwarded_ports.sh").await
}
