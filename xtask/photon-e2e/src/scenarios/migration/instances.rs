//! PlasmaVMC itself moves, by the operator's commands: a guest runs, and volumes are made and deleted, all the while.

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
        say,
    },
    operator,
};
use crate::{cloud::Layout, isolated::Isolated, namespace::Namespace, wait::wait_for};

const SERVICE: &str = "plasmavmc";
/// PlasmaVMC's process is behind three nodes of FlareDB.
const PROCESS: usize = 3;
/// The guest, and the volume that it boots from. There is nothing on that, so the guest waits for ever.
const GUEST: &str = "steady";
const MEMORY_MIB: u32 = 64;
const VOLUME_BYTES: u64 = 1 << 20;
const CLIENTS: usize = 4;
/// Most volumes of a client.
const VOLUMES_MAX: usize = 20;
/// Between two changes of a client.
const PACE: Duration = Duration::from_millis(50);
/// Changes in each phase.
const CHANGES: u64 = 100;
const PROGRESS_AT_MOST: Duration = Duration::from_secs(60);

/// No request fails, the guest is never started anew, and in the end there is what was acknowledged, also for a process that begins anew.
pub(in super::super) async fn instances_move_from_chainfire_to_flaredb_under_load(run: Run) -> Result<()> {
    Isolated::start(move || move_records(run.folder)).outcome().await
}

async fn move_records(folder: PathBuf) -> Result<()> {
    let _guests = ProcessCleanup::new(vec![Namespace::here()?])?;
    let layout = Layout { dns: false, hosts: 1, net_machines: true, ..Layout::default() };
    let (mut cloud, _keys) = operator::start(&folder, layout).await?;
    let api = Api::new(&cloud, 0)?;
    start_guest(&api).await?;
    let began_unix_ms = runs_since(&api).await?;
    let mut clients = Clients::start(&api);
    clients.run_on().await?;
    let mut migrator = cloud.start_photon(&["migrate", "run", SERVICE], &folder.join("migrate.log"))?;
    operator::until_moved(&cloud, SERVICE, &mut migrator, || Ok(())).await?;
    clients.run_on().await?;
    cloud.photon(&["migrate", "complete", SERVICE])?;
    clients.run_on().await?;
    let (changes, volumes) = clients.end().await?;
    // Its configuration still names ChainFire.
    cloud.kill_9(PROCESS)?;
    cloud.restart(PROCESS).await?;
    ensure_has(&api, &volumes).await?;
    ensure!(runs_since(&api).await? == began_unix_ms, "the guest was started anew");
    api.delete(GUEST).await?;
    say(&format!("while PlasmaVMC's records moved, a guest ran on, and {changes} changes were acknowledged"));
    Ok(())
}

async fn start_guest(api: &Api) -> Result<()> {
    let has_machine = async || {
        let listed = api.machines().list_machines(ListMachinesRequest {}).await.ok()?;
        (!listed.into_inner().machines.is_empty()).then_some(())
    };
    wait_for("the machine to take instances", PROGRESS_AT_MOST, has_machine).await?;
    create_volume(api, GUEST).await?;
    let request = CreateInstanceRequest {
        name: GUEST.to_owned(),
        memory_mib: MEMORY_MIB,
        source: Some(Source::Volume(GUEST.to_owned())),
        has_no_interface: true,
        ..CreateInstanceRequest::default()
    };
    api.done(api.instances().create_instance(request).await).await
}

/// Since when the guest runs. Right after the start of its process, nobody may know.
async fn runs_since(api: &Api) -> Result<i64> {
    let since = async || {
        let guest = api.instance(GUEST).await.ok()?;
        (guest.state() == State::Running).then_some(guest.state_since_unix_ms)
    };
    wait_for("the guest to run", PROGRESS_AT_MOST, since).await
}

async fn create_volume(api: &Api, name: &str) -> Result<()> {
    let request = CreateVolumeRequest {
        name: name.to_owned(),
        size_bytes: VOLUME_BYTES,
        ..CreateVolumeRequest::default()
    };
    let made = api.volumes().create_volume(request).await;
    made.map(drop).with_context(|| format!("volume {name} was not made"))
}

/// Makes sure that there are these volumes and the guest's, no others, and that so many count for the project.
async fn ensure_has(api: &Api, volumes: &BTreeSet<String>) -> Result<()> {
    let listed = api.volumes().list_volumes(ListVolumesRequest::default()).await?.into_inner().volumes;
    let mut found: BTreeSet<String> = listed.into_iter().map(|volume| volume.name).collect();
    ensure!(found.remove(GUEST), "the guest's volume is gone");
    ensure!(found == *volumes, "there are {found:?}, and acknowledged were {volumes:?}");
    let project = api.projects().get_project(GetProjectRequest::default()).await?.into_inner();
    let counted = project.stocks.iter().find(|stock| stock.resource == "volumes").map(|stock| stock.used);
    let count = u64::try_from(volumes.len())? + 1;
    ensure!(counted == Some(count), "the project has {count} volumes, and {counted:?} count");
    Ok(())
}

/// Clients at work.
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
        let (stop, changes) = (AtomicBool::new(false), AtomicU64::new(0));
        let (shared, mut tasks) = (Arc::new(Shared { api: api.clone(), stop, changes }), JoinSet::new());
        for client in 0..CLIENTS {
            let shared = Arc::clone(&shared);
            tasks.spawn(async move { shared.work(client).await });
        }
        Self { shared, tasks }
    }

    /// Waits for more acknowledged changes.
    async fn run_on(&mut self) -> Result<()> {
        let wanted = self.shared.changes.load(Ordering::SeqCst) + CHANGES;
        let (shared, tasks) = (&self.shared, &mut self.tasks);
        let done = wait_for("more acknowledged changes", PROGRESS_AT_MOST, async || {
            if let Some(ended) = tasks.try_join_next() {
                return Some(ended.map_err(anyhow::Error::from).flatten().map(drop));
            }
            (shared.changes.load(Ordering::SeqCst) >= wanted).then_some(Ok(()))
        });
        done.await?
    }

    /// Ends the work; returns how many changes there were, and which volumes they have left.
    async fn end(mut self) -> Result<(u64, BTreeSet<String>)> {
        self.shared.stop.store(true, Ordering::SeqCst);
        let mut volumes = BTreeSet::new();
        while let Some(ended) = self.tasks.join_next().await {
            volumes.extend(ended??);
        }
        Ok((self.shared.changes.load(Ordering::SeqCst), volumes))
    }
}

impl Shared {
    /// Makes volumes, and deletes the oldest ones; returns those that are left.
    async fn work(&self, client: usize) -> Result<VecDeque<String>> {
        let (mut volumes, mut number) = (VecDeque::new(), 0_u64);
        let mut pace = interval(PACE);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.stop.load(Ordering::SeqCst) {
            pace.tick().await;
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
