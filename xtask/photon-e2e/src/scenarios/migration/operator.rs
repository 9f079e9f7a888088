//! Shared setup for migrating real services with `photon migrate`.

use std::{path::Path, time::Duration};

use anyhow::{Result, bail, ensure};

use crate::{
    cloud::{Backend, Cloud, Layout},
    etcd::{Etcd, free_ports},
    process::Process,
    wait::Timeout,
};

const PHASE_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the given services on ChainFire, and a FlareDB cluster as the migration target. The CLI context has
/// both endpoints.
pub(super) async fn start(dir: &Path, services: Layout) -> Result<(Cloud, Etcd)> {
    let ports = free_ports(3)?;
    let [a, b, c] = &ports[..] else { bail!("expected ports for three nodes") };
    let layout = Layout {
        backend: Backend::Chainfire,
        force_flaredb: true,
        nodes: 3,
        chainfire_ports: [a.client, b.client, c.client],
        services: &["chainfire"],
        ..services
    };
    let mut cloud = Cloud::prepare(dir, layout)?;
    let chainfire = Etcd::start_chainfire_with_tls(dir, &ports, &cloud.certificates_of("chainfire")).await?;
    let service_count = usize::from(layout.dns) + layout.objects + layout.balancers + layout.nets;
    for process in 0..layout.nodes + service_count {
        cloud.start_node(process)?;
    }
    cloud.ready().await?;
    if layout.hosts > 0 {
        cloud.prepare_hosts()?;
        for process in 0..layout.hosts {
            cloud.start_node(layout.nodes + service_count + process)?;
        }
        cloud.ready().await?;
    }
    let urls = chainfire.urls().join(",");
    cloud.photon(&["context", "update", "e2e", "--chainfire-endpoint", &urls])?;
    Ok((cloud, chainfire))
}

/// Waits until FlareDB serves a service's records, calling `on_poll` between status checks. Fails if the
/// migrator exits.
pub(super) async fn wait_until_moved(
    cloud: &Cloud,
    service: &str,
    migrator: &mut Process,
    mut on_poll: impl FnMut() -> Result<()>,
) -> Result<()> {
    let timeout = Timeout::new("the records to be in FlareDB", PHASE_TIMEOUT);
    while !cloud.photon(&["migrate", "status", service])?.contains(" moved ") {
        ensure!(migrator.ended()?.is_none(), "the migrator has exited: {}", migrator.log_tail());
        on_poll()?;
        timeout.tick().await?;
    }
    Ok(())
}
