//! PlasmaVMC beside QEMU alone and libvirt: what a start costs until the guest's processor runs, and until the guest is there; what that of a clone costs,
//! alone and with many others; and how long a list of many guests takes, with what each does.
//!
//! All three start the same kernel with the same disk, and without a network. QEMU alone is what the others cannot be quicker than: what they take beyond
//! that is their own share.

mod clones;
mod libvirt;
mod ours;
mod qemu;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use hdrhistogram::Histogram;

use self::{libvirt::Libvirt, ours::Plasmavmc, qemu::Qemu};
use super::{
    Options, Row, Side, Usage,
    load::{histogram, side},
};
use crate::{
    isolated::Isolated,
    namespace::Namespace,
    process::{output, own_cpu_s, resident_bytes},
    scenarios::instances::guest::{Files, READY},
    wait::wait_for,
};

const START: &str = "start, until it runs";
const CONSOLE: &str = "start, until it is ready";
const CLONE: &str = "clone, until it answers";
const CLONES: &str = "20 clones at once";
const LIST: &str = "list of 100, paused";
/// Starts of a round that follow each other.
const STARTS: usize = 3;
const LISTED: usize = 100;
/// Lists of a round.
const LISTS: usize = 300;
/// One that is listed does nothing.
const PAUSED_MIB: u32 = 64;
const READY_WITHIN: Duration = Duration::from_secs(120);

/// Whoever starts guests. Each has a number.
trait Starter {
    /// Starts a guest; returns when its processor runs.
    async fn start(&mut self, guest: usize) -> Result<()>;

    /// Returns when it has said that it is ready.
    async fn until_ready(&mut self, guest: usize) -> Result<()>;

    /// Switches it off, and forgets it.
    async fn end(&mut self, guest: usize) -> Result<()>;
}

/// Whoever knows of many.
trait Lister {
    /// Has one more guest, which is paused.
    async fn pause(&mut self, guest: usize) -> Result<()>;

    /// Lists all, with what they do; returns how long that has taken.
    async fn list(&mut self) -> Result<Duration>;

    /// The process that is asked.
    fn pid(&self) -> u32;
}

/// What a guest is made of.
#[derive(Clone, Debug)]
struct Parts {
    folder: PathBuf,
    kernel: PathBuf,
    initramfs: PathBuf,
    /// The same system, which boots from there.
    disk: PathBuf,
    /// As empty as PlasmaVMC's disk for cloud-init is here.
    seed: PathBuf,
}

/// Measures everything that is asked for.
///
/// # Errors
/// When this is not root, libvirt is not installed, or a guest does not start.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let is_wanted = |name: &&str| name.contains(&options.filter);
    let wanted: Vec<_> = [START, CONSOLE, CLONE, CLONES, LIST].into_iter().filter(is_wanted).collect();
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let folder = tempfile::tempdir()?;
    let files = Files::make(folder.path().join("guest"))?;
    let (disk, Files { kernel, initramfs, .. }) = (files.disk()?, files);
    let seed = folder.path().join("seed.img");
    fs::File::create(&seed)?.set_len(1 << 20)?;
    output(Command::new("mformat").arg("-i").arg(&seed).args(["-v", "CIDATA", "::"]))?;
    let parts = Parts { folder: folder.path().to_owned(), kernel, initramfs, disk, seed };
    let rounds = options.rounds;
    Isolated::start(move || compare(parts, wanted, rounds)).outcome().await
}

