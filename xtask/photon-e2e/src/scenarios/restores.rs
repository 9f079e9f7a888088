//! Restores a lost cluster from a backup that is older than the state its clients have seen.

use std::{fs, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use flaredb_client::{RdbClient, SnapshotChunk, Swap};
use flaredb_proto::v1::{CreateNamespaceRequest, NamespaceMode};
use futures::{TryStreamExt as _, stream};
use metadata_store::{Namespace, StoreError};
use photon_up::layout::CLUSTER;

use super::{Run, print_note};
use crate::{
    cloud::{Backend, Cloud, Layout, binary},
    dns::dig,
    etcd::{Etcd, Ports, free_ports},
    process::output,
    wait::wait_for,
};

const NODES: usize = 3;
const ZONE: &str = "restores.example.";
const NAMESPACE: &str = "notes";
/// Another service, whose records are in ChainFire.
const OTHER_SERVICE: Namespace = Namespace { name: "fiberlb", prefix: "/fiberlb/" };
/// The number of changes made both after the backup and after the restore. The two sets would get the same
/// revisions if the restored cluster reused them.
const CHANGES: u8 = 6;
/// How often the same backup is restored.
const ROUNDS: u8 = 2;
const RESTORE_TIMEOUT: Duration = Duration::from_secs(30);
const RESYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// A running FlashDNS resynchronizes with the restored cluster within 10 s, and no version is issued twice.
pub(super) async fn service_resyncs_after_flaredb_restore(run: Run) -> Result<()> {
    let mut cloud = Cloud::start(&run.dir, Layout { nodes: NODES, ..Layout::default() }).await?;
    create_zone(&cloud)?;
    let client = cloud.rdb().await?;
    let namespace = CreateNamespaceRequest {
        name: NAMESPACE.to_owned(),
        mode: NamespaceMode::Strong.into(),
        ..CreateNamespaceRequest::default()
    };
    client.namespaces().create(namespace).await?;
    let backup_version = write(&client, 0).await?;
    let mut version = backup_version;
    let backup: Vec<SnapshotChunk> = client.maintenance().save_snapshot().await?.try_collect().await?;
    for round in 1..=ROUNDS {
        let lost_version = write(&client, version).await?;
        add_records(&cloud, &format!("lost{round}-"))?;
        wipe_cluster(&mut cloud, &run)?;
        restore(&client, &backup).await?;
        let swap = client.cas_put(NAMESPACE, "k", "over it", lost_version).await?;
        ensure!(
            matches!(swap, Swap::Conflict { version, .. } if version == backup_version),
            "{lost_version}: {swap:?}"
        );
        version = write(&client, backup_version).await?;
        ensure!(
            version > lost_version,
            "revision {version} is not above {lost_version}, which was issued before the restore"
        );
        add_records(&cloud, &format!("new{round}-"))?;
        wait_for_resync(&cloud, round).await?;
    }
    print_note(&format!("DNS matched the cluster after each of {ROUNDS} restores"));
    Ok(())
}

/// ChainFire's backups are restored offline, into each node's data directory.
pub(super) async fn service_resyncs_after_chainfire_restore(run: Run) -> Result<()> {
    let ports = free_ports(NODES)?;
    let [a, b, c] = &ports[..] else { bail!("expected ports for three nodes") };
    let key_ports = [a.client, b.client, c.client];
    let layout = Layout {
        backend: Backend::Chainfire,
        chainfire_ports: key_ports,
        services: &["chainfire"],
        ..Layout::default()
    };
    let mut cloud = Cloud::prepare(&run.dir, layout)?;
    let certificates = cloud.certificates_of("chainfire");
    let mut chainfire = Etcd::start_chainfire_with_tls(&run.dir, &ports, &certificates).await?;
    cloud.start_node(0)?;
    cloud.ready().await?;
    create_zone(&cloud)?;
    let store = chainfire.store(OTHER_SERVICE).await?;
    let record = format!("{}x", OTHER_SERVICE.prefix);
    let backup_version = store.create(&record, "0".into()).await?;
    let mut version = backup_version;
    let backup = run.dir.join("backup");
    let mut save = Command::new("etcdctl");
    save.env("ETCDCTL_API", "3").arg("--cacert").arg(&certificates.ca);
    output(save.args(["--endpoints", &chainfire.urls()[0], "snapshot", "save"]).arg(&backup))?;
    for round in 1..=ROUNDS {
        let lost_version = store.compare_and_set(&record, version, "1".into()).await?;
        add_records(&cloud, &format!("lost{round}-"))?;
        (0..NODES).try_for_each(|node| chainfire.kill_node(node))?;
        for id in 1..=NODES {
            restore_node(&run.dir, id, &ports, &backup)?;
        }
        (0..NODES).try_for_each(|node| chainfire.start_node(node))?;
        chainfire.leader().await?;
        let result = store.compare_and_set(&record, lost_version, "2".into()).await;
        ensure!(
            matches!(result, Err(StoreError::Conflict(_))),
            "a write at the lost version {lost_version} should conflict: {result:?}"
        );
        version = store.compare_and_set(&record, backup_version, "3".into()).await?;
        ensure!(
            version > lost_version,
            "revision {version} is not above {lost_version}, which was issued before the restore"
        );
        add_records(&cloud, &format!("new{round}-"))?;
        wait_for_resync(&cloud, round).await?;
    }
    print_note(&format!("DNS matched ChainFire after each of {ROUNDS} restores"));
    Ok(())
}

/// Recreates a ChainFire node's data directory from a backup.
fn restore_node(dir: &Path, id: usize, ports: &[Ports], backup: &Path) -> Result<()> {
    let data = dir.join(format!("chainfire-{id}"));
    fs::remove_dir_all(&data).with_context(|| format!("{} cannot be removed", data.display()))?;
    let mut restore = Command::new(binary("chainfire")?);
    restore.args(["snapshot", "restore"]).arg(backup).arg("--data-dir").arg(data);
    restore.args(["--cluster", CLUSTER, "--node-id", &id.to_string()]);
    for (id, ports) in (1..).zip(ports) {
        restore.arg(format!("--member={id}=https://127.0.0.1:{}", ports.peer));
    }
    output(&mut restore).map(drop)
}

fn create_zone(cloud: &Cloud) -> Result<()> {
    cloud.photon(&["dns", "zone", "create", ZONE])?;
    cloud.photon(&["dns", "record", "create", ZONE, "kept", "A", "192.0.2.1"]).map(drop)
}

/// Updates the test record if it is at `version`, and returns its new version.
async fn write(client: &RdbClient, version: u64) -> Result<u64> {
    match client.cas_put(NAMESPACE, "k", "value", version).await? {
        Swap::Done(version) => Ok(version),
        Swap::Conflict { version, .. } => anyhow::bail!("the record is at version {version}"),
    }
}

fn add_records(cloud: &Cloud, prefix: &str) -> Result<()> {
    for number in 1..=CHANGES {
        let name = format!("{prefix}{number}");
        let address = format!("192.0.2.{number}");
        cloud.photon(&["dns", "record", "create", ZONE, &name, "A", &address])?;
    }
    Ok(())
}

/// Replaces the cluster with a new, empty one.
fn wipe_cluster(cloud: &mut Cloud, run: &Run) -> Result<()> {
    for node in 0..NODES {
        cloud.kill_9(node)?;
        let dir = run.dir.join(format!("flaredb-{}", node + 1));
        fs::remove_dir_all(&dir).with_context(|| format!("{} cannot be removed", dir.display()))?;
    }
    (0..NODES).try_for_each(|node| cloud.start_node(node))
}

async fn restore(client: &RdbClient, backup: &[SnapshotChunk]) -> Result<()> {
    let response = wait_for("the new cluster to restore the backup", RESTORE_TIMEOUT, async || {
        client.maintenance().restore_snapshot(stream::iter(backup.to_vec())).await.ok()
    });
    ensure!(response.await?.namespaces == 2, "the backup has two namespaces");
    Ok(())
}

/// Waits until FlashDNS serves the records created since the restore and none of the lost ones. It must still
/// serve those from the backup.
async fn wait_for_resync(cloud: &Cloud, round: u8) -> Result<()> {
    let resolve = |name: String| dig(cloud.dns_port(), &format!("{name}.{ZONE}"), "A").unwrap_or_default();
    wait_for("DNS to match the restored cluster", RESYNC_TIMEOUT, async || {
        let is_synced = (1..=CHANGES).all(|number| {
            let has_new = resolve(format!("new{round}-{number}")) == [format!("192.0.2.{number}")];
            has_new && resolve(format!("lost{round}-{number}")).is_empty()
        });
        is_synced.then_some(())
    })
    .await?;
    ensure!(resolve("kept".to_owned()) == ["192.0.2.1"], "a record of the backup is not served");
    Ok(())
}
