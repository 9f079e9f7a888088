//! Guests, networks, load balancers, DNS and S3 working together under `photon up`, in a mock LAN.

use std::path::Path;

use anyhow::Result;

use super::{Run, instances::guest::GuestFiles, scripts::script};

pub(super) async fn tutorials_end_with_an_instance_and_a_shop(run: Run) -> Result<()> {
    build_image(&run)?;
    script(run, "one_cloud/tutorial.sh").await
}

pub(super) async fn tutorial_takes_one_node_to_three_that_survive_a_power_cut(run: Run) -> Result<()> {
    build_image(&run)?;
    script(run, "one_cloud/survive.sh").await
}

pub(super) async fn shop_loses_no_order_when_services_and_a_host_are_killed(run: Run) -> Result<()> {
    build_image(&run)?;
    script(run, "one_cloud/shop.sh").await
}

pub(super) async fn projects_with_the_same_addresses_are_isolated(run: Run) -> Result<()> {
    script(run, "one_cloud/projects.sh").await
}

pub(super) async fn why_agrees_with_packets_of_hosts_balancers_and_the_outside(run: Run) -> Result<()> {
    script(run, "one_cloud/why.sh").await
}

pub(super) async fn guests_share_a_lan_with_other_devices(run: Run) -> Result<()> {
    script(run, "one_cloud/office.sh").await
}

/// The small guest stands in for Debian's image.
pub(super) fn build_image(run: &Run) -> Result<()> {
    let programs = ["/usr/bin/curl", "/usr/sbin/dropbear"].map(Path::new);
    GuestFiles::with_programs(run.dir.join("guest"), &programs)?.build_disk().map(drop)
}
