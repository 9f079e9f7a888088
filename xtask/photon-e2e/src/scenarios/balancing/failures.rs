//! Members fail in the middle of answers: one is killed, one hangs, one becomes slow. No request is lost that another member can answer.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use nix::sys::signal::Signal;

use super::{Clients, Member, NAME, Run, TOLD_AT_MOST, create, members, say};
use crate::{
    budget,
    cloud::{Backend, Cloud, Layout},
    s3::Connection,
    wait::wait_for,
};

/// The only process, which has the records itself.
const BALANCER: usize = 0;
const NAMES: [&str; 3] = ["one", "two", "three"];
const INTERVAL_MS: u64 = 500;
const FALL: u64 = 2;
const FOUND_WITHIN: Duration = Duration::from_millis(INTERVAL_MS * FALL + 1_000);
/// Long enough for each member to have requests at any time.
const USUAL_MS: u64 = 20;
/// Longer than checks and requests wait.
const SLOW_MS: u64 = 3_000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Killed,
    Hung,
    Slow,
}

impl Fault {
    async fn begin(self, member: &mut Member) -> Result<()> {
        match self {
            Self::Killed => member.process.kill_9(),
            Self::Hung => member.process.signal(Signal::SIGSTOP),
            Self::Slow => pause(member, SLOW_MS).await,
        }
    }

    async fn end(self, member: &mut Member) -> Result<()> {
        match self {
            Self::Killed => member.start_again(),
            Self::Hung => member.process.signal(Signal::SIGCONT),
            Self::Slow => pause(member, USUAL_MS).await,
        }
    }
}

/// Has a member take so long for each answer.
async fn pause(member: &Member, pause_ms: u64) -> Result<()> {
    let mut connection = Connection::open(&member.address).await?;
    connection.send(format!("GET /pause/{pause_ms} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).await?;
    connection.answer().await?.must_be(200).map(drop)
}

async fn until_in_state(cloud: &Cloud, state: &str, members: u64) -> Result<()> {
    let is_so = async || {
        let found = cloud.members_in_state(BALANCER, state).await.ok()?;
        (found == members).then_some(())
    };
    let what = format!("{members} members to be {state}");
    wait_for(&what, TOLD_AT_MOST, is_so).await
}

/// Each member has another fault, while clients ask.
pub(in crate::scenarios) async fn members_that_fail_are_found_in_time_and_no_request_is_lost(
    run: Run,
) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.folder, layout).await?;
    let mut members = members(&run.folder, &NAMES).await?;
    let port = create(&cloud, &members)?;
    let interval = INTERVAL_MS.to_string();
    #[rustfmt::skip]
    cloud.photon(&[
        "lb", "pool", "update", NAME, "--check", "http:/", "--check-interval-ms", &interval,
        "--check-timeout-ms", &interval, "--check-fall", &FALL.to_string(),
    ])?;
    let listener = format!("{NAME}-{port}");
    cloud.photon(&["lb", "listener", "update", &listener, "--timeout-member-data-ms", "1000"])?;
    for member in &members {
        pause(member, USUAL_MS).await?;
    }
    let mut clients = Clients::start(port);
    clients.until_answered_by(&NAMES).await?;

    let mut found = Vec::new();
    for (fault, member) in [Fault::Killed, Fault::Hung, Fault::Slow].into_iter().zip(&mut members) {
        until_in_state(&cloud, "up", 3).await?;
        let began = Instant::now();
        fault.begin(member).await?;
        until_in_state(&cloud, "down", 1).await.with_context(|| format!("{fault:?}"))?;
        let took = began.elapsed();
        found.push(format!("{fault:?}: {} ms", took.as_millis()));
        budget::time("detecting a failed member", took, FOUND_WITHIN)?;
        fault.end(member).await?;
        clients.until_answered_by(&NAMES).await.with_context(|| format!("after a member was {fault:?}"))?;
    }
    let answers = clients.end().await.context("a request is lost")?;
    say(&format!("found after {}; {answers} requests were answered, none was lost", found.join(", ")));
    Ok(())
}
