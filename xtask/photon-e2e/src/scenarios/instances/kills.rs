//! PlasmaVMC's process of a machine is killed at random moments: while it starts a guest, gives one a disk or takes one away, and takes a snapshot. The
//! next process finds all guests again, and none of them notices.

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
    guest::{ARGUMENTS, BOOTED_WITHIN, Files, MEMORY_MIB, READY, address, boot},
    say,
    testbed::Testbed,
};
use crate::{
    budget,
    isolated::Isolated,
    scenarios::networks::testbed::{Guest as Visitor, PROJECT, Station},
    wait::wait_for,
};

/// The machine whose process is killed, and the one that is asked meanwhile.
const HOME: usize = 0;
const ELSEWHERE: usize = 1;
const IMAGE: &str = "small";
/// The guest that there is first of all. It gets disks.
const FIRST: &str = "guest";
const DISKS: [&str; 2] = ["lasting", "passing"];
const DISK_BYTES: u64 = 32 << 20;
/// Guests beside that one.
const OTHERS_MAX: usize = 2;
/// From the start of a process until it has all guests.
const ADOPTED_WITHIN: Duration = Duration::from_secs(2);

pub(in crate::scenarios) async fn guests_go_on_while_their_process_is_killed(run: Run) -> Result<()> {
    kill(run, 10).await
}

/// The same for longer.
pub(in crate::scenarios) async fn guests_go_on_while_their_process_is_killed_fifty_times(
    run: Run,
) -> Result<()> {
    kill(run, 50).await
}

async fn kill(run: Run, kills: usize) -> Result<()> {
    let files = Files::make(run.folder.join("guest"))?;
    let files = [files.kernel, files.initramfs];
    Isolated::start(move || go_on(run, files, kills)).outcome().await
}

async fn go_on(run: Run, files: [PathBuf; 2], kills: usize) -> Result<()> {
    let mut site = Testbed::start(run.folder).await?;
    site.nets.create_network(PROJECT, 1, "")?;
    let visitor = site.nets.guest(PROJECT, ELSEWHERE, Station::new(1, 50), "")?;
    let mut town = Fixture::found(site.api(ELSEWHERE)?, visitor, files).await?;
    let (mut random, mut longest) = (StdRng::seed_from_u64(run.seed), Duration::ZERO);
    for number in 0..kills {
        let (begun, within_ms) = town.begin(number).await?;
        sleep(Duration::from_millis(random.random_range(0..within_ms))).await;
        site.processes[HOME].kill_9()?;
        let started = Instant::now();
        site.processes[HOME] = site.launch(HOME)?;
        let adopted = town.are_adopted(&site.api(HOME)?).await;
        adopted.with_context(|| format!("kill {number}: {}", site.processes[HOME].last_words()))?;
        longest = longest.max(started.elapsed());
        town.end(begun).await.with_context(|| format!("kill {number}"))?;
    }
    town.go_on().await?;
    budget::time("adopting the guests", longest, ADOPTED_WITHIN)?;
    say(&format!("after {kills} kills, each guest was found within {longest:.1?}, and none has noticed"));
    Ok(())
}

/// What is under way when the process is killed.
enum Begun {
    Guest(String, Result<Response<Operation>, Status>),
    Disk(Result<Response<Operation>, Status>),
    Snapshot(Result<Response<Snapshot>, Status>),
}

struct Fixture {
    /// That of another machine, which goes on.
    api: Api,
    visitor: Visitor,
    /// Where each guest is, and which boot it was.
    guests: BTreeMap<String, (Ipv4Addr, String)>,
    has_passing_disk: bool,
}

impl Fixture {
    /// Brings an image, and starts the first guest.
    async fn found(api: Api, visitor: Visitor, files: [PathBuf; 2]) -> Result<Self> {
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
        let mut town = Self { api, visitor, guests: BTreeMap::new(), has_passing_disk: false };
        let launched = town.launch(FIRST, &DISKS[..1]).await;
        town.settle(FIRST, launched).await?;
        Ok(town)
    }

    async fn launch(&self, name: &str, volumes: &[&str]) -> Result<Response<Operation>, Status> {
        let request = CreateInstanceRequest {
            name: name.to_owned(),
            memory_mib: MEMORY_MIB,
            source: Some(Source::Image(IMAGE.to_owned())),
            volumes: volumes.iter().map(|&volume| volume.to_owned()).collect(),
            interfaces: vec![InterfaceSpec { network: "net-1".to_owned(), ..InterfaceSpec::default() }],
            machine: format!("node-{}", HOME + 1),
            ..CreateInstanceRequest::default()
        };
        self.api.instances().create_instance(request).await
    }

