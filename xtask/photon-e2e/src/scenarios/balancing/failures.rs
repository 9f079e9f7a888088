//! Members fail with requests in flight: one is killed, one hangs and one becomes slow. Every request that
//! another member can serve must succeed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use nix::sys::signal::Signal;

use super::{Clients, Member, NAME, Run, STATUS_TIMEOUT, create, print_note, start_members};
use crate::{
    budget,
    cloud::{Backend, Cloud, Layout},
    s3::Connection,
    wait::wait_for,
};

/// The index of the only process, which uses the embedded store.
const BALANCER: usize = 0;
const NAMES: [&str; 3] = ["one", "two", "three"];
const INTERVAL_MS: u64 = 500;
const FALL: u64 = 2;
const DETECTION_BUDGET: Duration = Duration::from_millis(INTERVAL_MS * FALL + 1_000);
/// Long enough that every member always has requests in flight.
const NORMAL_DELAY_MS: u64 = 20;
/// Longer than the health check and request timeouts.
const SLOW_DELAY_MS: u64 = 3_000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Killed,
    Hung,
    Slow,
}

impl Fault {
    async fn inject(self, member: &mut Member) -> Result<()> {
        match self {
            Self::Killed => member.process.kill_9(),
            Self::Hung => member.process.signal(Signal::SIGSTOP),
            Self::Slow => set_response_delay(member, SLOW_DELAY_MS).await,
        }
    }

    async fn heal(self, member: &mut Member) -> Result<()> {
        match self {
            Self::Killed => member.restart(),
            Self::Hung => member.process.signal(Signal::SIGCONT),
            Self::Slow => set_response_delay(member, NORMAL_DELAY_MS).await,
        }
    }
}

async fn set_response_delay(member: &Member, pause_ms: u64) -> Result<()> {
    let mut connection = Connection::open(&member.address).await?;
    connection.send(format!("GET /pause/{pause_ms} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).await?;
    connection.read_response().await?.expect_status(200).map(drop)
}

async fn wait_for_members_in_state(cloud: &Cloud, state: &str, members: u64) -> Result<()> {
    let has_count = async || {
        let count = cloud.members_in_state(BALANCER, state).await.ok()?;
        (count == members).then_some(())
    };
    let description = format!("{members} members to be {state}");
    wait_for(&description, STATUS_TIMEOUT, has_count).await
}

/// Injects a different fault into each member, under load.
pub(in crate::scenarios) async fn failed_members_are_detected_without_losing_requests(
    run: Run,
) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let mut members = start_members(&run.dir, &NAMES).await?;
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
        set_response_delay(member, NORMAL_DELAY_MS).await?;
    }
    let mut clients = Clients::start(port);
    clients.wait_for_responses_from(&NAMES).await?;

    let mut detection_times = Vec::new();
    for (fault, member) in [Fault::Killed, Fault::Hung, Fault::Slow].into_iter().zip(&mut members) {
        wait_for_members_in_state(&cloud, "up", 3).await?;
        let started = Instant::now();
        fault.inject(member).await?;
        wait_for_members_in_state(&cloud, "down", 1).await.with_context(|| format!("{fault:?}"))?;
        let elapsed = started.elapsed();
        detection_times.push(format!("{fault:?}: {} ms", elapsed.as_millis()));
        budget::time("detecting a failed member", elapsed, DETECTION_BUDGET)?;
        fault.heal(member).await?;
        clients
            .wait_for_responses_from(&NAMES)
            .await
            .with_context(|| format!("after a member was {fault:?}"))?;
    }
    let response_count = clients.stop().await.context("a request is lost")?;
    print_note(&format!(
        "detected after {}; {response_count} requests were answered, none was lost",
        detection_times.join(", ")
    ));
    Ok(())
}
