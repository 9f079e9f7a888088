//! The program is replaced while clients ask, WebSockets are open and a download runs.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use super::{Clients, NAME, Run, create, long_lived::LongLivedClients, members, say};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::Process,
    wait::wait_for,
};

/// Threads at first, then after each replacement: more of them, and fewer.
const WORKERS: [usize; 3] = [2, 3, 1];
/// What the new process says when the old one has left it everything.
const TAKEN_OVER: &str = "this process has taken over";
const TAKEN_OVER_AT_MOST: Duration = Duration::from_secs(20);
/// The old process has 10 s to end in.
const ENDED_AT_MOST: Duration = Duration::from_secs(20);

/// With the records in a database.
pub(in crate::scenarios) async fn no_client_notices_that_the_program_is_replaced(run: Run) -> Result<()> {
    replace_program(run, Backend::Flaredb, 1).await
}

/// With the records in FiberLB's own process, which only one process can have open.
pub(in crate::scenarios) async fn no_client_notices_that_the_program_is_replaced_with_its_records(
    run: Run,
) -> Result<()> {
    replace_program(run, Backend::Embedded, 0).await
}

/// `balancer` is the number of FiberLB's process.
async fn replace_program(run: Run, backend: Backend, balancer: usize) -> Result<()> {
    let layout =
        Layout { backend, dns: false, balancers: 1, balancer_workers: WORKERS[0], ..Layout::default() };
    let mut cloud = Cloud::start(&run.folder, layout).await?;
    let servers = members(&run.folder, &["one", "two"]).await?;
    let mut clients = Clients::start(create(&cloud, &servers)?);
    clients.until_answered_by(&["one", "two"]).await?;
    let lasting = begin_what_lasts(&cloud).await?;

    let mut half_way = cloud.start_another(balancer)?;
    half_way.kill_9()?;
    clients.until_answered_by(&["one", "two"]).await?;

    let mut replaced = vec![replace(&mut cloud, balancer, WORKERS[1]).await?];
    clients.until_answered_by(&["one", "two"]).await?;
    lasting.end().await.context("something that lasts did not go on in the old process")?;
    replaced.push(replace(&mut cloud, balancer, WORKERS[2]).await?);
    clients.until_answered_by(&["one", "two"]).await?;
    for process in &mut replaced {
        until_ended(process).await?;
    }

    cloud.ready().await?;
    cloud.photon(&["lb", "member", "remove", NAME, &servers[1].address])?;
    clients.until_answered_by(&["one"]).await?;
    let answers = clients.end().await?;
    say(&format!("{answers} requests were answered while the program was replaced twice; none failed"));
    Ok(())
}

/// Starts the program once more, with so many threads, and returns the old process once the new one has taken over.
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

/// Starts a process of FiberLB once more, and returns the old one once the new one has taken over.
pub(super) async fn take_over(cloud: &mut Cloud, balancer: usize) -> Result<Process> {
    let log: PathBuf = cloud.log_file(balancer);
    let before = takeovers(&log);
    let new = cloud.start_another(balancer)?;
    let old = cloud.replace_node(balancer, new)?;
    let taken_over = async || (takeovers(&log) > before).then_some(());
    let done = wait_for("the new process to take over", TAKEN_OVER_AT_MOST, taken_over).await;
    done.with_context(|| old.last_words())?;
    Ok(old)
}

/// Waits until a process that was replaced has finished what it had.
pub(in crate::scenarios) async fn until_ended(replaced: &mut Process) -> Result<()> {
    let ended = async || replaced.ended().transpose();
    let status = wait_for("the old process to end", ENDED_AT_MOST, ended).await??;
    ensure!(status.success(), "the old process ended with {status}: {}", replaced.last_words());
    Ok(())
}

/// How often a process has taken over from another one, by their log.
pub(in crate::scenarios) fn takeovers(log: &Path) -> usize {
    fs::read_to_string(log).unwrap_or_default().matches(TAKEN_OVER).count()
}

/// Through a load balancer of its own.
async fn begin_what_lasts(cloud: &Cloud) -> Result<LongLivedClients> {
    let (mut lasting, port) = (LongLivedClients::new().await?, ports::free(1)?[0]);
    let (listen, member) = (port.to_string(), lasting.member.clone());
    cloud
        .photon(&["lb", "create", "lasting", "--listen", &listen, "--member", &member, "--check", "none"])?;
    lasting.begin(port).await?;
    Ok(lasting)
}