    /// Waits until a guest answers.
    async fn settle(&mut self, name: &str, launched: Result<Response<Operation>, Status>) -> Result<()> {
        self.api.done(launched).await?;
        let place = address(&self.api.instance(name).await?)?;
        let boot = boot(&self.visitor, place, name).await?;
        self.guests.insert(name.to_owned(), (place, boot));
        Ok(())
    }

    /// Begins something that the process has to do, and says how long that may take it, in milliseconds.
    async fn begin(&mut self, number: usize) -> Result<(Begun, u64)> {
        Ok(match number % 3 {
            0 => {
                let name = format!("{FIRST}-{number}");
                let launched = self.launch(&name, &[]).await;
                (Begun::Guest(name, launched), 3_000)
            }
            1 => {
                let (instance, volume, project) = (FIRST.to_owned(), DISKS[1].to_owned(), String::new());
                self.has_passing_disk = !self.has_passing_disk;
                let changed = if self.has_passing_disk {
                    let attach = AttachVolumeRequest { project, instance, volume, device: String::new() };
                    self.api.instances().attach_volume(attach).await
                } else {
                    let detach = DetachVolumeRequest { project, instance, volume };
                    self.api.instances().detach_volume(detach).await
                };
                (Begun::Disk(changed), 300)
            }
            _ => {
                let create = CreateSnapshotRequest {
                    instance: FIRST.to_owned(),
                    name: format!("snapshot-{number}"),
                    ..CreateSnapshotRequest::default()
                };
                (Begun::Snapshot(self.api.snapshots().create_snapshot(create).await), 300)
            }
        })
    }

    /// Waits until it is done after all.
    async fn end(&mut self, begun: Begun) -> Result<()> {
        match begun {
            Begun::Guest(name, launched) => {
                self.settle(&name, launched).await?;
                let others = self.guests.keys().filter(|name| *name != FIRST).cloned().collect::<Vec<_>>();
                let surplus = others.len().saturating_sub(OTHERS_MAX);
                for name in others.iter().filter(|other| **other != name).take(surplus) {
                    self.goes_on(name).await?;
                    self.api.delete(name).await?;
                    self.guests.remove(name);
                }
                Ok(())
            }
            Begun::Disk(changed) => self.api.done(changed).await,
            Begun::Snapshot(created) => {
                let snapshot = self.api.taken(created).await?;
                let id = snapshot.id.clone();
                let delete = DeleteSnapshotRequest { snapshot: id, ..DeleteSnapshotRequest::default() };
                self.api.snapshots().delete_snapshot(delete).await?;
                self.api.forgotten(&snapshot).await
            }
        }
    }

    /// Waits until a new process gets at the consoles of all guests that have answered before.
    async fn are_adopted(&self, home: &Api) -> Result<()> {
        for name in self.guests.keys() {
            let is_adopted = async || home.console(name, 1).await.ok();
            wait_for(&format!("{name} to be found again"), BOOTED_WITHIN, is_adopted).await?;
        }
        Ok(())
    }

    async fn go_on(&self) -> Result<()> {
        for name in self.guests.keys() {
            self.goes_on(name).await?;
        }
        Ok(())
    }

    /// Makes sure that a guest was started once, and that nothing of what it has said is missing.
    async fn goes_on(&self, name: &str) -> Result<()> {
        let (place, before) = self.guests.get(name).context("there is no such guest")?;
        let now = boot(&self.visitor, *place, name).await?;
        ensure!(now == *before, "{name} was restarted");
        let said = self.api.console(name, 0).await?;
        let boots = said.matches(READY).count();
        ensure!(boots == 1, "{name} has started {boots} times");
        // The last line may not be whole.
        let (whole, _) = said.rsplit_once('\n').context("it has said nothing")?;
        let counted = whole.lines().filter_map(|line| line.trim().strip_prefix("count "));
        for (expected, found) in counted.enumerate() {
            ensure!(
                found == expected.to_string(),
                "on the console of {name}, {expected} is missing before {found}"
            );
        }
        Ok(())
    }
}
