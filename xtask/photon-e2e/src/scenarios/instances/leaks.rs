//! Checks that instances, volumes and images leak no records, quota usage, ports, objects, files, devices or
//! processes.

use std::{
    fs,
    path::Path,
    process, thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use metadata_store::Namespace as Records;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use plasmavmc_proto::v1::{GetProjectRequest, ListMachinesRequest};
use serde_json::Value;

use super::api::Api;
use crate::{
    cloud::Cloud,
    namespace::Namespace,
    s3::{Key, S3Request},
    wait::Timeout,
};

const RECORDS: Records = Records { name: "plasmavmc", prefix: "/plasmavmc/" };
/// The record kinds for the database's identity, nodes and project quotas, which outlive user resources.
const PERMANENT_KINDS: [&str; 6] = ["cluster", "cordons", "hosts", "machines", "projects", "reserved"];
const PAGE_SIZE: usize = 1_000;
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Retries a leak check until it passes, because nodes clean up asynchronously.
pub(super) async fn wait_for_cleanup(ensure_is_gone: impl AsyncFn() -> Result<()>) -> Result<()> {
    let timeout = Timeout::new("deleted resources to be cleaned up", CLEANUP_TIMEOUT);
    while let Err(error) = ensure_is_gone().await {
        timeout.tick().await.with_context(|| format!("{error:#}"))?;
    }
    Ok(())
}

/// Checks that no user resources, quota usage, node reservations or image objects remain.
pub(super) async fn ensure_no_resources(cloud: &Cloud, api: &Api) -> Result<()> {
    let page = cloud.store(RECORDS).await?.scan(RECORDS.prefix, PAGE_SIZE, None).await?;
    let mut keys: Vec<_> = page.records.into_iter().map(|record| record.key).collect();
    keys.retain(|key| !key.split('/').nth(2).is_some_and(|kind| PERMANENT_KINDS.contains(&kind)));
    ensure!(keys.is_empty(), "records are left: {keys:?}");
    let mut usages = api.projects().get_project(GetProjectRequest::default()).await?.into_inner().stocks;
    usages.retain(|usage| usage.used > 0);
    ensure!(usages.is_empty(), "the empty project still uses quota: {usages:?}");
    let nodes = api.machines().list_machines(ListMachinesRequest {}).await?.into_inner().machines;
    for node in nodes {
        let reserved = node.reserved.unwrap_or_default();
        let is_free = (reserved.cpus, reserved.memory_mib, reserved.disk_gib) == (0, 0, 0);
        ensure!(
            is_free && node.instances == 0,
            "{} should be empty, but has reservations: {reserved:?}",
            node.name
        );
    }
    let key: Key = serde_json::from_slice(&fs::read(cloud.ca().with_file_name("images-key.json"))?)?;
    let listing = key.send_once(key.connect().await?, &S3Request::new("GET", "/plasmavmc")).await?;
    let objects = String::from_utf8_lossy(&listing.data);
    ensure!(listing.status == 200 && !objects.contains("<Key>"), "objects are left: {objects}");
    Ok(())
}

/// Lists the names of all PrismNET ports.
pub(super) fn ports(cloud: &Cloud) -> Result<Vec<String>> {
    let json = cloud.photon(&["--output", "json", "net", "port", "list"])?;
    let ports: Vec<Value> = serde_json::from_str(&json).with_context(|| json.clone())?;
    Ok(ports.iter().map(|port| port["name"].as_str().unwrap_or_default().to_owned()).collect())
}

/// Checks that a node has no guest, volume or template files. Cached images are ignored, because they are
/// retained for an hour.
pub(super) fn ensure_has_no_files(host: &Path) -> Result<()> {
    for subdir in ["guests", "volumes", "templates"] {
        // The directories are created on first use.
        let Ok(entries) = fs::read_dir(host.join(subdir)) else { continue };
        let mut leftovers: Vec<_> = entries.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
        // The node tests its drive with this file.
        leftovers.retain(|path| !path.ends_with("volumes/.probe"));
        ensure!(leftovers.is_empty(), "files are left: {leftovers:?}");
    }
    Ok(())
}

/// Kills all processes in a set of network namespaces on drop. This is needed because guests outlive the
/// process that started them.
#[derive(Debug)]
pub(crate) struct ProcessCleanup(Vec<Namespace>);

impl ProcessCleanup {
    /// Fails if one of the namespaces contains this process, because unrelated processes would then be
    /// killed.
    pub(crate) fn new(namespaces: Vec<Namespace>) -> Result<Self> {
        for namespace in &namespaces {
            ensure!(
                !namespace.processes()?.contains(&process::id()),
                "the test is not in a private network namespace"
            );
        }
        Ok(Self(namespaces))
    }

    fn processes(&self) -> Vec<i32> {
        let pids = self.0.iter().flat_map(|namespace| namespace.processes().unwrap_or_default());
        pids.filter(|pid| *pid != process::id()).filter_map(|pid| i32::try_from(pid).ok()).collect()
    }
}

impl Drop for ProcessCleanup {
    fn drop(&mut self) {
        let started = Instant::now();
        while started.elapsed() < KILL_TIMEOUT {
            let leftovers = self.processes();
            if leftovers.is_empty() {
                return;
            }
            for pid in leftovers {
                // The process may have exited already.
                kill(Pid::from_raw(pid), Signal::SIGKILL).ok();
            }
            thread::sleep(POLL_INTERVAL);
        }
        tracing::warn!("processes {:?} are left behind", self.processes());
    }
}
