//! What moves of services that are built have in common: a cloud that keeps their records in ChainFire, and an operator who types
//! `photon migrate`.

use std::{path::Path, time::Duration};

use anyhow::{Result, bail, ensure};

use crate::{
    cloud::{Backend, Cloud, Layout},
    etcd::{Etcd, free_ports},
    process::Process,
    wait::Timeout,
};

const PHASE_AT_MOST: Duration = Duration::from_secs(60);

/// Starts the services of a layout, with their records in ChainFire and a FlareDB cluster beside it. The operator's context names
/// both.
///
/// # Errors
/// When something does not start.
pub(super) async fn start(folder: &Path, services: Layout) -> Result<(Cloud, Etcd)> {
    let ports = free_ports(3)?;
    let [a, b, c] = &ports[..] else { bail!("the ports of three nodes were asked for") };
    let layout = Layout {
        backend: Backend::Chainfire,
        databases: true,
        nodes: 3,
        key_ports: [a.client, b.client, c.client],
        services: &["chainfire"],
        ..services
    };
    let mut cloud = Cloud::prepare(folder, layout)?;
    let keys = Etcd::start_chainfire_with(folder, &ports, &cloud.certificates_of("chainfire")).await?;
    let others = usize::from(layout.dns) + layout.objects + layout.balancers + layout.nets;
    for process in 0..layout.nodes + others {
        cloud.start_node(process)?;
    }
    cloud.ready().await?;
    if layout.hosts > 0 {
        cloud.prepare_hosts()?;
        for process in 0..layout.hosts {
            cloud.start_node(layout.nodes + others + process)?;
        }
        cloud.ready().await?;
    }
    let urls = keys.urls().join(",");
    cloud.photon(&["context", "update", "e2e", "--chainfire-endpoint", &urls])?;
    Ok((cloud, keys))
}

/// Waits until FlareDB serves a service's records. `meanwhile` is done between two looks.
///
/// # Errors
/// When that takes too long, or the migrator has ended.
pub(super) async fn until_moved(
    cloud: &Cloud,
    service: &str,
    migrator: &mut Process,
    mut meanwhile: impl FnMut() -> Result<()>,
) -> Result<()> {
    let patience = Timeout::new("the records to be in FlareDB", PHASE_AT_MOST);
    while !cloud.photon(&["migrate", "status", service])?.contains(" moved ") {
        ensure!(migrator.ended()?.is_none(), "the migrator has ended: {}", migrator.last_words());
        meanwhile()?;
        patience.look_again().await?;
    }
    Ok(())
}