async fn compare(parts: Parts, wanted: Vec<&'static str>, rounds: u32) -> Result<Vec<Row>> {
    let place = Namespace::here()?;
    let mut ours = Plasmavmc::begin(&parts).await?;
    let mut libvirt = Libvirt::begin(&parts).await?;
    let mut rows = Vec::new();
    let is_wanted = |names: &[&str]| names.iter().any(|name| wanted.contains(name));
    if is_wanted(&[CLONE, CLONES]) {
        ours.boot_template(&parts).await?;
    }
    if is_wanted(&[START, CONSOLE, CLONE]) {
        let mut qemu = Qemu::new(parts);
        let (mut here, mut alone, mut there, mut cloned) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for round in 0..rounds {
            tracing::info!(op = START, round, "measuring");
            here.push(starts(&mut ours, &place).await.context("plasmavmc")?);
            alone.push(starts(&mut qemu, &place).await.context("qemu")?);
            there.push(starts(&mut libvirt, &place).await.context("libvirt")?);
            if wanted.contains(&CLONE) {
                cloned.push(clones::one_by_one(&mut ours, &place).await.context("a clone")?);
            }
        }
        for (part, name) in [START, CONSOLE].into_iter().enumerate() {
            let of = |sides: &[[Side; 2]]| sides.iter().map(|sides| sides[part]).collect::<Vec<_>>();
            rows.push(Row::of(name, "qemu", 1, &of(&here), &of(&alone)));
            rows.push(Row::of(name, "libvirt", 1, &of(&here), &of(&there)));
        }
        let ready = there.iter().map(|[_, ready]| *ready).collect::<Vec<_>>();
        rows.push(Row::of(CLONE, "libvirt", 1, &cloned, &ready));
    }
    if wanted.contains(&CLONES) {
        rows.push(clones::compare((&ours, &mut libvirt), &place, rounds).await?);
    }
    if wanted.contains(&LIST) {
        tracing::info!(op = LIST, "preparing");
        for guest in 0..LISTED {
            ours.pause(guest).await.context("plasmavmc")?;
            libvirt.pause(guest).await.context("libvirt")?;
        }
        let (mut here, mut there) = (Vec::new(), Vec::new());
        for round in 0..rounds {
            tracing::info!(op = LIST, round, "measuring");
            here.push(lists(&mut ours).await.context("plasmavmc")?);
            there.push(lists(&mut libvirt).await.context("libvirt")?);
        }
        rows.push(Row::of(LIST, "libvirt", 1, &here, &there));
    }
    rows.retain(|row| wanted.contains(&row.op.as_str()));
    Ok(rows)
}

/// Starts guests one after the other: the figures until each runs, and until each is ready.
async fn starts(starter: &mut impl Starter, place: &Namespace) -> Result<[Side; 2]> {
    let mut until = [(histogram()?, Usage::default()), (histogram()?, Usage::default())];
    for guest in 0..STARTS {
        let (before, began) = (used(place)?, Instant::now());
        starter.start(guest).await?;
        let [running, ready] = &mut until;
        note(running, began, before, used(place)?);
        starter.until_ready(guest).await?;
        note(ready, began, before, used(place)?);
        starter.end(guest).await?;
    }
    Ok(until.map(|(latencies, used)| figures(&latencies, used)))
}

fn note(to: &mut (Histogram<u64>, Usage), began: Instant, before: Usage, now: Usage) {
    let (latencies, used) = to;
    record(latencies, began.elapsed());
    used.cpu_s += now.cpu_s - before.cpu_s;
    used.resident_bytes = used.resident_bytes.max(now.resident_bytes);
}

fn record(latencies: &mut Histogram<u64>, took: Duration) {
    latencies.saturating_record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(1));
}

/// Of operations that follow each other without a pause. Nobody has counted what was written.
fn figures(latencies: &Histogram<u64>, used: Usage) -> Side {
    #[expect(clippy::cast_precision_loss, reason = "a figure for a table")]
    let elapsed_s = latencies.mean() * latencies.len() as f64 / 1e6;
    Side { written_bytes: None, ..side(latencies, elapsed_s, Usage::default(), used) }
}

async fn lists(lister: &mut impl Lister) -> Result<Side> {
    let (mut latencies, pid) = (histogram()?, lister.pid());
    let before_s = own_cpu_s([pid]);
    for _ in 0..LISTS {
        record(&mut latencies, lister.list().await?);
    }
    let cpu_s = own_cpu_s([pid]) - before_s;
    let used = Usage { cpu_s, resident_bytes: resident_bytes(pid)?, ..Usage::default() };
    Ok(figures(&latencies, used))
}

/// What all processes here have used so far, and the memory of the largest QEMU.
fn used(place: &Namespace) -> Result<Usage> {
    let resident = qemus(place)?.into_iter().filter_map(|pid| resident_bytes(pid).ok());
    Ok(Usage {
        resident_bytes: resident.max().unwrap_or_default(),
        cpu_s: own_cpu_s(place.processes()?),
        ..Usage::default()
    })
}

/// The processes of all guests here.
fn qemus(place: &Namespace) -> Result<Vec<u32>> {
    let is_qemu = |pid: &u32| {
        let program = fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
        program.file_name().is_some_and(|name| name.to_string_lossy().starts_with("qemu-system"))
    };
    Ok(place.processes()?.into_iter().filter(is_qemu).collect())
}

/// Waits until a guest has said in this file that it is ready.
async fn until_said(console: &Path) -> Result<()> {
    let is_ready = async || fs::read_to_string(console).ok()?.contains(READY).then_some(());
    wait_for("a guest to be ready", READY_WITHIN, is_ready).await
}
