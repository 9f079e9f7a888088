//! Replaces the FiberLB process under load, with open WebSockets and a running download.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use super::{Clients, NAME, Run, create, long_lived::LongLivedClients, print_note, start_members};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::Process,
    wait::wait_for,
};

/// The initial number of workers, and the number after each takeover.
const WORKERS: [usize; 3] = [2, 3, 1];
/// The message that a new process logs when its takeover is complete.
const TAKEN_OVER: &str = "this process has taken over";
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(20);
/// The old process may take 10 s to drain.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Uses FlareDB as the metadata store.
pub(in crate::scenarios) async fn balancer_takeover_is_hitless(run: Run) -> Result<()> {
    run_takeovers(run, Backend::Flaredb, 1).await
}

/// Uses the embedded store, which only one process can open at a time.
pub(in crate::scenarios) async fn balancer_takeover_is_hitless_with_embedded_store(run: Run) -> Result<()> {
    run_takeovers(run, Backend::Embedded, 0).await
}

/// Aborts one takeover and completes two. `balancer` is the index of FiberLB's process.
async fn run_takeovers(run: Run, backend: Backend, balancer: usize) -> Result<()> {
    let layout =
        Layout { backend, dns: false, balancers: 1, balancer_workers: WORKERS[0], ..Layout::default() };
    let mut cloud = Cloud::start(&run.dir, layout).await?;
    let servers = start_members(&run.dir, &["one", "two"]).await?;
    let mut clients = Clients::start(create(&cloud, &servers)?);
    clients.wait_for_responses_from(&["one", "two"]).await?;
    let long_lived = start_long_lived_clients(&cloud).await?;

    let mut aborted = cloud.start_another(balancer)?;
    aborted.kill_9()?;
    clients.wait_for_responses_from(&["one", "two"]).await?;

    let mut replaced = vec![replace(&mut cloud, balancer, WORKERS[1]).await?];
    clients.wait_for_responses_from(&["one", "two"]).await?;
    long_lived.finish().await.context("a long-lived connection broke in the old process")?;
    replaced.push(replace(&mut cloud, balancer, WORKERS[2]).await?);
    clients.wait_for_responses_from(&["one", "two"]).await?;
    for process in &mut replaced {
        wait_for_clean_exit(process).await?;
    }

    cloud.ready().await?;
    cloud.photon(&["lb", "member", "remove", NAME, &servers[1].address])?;
    clients.wait_for_responses_from(&["one"]).await?;
    let response_count = clients.stop().await?;
    print_note(&format!(
        "{response_count} requests were answered while the program was replaced twice; none failed"
    ));
    Ok(())
}

/// Sets the number of workers and performs a takeover. Returns the old process.
async fn replace(cloud: &mut Cloud, balancer: usize, workers: usize) -> Result<Process> {
    let config = cloud.balancer_config(0);
    let text = fs::read_to_string(&config)?;
    let lines = text.lines().map(|line| match line.starts_with("workers = ") {
        true => format!("workers = {workers}\n"),
        false => format!("{line}\n"),
    });
    fs::write(&config, lines.collect::<String>())?;
    take_over(cloud, balancer).await
}

/// Starts a new FiberLB process and waits until it has taken over. Returns the old process.
pub(super) async fn take_over(cloud: &mut Cloud, balancer: usize) -> Result<Process> {
    let log: PathBuf = cloud.log_file(balancer);
    let before = takeovers(&log);
    let new = cloud.start_another(balancer)?;
    let old = cloud.replace_node(balancer, new)?;
    let has_taken_over = async || (takeovers(&log) > before).then_some(());
    let result = wait_for("the new process to take over", TAKEOVER_TIMEOUT, has_taken_over).await;
    result.with_context(|| old.log_tail())?;
    Ok(old)
}

/// Waits until a replaced process has drained and exited successfully.
pub(in crate::scenarios) async fn wait_for_clean_exit(replaced: &mut Process) -> Result<()> {
    let has_exited = async || replaced.ended().transpose();
    let status = wait_for("the old process to end", EXIT_TIMEOUT, has_exited).await??;
    ensure!(status.success(), "the old process ended with {status}: {}", replaced.log_tail());
    Ok(())
}

/// Counts the completed takeovers in a log.
pub(in crate::scenarios) fn takeovers(log: &Path) -> usize {
    fs::read_to_string(log).unwrap_or_default().matches(TAKEN_OVER).count()
}

/// Opens long-lived connections through a separate load balancer.
async fn start_long_lived_clients(cloud: &Cloud) -> Result<LongLivedClients> {
    let mut long_lived = LongLivedClients::new().await?;
    let port = ports::free(1)?[0];
    let listen = port.to_string();
    let member = long_lived.member.clone();
    cloud
        .photon(&["lb", "create", "lasting", "--listen", &listen, "--member", &member, "--check", "none"])?;
    long_lived.connect(port).await?;
    Ok(long_lived)
}
