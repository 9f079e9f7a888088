//! Short-lived certificates are renewed without disturbing clients.

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context as _, Result, ensure};
use chainfire_proto::etcdserverpb::{PutRequest, kv_client::KvClient};
use photon_runtime::pki::Certified;
use tokio::time::timeout;

use super::node::{Node, NodeRole, Nodes, READY_TIMEOUT, ZONE, watch};
use crate::{
    isolated::Isolated,
    scenarios::{Run, print_note},
    wait::wait_for,
};

const WORKER: usize = 3;
const KEY: &str = "round";

/// With one-minute certificates, no call fails for ten minutes. The cloud is then shut down for two
/// lifetimes, and must restart unaided.
pub(in crate::scenarios) async fn certificates_renew_for_ten_minutes_and_after_downtime(
    run: Run,
) -> Result<()> {
    Isolated::start(move || check_renewal(run.dir, Duration::from_secs(60), 10)).outcome().await
}

/// The shortest possible version of the renewal scenario.
pub(in crate::scenarios) async fn certificates_renew_under_load_and_after_downtime(run: Run) -> Result<()> {
    Isolated::start(move || check_renewal(run.dir, Duration::from_secs(20), 2)).outcome().await
}

async fn check_renewal(dir: PathBuf, lifetime: Duration, lifetimes: u32) -> Result<()> {
    let mut nodes = Nodes::new(&dir, 4, Some(lifetime))?;
    nodes.bootstrap().await?;
    // The fourth node is a standby voter, so it does not get the CA key.
    for slot in 1..=WORKER {
        nodes.join(slot, NodeRole::Voter, 0).await?;
    }
    nodes[0].wait_until_ready(4, 3).await?;
    nodes[0].photon(&["dns", "zone", "create", ZONE])?;
    nodes[0].photon(&["storage", "bucket", "create", "rounds"])?;
    run_workload(&nodes, lifetime * lifetimes).await?;

    // Restart a node, so that the others reconnect long after their initial certificates have expired.
    nodes[1].shut_down().await?;
    nodes[1].up(&[]).await?;
    nodes[0].wait_until_ready(4, 3).await?;
    nodes.publish("before", 1).await?;

    nodes.shut_down().await?;
    let stopped_at = SystemTime::now();
    let has_expired = async || (stopped_at.elapsed().ok()? > 2 * lifetime).then_some(());
    wait_for("two lifetimes to pass", 3 * lifetime, has_expired).await?;
    // The worker starts first, while no voter is available to renew its certificates.
    nodes.iter_mut().rev().try_for_each(|node| node.start(&[]))?;
    for node in nodes.iter_mut() {
        node.wait_until_up().await?;
    }
    nodes[0].wait_until_ready(4, 3).await?;
    nodes.wait_until_resolved("before").await?;
    nodes.publish("after", 2).await?;
    print_note(&format!("the cloud restarted after being down for {} s", 2 * lifetime.as_secs()));

    ensure!(!nodes[WORKER].pki("ca.key").exists(), "a standby node has the CA key");
    nodes[0].photon(&["node", "promote", "m4"])?;
    nodes[WORKER].wait_until_ready(4, 4).await?;
    nodes.shut_down().await
}

/// Runs writes, watches and object transfers for `duration`, without retrying any call.
async fn run_workload(nodes: &Nodes, duration: Duration) -> Result<()> {
    let worker = &nodes[WORKER];
    let mut events = watch(worker.connect_to_chainfire(&nodes[0]).await?, KEY).await?;
    let started = Instant::now();
    let mut rounds = 0_usize;
    let mut expiry_times = BTreeSet::new();
    while started.elapsed() < duration {
        let writer = rounds % 3;
        let reader = (rounds + 1) % 3;
        nodes.publish(&format!("r{rounds}"), writer).await?;
        transfer(&nodes[writer], &nodes[reader], rounds)?;
        let put = PutRequest { key: KEY.into(), value: rounds.to_string().into(), ..PutRequest::default() };
        KvClient::new(worker.connect_to_chainfire(&nodes[reader]).await?).put(put.clone()).await?;
        let response = timeout(READY_TIMEOUT, events.message()).await??.context("the watch was closed")?;
        let record = response.events.into_iter().next().and_then(|event| event.kv);
        ensure!(
            record.is_some_and(|record| record.value == put.value),
            "the watch has missed round {rounds}"
        );
        expiry_times
            .insert(Certified::of_pem(&fs::read_to_string(worker.pki("flashdns-1.crt"))?)?.expires_unix_s);
        rounds += 1;
    }
    ensure!(expiry_times.len() > 2, "the worker has had {} certificates", expiry_times.len());
    let seconds = duration.as_secs();
    let certificates = expiry_times.len();
    print_note(&format!(
        "no call failed in {rounds} rounds and {seconds} s, in which a process had {certificates} certificates"
    ));
    Ok(())
}

/// Uploads an object on one node and downloads it on another.
fn transfer(writer: &Node, reader: &Node, round: usize) -> Result<()> {
    let upload = writer.dir.join("sent");
    let download = reader.dir.join(format!("got-{round}"));
    let data = round.to_be_bytes().repeat(32 << 10);
    fs::write(&upload, &data)?;
    writer.photon(&["storage", "object", "put", &upload.display().to_string(), "rounds/object"])?;
    reader.photon(&["storage", "object", "get", "rounds/object", &download.display().to_string()])?;
    ensure!(fs::read(&download)? == data, "the object of round {round} differs from the upload");
    Ok(fs::remove_file(download)?)
}
