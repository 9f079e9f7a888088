//! Compares PlasmaVMC with plain QEMU and libvirt. It measures the time until a guest's vCPU runs and until
//! the guest is ready, the start of one and of many clones, and listing many guests with their states.
//!
//! All three boot the same kernel and disk without a network. Plain QEMU is the lower bound: any time beyond
//! it is the manager's overhead.

mod api;
mod clones;
mod libvirt;
mod lists;
mod qemu;

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use hdrhistogram::Histogram;

use self::{api::Plasmavmc, libvirt::Libvirt, qemu::Qemu};
use super::{
    Measurement, Options, Row, Usage,
    load::{histogram, summarize},
    results::note_program,
};
use crate::{
    isolated::Isolated,
    namespace::Namespace,
    process::{children, output, own_cpu_s, resident_bytes},
    scenarios::instances::guest::{GuestFiles, READY},
    wait::wait_for,
};

const START: &str = "start, until it runs";
const CONSOLE: &str = "start, until it is ready";
const CLONE: &str = "clone, until it answers";
const CLONES: &str = "20 clones at once";
const LIST: &str = "list of 100, paused";
const CHANGED_LIST: &str = "list of 100, after a change";
/// Sequential starts per round.
const STARTS: usize = 3;
const LISTED_GUESTS: usize = 100;
/// Memory of each listed guest. These guests are paused and need little.
const PAUSED_MIB: u32 = 64;
const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// Starts and destroys guests, which are identified by number.
trait Starter {
    /// Starts a guest and waits until its vCPU runs.
    async fn start(&mut self, guest: usize) -> Result<()>;

    /// Waits until the guest reports readiness on its console.
    async fn wait_until_ready(&mut self, guest: usize) -> Result<()>;

    /// Powers off and deletes the guest.
    async fn destroy(&mut self, guest: usize) -> Result<()>;
}

/// The files needed to boot a guest.
#[derive(Clone, Debug)]
struct BootFiles {
    dir: PathBuf,
    kernel: PathBuf,
    initramfs: PathBuf,
    /// A bootable disk image of the same system, if clones are measured.
    disk: Option<PathBuf>,
    /// An empty cloud-init seed disk, matching the one that PlasmaVMC attaches.
    seed: PathBuf,
}

/// Measures the selected operations. Requires root and libvirt.
pub(super) async fn measure(options: &Options) -> Result<Vec<Row>> {
    let is_selected = |name: &&str| name.contains(&options.filter);
    let selected: Vec<_> =
        [START, CONSOLE, CLONE, CLONES, LIST, CHANGED_LIST].into_iter().filter(is_selected).collect();
    if selected.is_empty() {
        return Ok(Vec::new());
    }
    note_program("libvirt", "libvirtd", "--version")?;
    note_program("QEMU", "qemu-system-x86_64", "--version")?;
    let dir = tempfile::tempdir()?;
    let files = GuestFiles::build(dir.path().join("guest"))?;
    let has_clones = selected.contains(&CLONE) || selected.contains(&CLONES);
    let disk = has_clones.then(|| files.build_disk()).transpose()?;
    let GuestFiles { kernel, initramfs, .. } = files;
    let seed = dir.path().join("seed.img");
    fs::File::create(&seed)?.set_len(1 << 20)?;
    output(Command::new("mformat").arg("-i").arg(&seed).args(["-v", "CIDATA", "::"]))?;
    let boot_files = BootFiles { dir: dir.path().to_owned(), kernel, initramfs, disk, seed };
    let rounds = options.rounds;
    Isolated::start(move || compare(boot_files, selected, rounds)).outcome().await
}

