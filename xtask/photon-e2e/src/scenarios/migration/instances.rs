//! Migrates a running PlasmaVMC with the CLI, while a guest runs and volumes are created and deleted.

use std::{
    collections::{BTreeSet, VecDeque},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use plasmavmc_proto::v1::{
    CreateInstanceRequest, CreateVolumeRequest, DeleteVolumeRequest, GetProjectRequest, ListMachinesRequest,
    ListVolumesRequest, State, create_instance_request::Source,
};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use super::{
    super::{
        Run,
        instances::{api::Api, leaks::ProcessCleanup},
        print_note,
    },
    operator,
};
use crate::{cloud::Layout, isolated::Isolated, namespace::Namespace, wait::wait_for};

const SERVICE: &str = "plasmavmc";
/// PlasmaVMC's process index, which follows the three FlareDB nodes.
const PROCESS: usize = 3;
/// The name of the guest and of its boot volume. The volume is empty, so the guest idles forever.
const GUEST: &str = "steady";
const MEMORY_MIB: u32 = 64;
const VOLUME_BYTES: u64 = 1 << 20;
const CLIENTS: usize = 4;
/// The maximum number of volumes per client.
const VOLUMES_MAX: usize = 20;
/// The interval between a client's changes.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);
/// Changes in each phase.
const CHANGES: u64 = 100;
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// No request fails, the guest is never restarted, and a restarted PlasmaVMC sees exactly the acknowledged
/// changes.
pub(in super::super) async fn instances_move_from_chainfire_to_flaredb_under_load(run: Run) -> Result<()> {
    Isolated::start(move || move_records(run.dir)).outcome().await
}

async fn move_records(dir: PathBuf) -> Result<()> {
    let _guests = ProcessCleanup::new(vec![Namespace::current()?])?;
    let layout = Layout { dns: false, hosts: 1, has_node_agents: true, ..Layout::default() };
    let (mut cloud, _chainfire) = operator::start(&dir, layout).await?;
    let api = Api::new(&cloud, 0)?;
    start_guest(&api).await?;
    let start_unix_ms = running_since_unix_ms(&api).await?;
    let mut clients = Clients::start(&api);
    clients.wait_for_progress().await?;
    let mut migrator = cloud.start_photon(&["migrate", "run", SERVICE], &dir.join("migrate.log"))?;
    operator::wait_until_moved(&cloud, SERVICE, &mut migrator, || Ok(())).await?;
    clients.wait_for_progress().await?;
    cloud.photon(&["migrate", "complete", SERVICE])?;
    clients.wait_for_progress().await?;
    let (changes, volumes) = clients.finish().await?;
    // The restarted process is still configured for ChainFire.
    cloud.kill_9(PROCESS)?;
    cloud.restart(PROCESS).await?;
    ensure_volumes(&api, &volumes).await?;
    ensure!(running_since_unix_ms(&api).await? == start_unix_ms, "the guest was restarted");
    api.delete(GUEST).await?;
    print_note(&format!(
        "while PlasmaVMC's records moved, a guest kept running, and {changes} changes were acknowledged"
    ));
    Ok(())
}

async fn start_guest(api: &Api) -> Result<()> {
    let has_node = async || {
        let listing = api.machines().list_machines(ListMachinesRequest {}).await.ok()?;
        (!listing.into_inner().machines.is_empty()).then_some(())
    };
    wait_for("the node to register", PROGRESS_TIMEOUT, has_node).await?;
    create_volume(api, GUEST).await?;
    let request = CreateInstanceRequest {
        name: GUEST.to_owned(),
        memory_mib: MEMORY_MIB,
        source: Some(Source::Volume(GUEST.to_owned())),
        has_no_interface: true,
        ..CreateInstanceRequest::default()
    };
    api.wait_for_operation(api.instances().create_instance(request).await).await
}

/// Returns when the guest entered the running state. Retries, because the state may be unknown just after
/// PlasmaVMC starts.
async fn running_since_unix_ms(api: &Api) -> Result<i64> {
    let since = async || {
        let guest = api.instance(GUEST).await.ok()?;
        (guest.state() == State::Running).then_some(guest.state_since_unix_ms)
    };
    wait_for("the guest to run", PROGRESS_TIMEOUT, since).await
}

async fn create_volume(api: &Api, name: &str) -> Result<()> {
    let request = CreateVolumeRequest {
        name: name.to_owned(),
        size_bytes: VOLUME_BYTES,
        ..CreateVolumeRequest::default()
    };
    let result = api.volumes().create_volume(request).await;
    result.map(drop).with_context(|| format!("cannot create volume {name}"))
}

/// Checks that exactly `volumes` and the boot volume exist, and that the project's usage matches.
async fn ensure_volumes(api: &Api, volumes: &BTreeSet<String>) -> Result<()> {
    let listing = api.volumes().list_volumes(ListVolumesRequest::default()).await?.into_inner().volumes;
    let mut actual: BTreeSet<String> = listing.into_iter().map(|volume| volume.name).collect();
    ensure!(actual.remove(GUEST), "the guest's volume is gone");
    ensure!(actual == *volumes, "found the volumes {actual:?}, expected {volumes:?}");
    let project = api.projects().get_project(GetProjectRequest::default()).await?.into_inner();
    let used = project.stocks.iter().find(|usage| usage.resource == "volumes").map(|usage| usage.used);
    let count = u64::try_from(volumes.len())? + 1;
    ensure!(used == Some(count), "the project has {count} volumes, but its usage is {used:?}");
    Ok(())
}

/// Background clients that create and delete volumes.
struct Clients {
    shared: Arc<Shared>,
    tasks: JoinSet<Result<VecDeque<String>>>,
}

struct Shared {
    api: Api,
    stop: AtomicBool,
    changes: AtomicU64,
}

impl Clients {
    fn start(api: &Api) -> Self {
        let stop = AtomicBool::new(false);
        let changes = AtomicU64::new(0);
        let shared = Arc::new(Shared { api: api.clone(), stop, changes });
        let mut tasks = JoinSet::new();
        for client in 0..CLIENTS {
            let shared = Arc::clone(&shared);
            tasks.spawn(async move { shared.churn_volumes(client).await });
        }
        Self { shared, tasks }
    }

    /// Waits for more acknowledged changes.
    async fn wait_for_progress(&mut self) -> Result<()> {
        let target = self.shared.changes.load(Ordering::SeqCst) + CHANGES;
        let shared = &self.shared;
        let tasks = &mut self.tasks;
        let progress = wait_for("more acknowledged changes", PROGRESS_TIMEOUT, async || {
            if let Some(result) = tasks.try_join_next() {
                return Some(result.map_err(anyhow::Error::from).flatten().map(drop));
            }
            (shared.changes.load(Ordering::SeqCst) >= target).then_some(Ok(()))
        });
        progress.await?
    }

    /// Stops the clients. Returns the number of changes and the remaining volumes.
    async fn finish(mut self) -> Result<(u64, BTreeSet<String>)> {
        self.shared.stop.store(true, Ordering::SeqCst);
        let mut volumes = BTreeSet::new();
        while let Some(result) = self.tasks.join_next().await {
            volumes.extend(result??);
        }
        Ok((self.shared.changes.load(Ordering::SeqCst), volumes))
    }
}

impl Shared {
    /// Creates volumes and deletes the oldest until stopped. Returns the remaining ones.
    async fn churn_volumes(&self, client: usize) -> Result<VecDeque<String>> {
        let mut volumes = VecDeque::new();
        let mut number = 0_u64;
        let mut ticker = interval(CHANGE_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.stop.load(Ordering::SeqCst) {
            ticker.tick().await;
            number += 1;
            let name = format!("{client}-{number}");
            create_volume(&self.api, &name).await?;
            volumes.push_back(name);
            if volumes.len() > VOLUMES_MAX
                && let Some(volume) = volumes.pop_front()
            {
                let request = DeleteVolumeRequest { volume, ..DeleteVolumeRequest::default() };
                self.api.volumes().delete_volume(request).await.context("a volume was not deleted")?;
            }
            self.changes.fetch_add(1, Ordering::SeqCst);
        }
        Ok(volumes)
    }
}
