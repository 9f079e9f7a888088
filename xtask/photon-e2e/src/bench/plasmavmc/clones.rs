//! Compares cloning a template with booting under libvirt, both sequentially and concurrently.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;

use super::{
    Measurement, READY_TIMEOUT, Row, STARTS, Starter, Usage, accumulate, api::Plasmavmc, libvirt::Libvirt,
    namespace_usage, qemu_pids, record, summarize_sequential,
};
use crate::{
    bench::load::{histogram, summarize},
    namespace::Namespace,
    scenarios::instances::clones::{CLONES, ensure_no_shared_secrets, launch},
};

/// Starts clones sequentially, timing each until its console responds.
pub(super) async fn measure_sequential(
    plasmavmc: &mut Plasmavmc,
    namespace: &Namespace,
) -> Result<Measurement> {
    let mut totals = (histogram()?, Usage::default());
    for guest in 0..STARTS {
        let before = namespace_usage(namespace)?;
        let started = Instant::now();
        launch_and_probe(plasmavmc, &name(guest)).await?;
        accumulate(&mut totals, started, before, namespace_usage(namespace)?);
        plasmavmc.api.delete(&name(guest)).await?;
    }
    let (latencies, usage) = totals;
    Ok(summarize_sequential(&latencies, usage))
}

/// Compares starting many guests concurrently.
pub(super) async fn compare(
    plasmavmc: &Plasmavmc,
    libvirt: &mut Libvirt,
    namespace: &Namespace,
    rounds: u32,
) -> Result<Row> {
    let mut our_samples = Vec::new();
    let mut libvirt_samples = Vec::new();
    for round in 0..rounds {
        tracing::info!(op = super::CLONES, round, "measuring");
        our_samples.push(measure_concurrent_clones(plasmavmc, namespace).await.context("clones")?);
        libvirt_samples.push(measure_concurrent_boots(libvirt, namespace).await.context("libvirt")?);
    }
    Ok(Row::from_rounds(super::CLONES, "libvirt", u32::try_from(CLONES)?, &our_samples, &libvirt_samples))
}

/// Times concurrent clones until all consoles respond, then checks that they share no secrets.
async fn measure_concurrent_clones(plasmavmc: &Plasmavmc, namespace: &Namespace) -> Result<Measurement> {
    let names: Vec<String> = (0..CLONES).map(name).collect();
    let before = namespace_usage(namespace)?;
    let started = Instant::now();
    let launches = names.iter().map(async |name| {
        launch_and_probe(plasmavmc, name).await?;
        anyhow::Ok(started.elapsed())
    });
    let sample = summarize_concurrent(try_join_all(launches).await?, before, namespace)?;
    ensure_no_shared_secrets(&plasmavmc.api, &names).await?;
    try_join_all(names.iter().map(async |name| plasmavmc.api.delete(name).await)).await?;
    Ok(sample)
}

/// Times the same number of libvirt guests until all are ready.
async fn measure_concurrent_boots(libvirt: &mut Libvirt, namespace: &Namespace) -> Result<Measurement> {
    let before = namespace_usage(namespace)?;
    let started = Instant::now();
    for guest in 0..CLONES {
        libvirt.start(guest).await?;
    }
    let mut ready = Vec::new();
    for guest in 0..CLONES {
        libvirt.wait_until_ready(guest).await?;
        ready.push(started.elapsed());
    }
    let sample = summarize_concurrent(ready, before, namespace)?;
    for guest in 0..CLONES {
        libvirt.destroy(guest).await?;
    }
    Ok(sample)
}

fn name(guest: usize) -> String {
    format!("clone-{guest}")
}

async fn launch_and_probe(plasmavmc: &Plasmavmc, name: &str) -> Result<()> {
    launch(&plasmavmc.api, name, true).await?;
    plasmavmc.api.ping_console(name, READY_TIMEOUT).await
}

/// Summarizes concurrent starts. Memory is the mean proportional set size per guest.
fn summarize_concurrent(
    durations: Vec<Duration>,
    before: Usage,
    namespace: &Namespace,
) -> Result<Measurement> {
    let mut latencies = histogram()?;
    let longest = durations.iter().max().copied().unwrap_or_default();
    durations.into_iter().for_each(|duration| record(&mut latencies, duration));
    let guests = qemu_pids(namespace)?;
    ensure!(guests.len() >= CLONES, "found {} QEMU processes for {CLONES} guests", guests.len());
    let count = u64::try_from(guests.len())?;
    let total_pss = guests.into_iter().map(pss_bytes).sum::<Result<u64>>()?;
    let after = Usage { resident_bytes: total_pss / count, ..namespace_usage(namespace)? };
    Ok(Measurement { written_bytes: None, ..summarize(&latencies, longest.as_secs_f64(), before, after) })
}

/// Returns a process's proportional set size: private memory plus its fraction of shared memory.
fn pss_bytes(pid: u32) -> Result<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup"))?;
    let kib = text.lines().find_map(|line| line.strip_prefix("Pss:")?.trim().strip_suffix(" kB"));
    Ok(kib.context("smaps_rollup has no Pss line")?.parse::<u64>()? << 10)
}