async fn compare(boot_files: BootFiles, selected: Vec<&'static str>, rounds: u32) -> Result<Vec<Row>> {
    let namespace = Namespace::current()?;
    let mut plasmavmc = Plasmavmc::set_up(&boot_files).await?;
    let mut libvirt = Libvirt::set_up(&boot_files).await?;
    let mut rows = Vec::new();
    let is_selected = |names: &[&str]| names.iter().any(|name| selected.contains(name));
    if let Some(disk) = &boot_files.disk {
        plasmavmc.boot_template(disk).await?;
    }
    if is_selected(&[START, CONSOLE, CLONE]) {
        let mut qemu = Qemu::new(boot_files);
        let mut our_samples = Vec::new();
        let mut qemu_samples = Vec::new();
        let mut libvirt_samples = Vec::new();
        let mut clone_samples = Vec::new();
        for round in 0..rounds {
            tracing::info!(op = START, round, "measuring");
            if is_selected(&[START, CONSOLE]) {
                our_samples.push(measure_starts(&mut plasmavmc, &namespace).await.context("plasmavmc")?);
                qemu_samples.push(measure_starts(&mut qemu, &namespace).await.context("qemu")?);
            }
            libvirt_samples.push(measure_starts(&mut libvirt, &namespace).await.context("libvirt")?);
            if selected.contains(&CLONE) {
                clone_samples
                    .push(clones::measure_sequential(&mut plasmavmc, &namespace).await.context("a clone")?);
            }
        }
        for (phase, name) in [START, CONSOLE].into_iter().enumerate() {
            let phase_samples = |samples: &[[Measurement; 2]]| {
                samples.iter().map(|samples| samples[phase]).collect::<Vec<_>>()
            };
            rows.push(Row::from_rounds(
                name,
                "qemu",
                1,
                &phase_samples(&our_samples),
                &phase_samples(&qemu_samples),
            ));
            rows.push(Row::from_rounds(
                name,
                "libvirt",
                1,
                &phase_samples(&our_samples),
                &phase_samples(&libvirt_samples),
            ));
        }
        let ready = libvirt_samples.iter().map(|[_, ready]| *ready).collect::<Vec<_>>();
        rows.push(Row::from_rounds(CLONE, "libvirt", 1, &clone_samples, &ready));
        rows = rows.into_iter().map(Row::into_duration).collect();
    }
    if selected.contains(&CLONES) {
        rows.push(clones::compare(&plasmavmc, &mut libvirt, &namespace, rounds).await?);
    }
    if is_selected(&[LIST, CHANGED_LIST]) {
        rows.extend(lists::compare(&mut plasmavmc, &mut libvirt, &selected, rounds).await?);
    }
    rows.retain(|row| selected.contains(&row.op.as_str()));
    Ok(rows)
}

/// Starts guests sequentially. Returns the figures up to the running state and up to readiness.
async fn measure_starts(starter: &mut impl Starter, namespace: &Namespace) -> Result<[Measurement; 2]> {
    let mut phases = [(histogram()?, Usage::default()), (histogram()?, Usage::default())];
    for guest in 0..STARTS {
        let before = namespace_usage(namespace)?;
        let started = Instant::now();
        starter.start(guest).await?;
        let [running, ready] = &mut phases;
        accumulate(running, started, before, namespace_usage(namespace)?);
        starter.wait_until_ready(guest).await?;
        accumulate(ready, started, before, namespace_usage(namespace)?);
        starter.destroy(guest).await?;
    }
    Ok(phases.map(|(latencies, usage)| summarize_sequential(&latencies, usage)))
}

fn accumulate(totals: &mut (Histogram<u64>, Usage), started: Instant, before: Usage, after: Usage) {
    let (latencies, usage) = totals;
    record(latencies, started.elapsed());
    usage.cpu_s += after.cpu_s - before.cpu_s;
    usage.resident_bytes = usage.resident_bytes.max(after.resident_bytes);
}

fn record(latencies: &mut Histogram<u64>, elapsed: Duration) {
    latencies.saturating_record(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX).max(1));
}

/// Summarizes back-to-back operations. Disk writes are not measured.
fn summarize_sequential(latencies: &Histogram<u64>, usage: Usage) -> Measurement {
    #[expect(clippy::cast_precision_loss, reason = "a figure for a table")]
    let elapsed_s = latencies.mean() * latencies.len() as f64 / 1e6;
    Measurement { written_bytes: None, ..summarize(latencies, elapsed_s, Usage::default(), usage) }
}

/// Returns the total CPU time of the namespace's processes and the resident memory of its largest QEMU.
fn namespace_usage(namespace: &Namespace) -> Result<Usage> {
    let resident = qemu_pids(namespace)?.into_iter().filter_map(|pid| resident_bytes(pid).ok());
    Ok(Usage {
        resident_bytes: resident.max().unwrap_or_default(),
        cpu_s: own_cpu_s(processes(namespace)?),
        ..Usage::default()
    })
}

fn qemu_pids(namespace: &Namespace) -> Result<Vec<u32>> {
    let is_qemu = |pid: &u32| {
        let program = fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
        program.file_name().is_some_and(|name| name.to_string_lossy().starts_with("qemu-system"))
    };
    Ok(processes(namespace)?.into_iter().filter(is_qemu).collect())
}

/// Returns the namespace's processes and their children. PlasmaVMC gives each QEMU a namespace of its own.
fn processes(namespace: &Namespace) -> Result<BTreeSet<u32>> {
    let members = namespace.processes()?;
    Ok(members.into_iter().flat_map(|pid| children(pid).into_iter().chain([pid])).collect())
}

/// Waits until the console log contains the guest's ready message.
async fn wait_for_ready_message(console: &Path) -> Result<()> {
    let is_ready = async || fs::read_to_string(console).ok()?.contains(READY).then_some(());
    wait_for("a guest to be ready", READY_TIMEOUT, is_ready).await
}
