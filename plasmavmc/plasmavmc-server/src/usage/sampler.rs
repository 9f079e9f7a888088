//! Takes a sample of the node and of each running guest at every tick.

use std::{
    collections::BTreeMap,
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use photon_usage::{Archive, Tick, Ticker};
use tokio::{task::spawn_blocking, time::timeout};
use uuid::Uuid;

use super::{
    NodeUsage, Round,
    meter::{Counters, Meter, Reading},
    procfs,
};
use crate::hypervisor::{Guest, GuestProcess};

/// A QEMU that takes longer gets a gap in its disk figures. The others come from the kernel.
const QEMU_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Sampler<'a> {
    usage: &'a NodeUsage,
    guest: &'a (dyn Fn(Uuid) -> Option<Guest> + Sync),
    node: Meter,
    instances: BTreeMap<Uuid, Meter>,
}

/// A guest whose kernel counters are to be read. It holds no handle to the guest, because a takeover waits for
/// those and a read may hang.
struct Probe {
    id: Uuid,
    process: GuestProcess,
    taps: Vec<String>,
    cpus: u32,
    memory_mib: u32,
}

impl<'a> Sampler<'a> {
    pub(super) fn new(usage: &'a NodeUsage, guest: &'a (dyn Fn(Uuid) -> Option<Guest> + Sync)) -> Self {
        Self { usage, guest, node: Meter::default(), instances: BTreeMap::new() }
    }

    /// Runs until cancelled.
    pub(super) async fn run(mut self) {
        let mut ticker = Ticker::start();
        let mut tick = None;
        loop {
            if let Some((node, instances)) = self.read().await {
                self.measure(node, instances, tick);
            }
            tick = ticker.tick().await;
        }
    }

    async fn read(&self) -> Option<(Reading, BTreeMap<Uuid, Reading>)> {
        let plan = self.usage.plan();
        let guests = plan.instances.keys().filter_map(|id| (self.guest)(*id));
        let guests: Vec<Guest> = guests.filter(|guest| !guest.has_exited()).collect();
        let probes: Vec<Probe> = guests.iter().map(Probe::new).collect();
        let data_dir = Arc::clone(&self.usage.data_dir);
        let kernel = spawn_blocking(move || {
            let interfaces = procfs::read_interfaces();
            let readings = probes.iter().filter_map(|probe| Some((probe.id, probe.read(&interfaces)?)));
            let readings: BTreeMap<Uuid, Reading> = readings.collect();
            (procfs::read_node(&data_dir, &interfaces), readings)
        });
        let disks = join_all(guests.into_iter().map(read_disks)).await;
        let (node, mut instances) = kernel.await.ok()?;
        for (id, disks) in disks {
            instances.entry(id).and_modify(|reading| reading.disks = disks);
        }
        Some((node, instances))
    }

    /// Publishes and records the readings. Without a tick, they only serve as a baseline.
    fn measure(&mut self, node: Reading, instances: BTreeMap<Uuid, Reading>, tick: Option<Tick>) {
        let elapsed = tick.map_or(Duration::MAX, Tick::duration);
        let mut round =
            Round { taken_at: Instant::now(), node: self.node.measure(node, elapsed), instances: Vec::new() };
        let mut meters = mem::take(&mut self.instances);
        for (id, reading) in instances {
            let mut meter = meters.remove(&id).unwrap_or_default();
            round.instances.push((id, meter.measure(reading, elapsed)));
            self.instances.insert(id, meter);
        }
        let Some(tick) = tick else { return };
        self.usage.archive.record(Archive::NODE, &tick.sample(round.node.values));
        for (instance, measurement) in self.usage.current_instances(&round) {
            if !instance.record().is_going {
                self.usage.archive.record(instance.id, &tick.sample(measurement.values));
            }
        }
        *self.usage.latest.lock() = Some(Arc::new(round));
    }
}

async fn read_disks(guest: Guest) -> (Uuid, Counters<3>) {
    let counters = timeout(QEMU_TIMEOUT, guest.disk_counters()).await;
    (guest.spec().id, counters.ok().and_then(Result::ok))
}

impl Probe {
    fn new(guest: &Guest) -> Self {
        let spec = guest.spec();
        let taps = spec.nics.iter().map(|nic| nic.device.clone()).collect();
        Self { id: spec.id, process: guest.process(), taps, cpus: spec.cpus, memory_mib: spec.memory_mib }
    }

    /// Returns `None` if the guest has exited.
    fn read(&self, interfaces: &Counters<2>) -> Option<Reading> {
        let pid = self.process.pid()?;
        let process = procfs::read_process(pid)?;
        let guest_side = |all: &BTreeMap<String, [u64; 2]>| {
            // The guest receives what its TAP device sends.
            let swap = |tap: &String| all.get(tap).map(|[received, sent]| (tap.clone(), [*sent, *received]));
            self.taps.iter().filter_map(swap).collect()
        };
        Some(Reading {
            cpus: self.cpus,
            cpu: Some([(pid.to_string(), [process.cpu_ms])].into()),
            interfaces: interfaces.as_ref().map(guest_side),
            memory_bytes: Some(process.resident_bytes),
            memory_total_bytes: Some(u64::from(self.memory_mib) << 20),
            ..Reading::default()
        })
    }
}
