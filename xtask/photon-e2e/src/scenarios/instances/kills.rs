//! Kills a node's PlasmaVMC process at random moments while it launches a guest, attaches or detaches a disk,
//! or takes a snapshot. The restarted process must adopt all guests without disturbing them.

use std::{
    collections::BTreeMap,
    net::Ipv4Addr,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use plasmavmc_proto::v1::{
    AttachVolumeRequest, CreateInstanceRequest, CreateSnapshotRequest, CreateVolumeRequest,
    DeleteSnapshotRequest, DetachVolumeRequest, ImageFormat, ImageSpec, InterfaceSpec, Operation, Snapshot,
    create_instance_request::Source,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::sleep;
use tonic::{Response, Status};

use super::{
    Run,
    api::Api,
    guest::{ARGUMENTS, BOOT_TIMEOUT, GuestFiles, MEMORY_MIB, READY, address, fetch_boot_id},
    print_note,
    testbed::Testbed,
};
use crate::{
    budget,
    isolated::Isolated,
    scenarios::networks::testbed::{Guest as ClientGuest, NetIdentity, PROJECT},
    wait::wait_for,
};

/// The node whose process is killed.
const VICTIM_NODE: usize = 0;
const CLIENT_NODE: usize = 1;
const IMAGE: &str = "small";
/// The first guest, to which the volumes are attached.
const FIRST_GUEST: &str = "guest";
const DISKS: [&str; 2] = ["lasting", "passing"];
const DISK_BYTES: u64 = 32 << 20;
/// The maximum number of guests in addition to the first.
const OTHERS_MAX: usize = 2;
/// The time from the start of a process until it has adopted all guests.
const ADOPTION_TIME_MAX: Duration = Duration::from_secs(2);

pub(in crate::scenarios) async fn guests_survive_ten_plasmavmc_kills(run: Run) -> Result<()> {
    run_kills(run, 10).await
}

pub(in crate::scenarios) async fn guests_survive_fifty_plasmavmc_kills(run: Run) -> Result<()> {
    run_kills(run, 50).await
}

async fn run_kills(run: Run, kills: usize) -> Result<()> {
    let files = GuestFiles::build(run.dir.join("guest"))?;
    let files = [files.kernel, files.initramfs];
    Isolated::start(move || kill_during_operations(run, files, kills)).outcome().await
}

async fn kill_during_operations(run: Run, files: [PathBuf; 2], kills: usize) -> Result<()> {
    let mut testbed = Testbed::start(run.dir).await?;
    testbed.nets.create_network(PROJECT, 1, "")?;
    let client = testbed.nets.add_guest(PROJECT, CLIENT_NODE, NetIdentity::new(1, 50), "")?;
    let mut fixture = Fixture::start(testbed.api(CLIENT_NODE)?, client, files).await?;
    let mut rng = StdRng::seed_from_u64(run.seed);
    let mut longest = Duration::ZERO;
    for number in 0..kills {
        let (pending, duration_ms) = fixture.start_operation(number).await?;
        sleep(Duration::from_millis(rng.random_range(0..duration_ms))).await;
        testbed.processes[VICTIM_NODE].kill_9()?;
        let started = Instant::now();
        testbed.processes[VICTIM_NODE] = testbed.launch(VICTIM_NODE)?;
        let result = fixture.wait_for_adoption(&testbed.api(VICTIM_NODE)?).await;
        result.with_context(|| format!("kill {number}: {}", testbed.processes[VICTIM_NODE].log_tail()))?;
        longest = longest.max(started.elapsed());
        fixture.finish_operation(pending).await.with_context(|| format!("kill {number}"))?;
    }
    fixture.ensure_all_undisturbed().await?;
    budget::time("adopting the guests", longest, ADOPTION_TIME_MAX)?;
    print_note(&format!(
        "after {kills} kills, each guest was adopted within {longest:.1?}, and none was disturbed"
    ));
    Ok(())
}

/// The operation in flight when the process is killed.
enum PendingOperation {
    Guest(String, Result<Response<Operation>, Status>),
    Disk(Result<Response<Operation>, Status>),
    Snapshot(Result<Response<Snapshot>, Status>),
}

struct Fixture {
    /// The API of a node that is never killed.
    api: Api,
    client: ClientGuest,
    /// Each guest's address and boot id, by name.
    guests: BTreeMap<String, (Ipv4Addr, String)>,
    has_hotplug_disk: bool,
}

impl Fixture {
    /// Imports the image, creates the volumes and launches the first guest.
    async fn start(api: Api, client: ClientGuest, files: [PathBuf; 2]) -> Result<Self> {
        let spec = ImageSpec {
            name: IMAGE.to_owned(),
            format: ImageFormat::Kernel.into(),
            kernel_arguments: ARGUMENTS.to_owned(),
            ..ImageSpec::default()
        };
        api.import(spec, &files.each_ref().map(PathBuf::as_path)).await??;
        for name in DISKS {
            let create = CreateVolumeRequest {
                name: name.to_owned(),
                size_bytes: DISK_BYTES,
                ..CreateVolumeRequest::default()
            };
            api.volumes().create_volume(create).await?;
        }
        let mut fixture = Self { api, client, guests: BTreeMap::new(), has_hotplug_disk: false };
        let response = fixture.launch(FIRST_GUEST, &DISKS[..1]).await;
        fixture.wait_for_guest(FIRST_GUEST, response).await?;
        Ok(fixture)
    }

    async fn launch(&self, name: &str, volumes: &[&str]) -> Result<Response<Operation>, Status> {
        let request = CreateInstanceRequest {
            name: name.to_owned(),
            memory_mib: MEMORY_MIB,
            source: Some(Source::Image(IMAGE.to_owned())),
            volumes: volumes.iter().map(|&volume| volume.to_owned()).collect(),
            interfaces: vec![InterfaceSpec { network: "net-1".to_owned(), ..InterfaceSpec::default() }],
            machine: format!("node-{}", VICTIM_NODE + 1),
            ..CreateInstanceRequest::default()
        };
        self.api.instances().create_instance(request).await
    }

    /// Waits until a launched guest responds, and records its address and boot id.
    async fn wait_for_guest(
        &mut self,
        name: &str,
        response: Result<Response<Operation>, Status>,
    ) -> Result<()> {
        self.api.wait_for_operation(response).await?;
        let ip = address(&self.api.instance(name).await?)?;
        let boot_id = fetch_boot_id(&self.client, ip, name).await?;
        self.guests.insert(name.to_owned(), (ip, boot_id));
        Ok(())
    }

    /// Starts an operation, and returns it with an upper estimate of its duration in milliseconds.
    async fn start_operation(&mut self, number: usize) -> Result<(PendingOperation, u64)> {
        Ok(match number % 3 {
            0 => {
                let name = format!("{FIRST_GUEST}-{number}");
                let response = self.launch(&name, &[]).await;
                (PendingOperation::Guest(name, response), 3_000)
            }
            1 => {
                let instance = FIRST_GUEST.to_owned();
                let volume = DISKS[1].to_owned();
                let project = String::new();
                self.has_hotplug_disk = !self.has_hotplug_disk;
                let response = if self.has_hotplug_disk {
                    let attach = AttachVolumeRequest { project, instance, volume, device: String::new() };
                    self.api.instances().attach_volume(attach).await
                } else {
                    let detach = DetachVolumeRequest { project, instance, volume };
                    self.api.instances().detach_volume(detach).await
                };
                (PendingOperation::Disk(response), 300)
            }
            _ => {
                let create = CreateSnapshotRequest {
                    instance: FIRST_GUEST.to_owned(),
                    name: format!("snapshot-{number}"),
                    ..CreateSnapshotRequest::default()
                };
                (PendingOperation::Snapshot(self.api.snapshots().create_snapshot(create).await), 300)
            }
        })
    }

    /// Waits until the interrupted operation completes, then deletes surplus guests and snapshots.
    async fn finish_operation(&mut self, pending: PendingOperation) -> Result<()> {
        match pending {
            PendingOperation::Guest(name, response) => {
                self.wait_for_guest(&name, response).await?;
                let others =
                    self.guests.keys().filter(|name| *name != FIRST_GUEST).cloned().collect::<Vec<_>>();
                let surplus = others.len().saturating_sub(OTHERS_MAX);
                for name in others.iter().filter(|other| **other != name).take(surplus) {
                    self.ensure_undisturbed(name).await?;
                    self.api.delete(name).await?;
                    self.guests.remove(name);
                }
                Ok(())
            }
            PendingOperation::Disk(response) => self.api.wait_for_operation(response).await,
            PendingOperation::Snapshot(response) => {
                let snapshot = self.api.wait_for_snapshot(response).await?;
                let id = snapshot.id.clone();
                let delete = DeleteSnapshotRequest { snapshot: id, ..DeleteSnapshotRequest::default() };
                self.api.snapshots().delete_snapshot(delete).await?;
                self.api.wait_for_snapshot_deletion(&snapshot).await
            }
        }
    }

    /// Waits until the restarted process can read the console of every known guest.
    async fn wait_for_adoption(&self, api: &Api) -> Result<()> {
        for name in self.guests.keys() {
            let is_adopted = async || api.console(name, 1).await.ok();
            wait_for(&format!("{name} to be adopted"), BOOT_TIMEOUT, is_adopted).await?;
        }
        Ok(())
    }

    async fn ensure_all_undisturbed(&self) -> Result<()> {
        for name in self.guests.keys() {
            self.ensure_undisturbed(name).await?;
        }
        Ok(())
    }

    /// Checks that a guest has booted only once and that its console output has no gaps.
    async fn ensure_undisturbed(&self, name: &str) -> Result<()> {
        let (ip, initial_boot_id) = self.guests.get(name).context("there is no such guest")?;
        let boot_id = fetch_boot_id(&self.client, *ip, name).await?;
        ensure!(boot_id == *initial_boot_id, "{name} was restarted");
        let console = self.api.console(name, 0).await?;
        let boots = console.matches(READY).count();
        ensure!(boots == 1, "{name} has started {boots} times");
        // The last line may be incomplete.
        let (complete_lines, _) = console.rsplit_once('\n').context("the console is empty")?;
        let counts = complete_lines.lines().filter_map(|line| line.trim().strip_prefix("count "));
        for (expected, actual) in counts.enumerate() {
            ensure!(
                actual == expected.to_string(),
                "on the console of {name}, {expected} is missing before {actual}"
            );
        }
        Ok(())
    }
}
