//! Leak checks.
//!
//! What an instance, a volume or an image could leave behind: records, what counts for a project, ports, objects, files, devices and processes.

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
    s3::{Asked, Key},
    wait::Timeout,
};

const RECORDS: Records = Records { name: "plasmavmc", prefix: "/plasmavmc/" };
/// What is written of machines, and of what projects may have.
const LASTING: [&str; 5] = ["cordons", "hosts", "machines", "projects", "reserved"];
const PAGE: usize = 1_000;
const CLEARED_WITHIN: Duration = Duration::from_secs(30);
const GONE_AT_MOST: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Waits until nothing is left of something. Machines clear up when they hear that it is gone.
///
/// # Errors
/// What is left for too long.
pub(super) async fn cleared(ensure_is_gone: impl AsyncFn() -> Result<()>) -> Result<()> {
    let patience = Timeout::new("what is gone to be cleared away", CLEARED_WITHIN);
    while let Err(left) = ensure_is_gone().await {
        patience.look_again().await.with_context(|| format!("{left:#}"))?;
    }
    Ok(())
}

/// Makes sure that PlasmaVMC knows of nothing that anybody has made, that the project has nothing, and that there are no images in object storage.
///
/// # Errors
/// When something is left.
pub(super) async fn ensure_nothing_is_known(cloud: &Cloud, api: &Api) -> Result<()> {
    let page = cloud.store(RECORDS).await?.scan(RECORDS.prefix, PAGE, None).await?;
    let mut keys: Vec<_> = page.records.into_iter().map(|record| record.key).collect();
    keys.retain(|key| !key.split('/').nth(2).is_some_and(|kind| LASTING.contains(&kind)));
    ensure!(keys.is_empty(), "records are left: {keys:?}");
    let mut stocks = api.projects().get_project(GetProjectRequest::default()).await?.into_inner().stocks;
    stocks.retain(|stock| stock.used > 0);
    ensure!(stocks.is_empty(), "the project has nothing, and this counts: {stocks:?}");
    let machines = api.machines().list_machines(ListMachinesRequest {}).await?.into_inner().machines;
    for machine in machines {
        let reserved = machine.reserved.unwrap_or_default();
        let is_free = (reserved.cpus, reserved.memory_mib, reserved.disk_gib) == (0, 0, 0);
        ensure!(
            is_free && machine.instances == 0,
            "{} is free, and this is reserved: {reserved:?}",
            machine.name
        );
    }
    let key: Key = serde_json::from_slice(&fs::read(cloud.ca().with_file_name("images-key.json"))?)?;
    let listing = key.ask(key.connect().await?, &Asked::new("GET", "/plasmavmc")).await?;
    let objects = String::from_utf8_lossy(&listing.data);
    ensure!(listing.status == 200 && !objects.contains("<Key>"), "objects are left: {objects}");
    Ok(())
}

/// The names of the ports that there are.
///
/// # Errors
/// When PrismNET does not list them.
pub(super) fn ports(cloud: &Cloud) -> Result<Vec<String>> {
    let listed = cloud.photon(&["--output", "json", "net", "port", "list"])?;
    let listed: Vec<Value> = serde_json::from_str(&listed).with_context(|| listed.clone())?;
    Ok(listed.iter().map(|port| port["name"].as_str().unwrap_or_default().to_owned()).collect())
}

/// Makes sure that a machine keeps no guests and no volumes. Copies of images stay for an hour, in case that somebody needs them again.
///
/// # Errors
/// When there is something.
pub(super) fn ensure_has_no_files(host: &Path) -> Result<()> {
    for part in ["guests", "volumes", "templates"] {
        // What was never needed was never made.
        let Ok(entries) = fs::read_dir(host.join(part)) else { continue };
        let left: Vec<_> = entries.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
        ensure!(left.is_empty(), "files are left: {left:?}");
    }
    Ok(())
}

/// Network namespaces that nobody needs any more, with all that still runs there. Guests go on when the process ends that has started them, so they
/// have to be looked for.
#[derive(Debug)]
pub(crate) struct ProcessCleanup(Vec<Namespace>);

impl ProcessCleanup {
    /// What is in these ends with the value.
    ///
    /// # Errors
    /// When one of them is the machine's own, or this process's, where others are at home.
    pub(crate) fn new(places: Vec<Namespace>) -> Result<Self> {
        for place in &places {
            ensure!(!place.processes()?.contains(&process::id()), "the tests have no network of their own");
        }
        Ok(Self(places))
    }

    fn processes(&self) -> Vec<i32> {
        let pids = self.0.iter().flat_map(|place| place.processes().unwrap_or_default());
        pids.filter(|pid| *pid != process::id()).filter_map(|pid| i32::try_from(pid).ok()).collect()
    }
}

impl Drop for ProcessCleanup {
    fn drop(&mut self) {
        let started = Instant::now();
        while started.elapsed() < GONE_AT_MOST {
            let left = self.processes();
            if left.is_empty() {
                return;
            }
            for pid in left {
                // It may have ended meanwhile, which is what is wanted.
                kill(Pid::from_raw(pid), Signal::SIGKILL).ok();
            }
            thread::sleep(LOOK_EVERY);
        }
        tracing::warn!("processes {:?} are left behind", self.processes());
    }
}
