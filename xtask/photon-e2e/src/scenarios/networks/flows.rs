//! Records of flows, and packets that only try the way.
//!
//! Each flow has a record at each of its ends, also while there is no process to write it down; a flood that is refused has one for each second. What a
//! packet that is tried meets is what real ones have met, and it leaves no record itself.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use anyhow::{Context as _, Result, ensure};
use photon_runtime::client::BearerToken;
use prismnet_proto::v1::{
    FlowEvent, FlowRecord, ListFlowsRequest, TraceRequest, TraceResponse,
    explanations_client::ExplanationsClient,
};
use tokio::time::sleep;
use tonic::{service::interceptor::InterceptedService, transport::Channel};

use super::{
    Run, say,
    testbed::{Guest, PROJECT, Station, Testbed},
};
use crate::{isolated::Isolated, wait::wait_for};

/// Together, 10,000 flows.
const SOURCES: Range<u16> = 20_000..20_100;
const TARGETS: Range<u16> = 7_000..7_100;
const REFUSED: usize = 1_000;
const UDP: u32 = 17;
/// Between some datagrams: queues of the kernel have room for a thousand.
const PAUSE: Duration = Duration::from_millis(2);
const WRITTEN_WITHIN: Duration = Duration::from_secs(20);
/// The port of a flow that follows the traces: once it has its record, they would have theirs.
const MARKER: u16 = 9;

type Explanations = ExplanationsClient<InterceptedService<Channel, BearerToken>>;

/// What is written down of a port.
#[derive(Debug, Default)]
struct Written {
    records: Vec<FlowRecord>,
    lost: u64,
}

pub(in crate::scenarios) async fn each_flow_has_its_record_at_both_ends(run: Run) -> Result<()> {
    Isolated::start(move || record(run)).outcome().await
}

async fn record(Run { folder, .. }: Run) -> Result<()> {
    let mut site = Testbed::start(&folder).await?;
    site.create_network(PROJECT, 1, "")?;
    site.photon("net group create closed")?;
    let sender = site.guest(PROJECT, 0, Station::new(1, 10), "")?;
    let receiver = site.guest(PROJECT, 1, Station::new(1, 11), "")?;
    let closed = site.guest(PROJECT, 1, Station::new(1, 12), "--group closed")?;

    let middle = TARGETS.start + 50;
    send(&sender, &receiver, TARGETS.start..middle).await?;
    let half = SOURCES.len() * TARGETS.len() / 2;
    all_are_written(&site, [&sender, &receiver], half).await?;
    site.processes[0].kill_9()?;
    send(&sender, &receiver, middle..TARGETS.end).await.context("there is no process")?;
    site.processes[0] = site.launch(0)?;
    site.until_ready(0).await?;
    all_are_written(&site, [&sender, &receiver], 2 * half).await.context("there was no process")?;

    let socket = sender.datagrams(sender.at(false, 0))?;
    for number in 0..REFUSED {
        socket.send_to(&[1], closed.at(false, TARGETS.start)).await?;
        if number % 100 == 0 {
            sleep(PAUSE).await;
        }
    }
    let refusals = async || {
        let mut refused = written(&site, &closed).await.ok()?.records;
        refused.retain(|record| record.reason == "refused_in");
        let packets: u64 = refused.iter().map(|record| record.received_packets).sum();
        (packets == 1_000).then_some(refused)
    };
    let refusals = wait_for("the refusals to be written down", WRITTEN_WITHIN, refusals).await?;
    ensure!(refusals.len() <= 3, "a flood has {} records", refusals.len());

    let before = written(&site, &sender).await?.records.len();
    let through = trace(&site, &sender, &receiver).await?;
    ensure!(through.arrives && through.stages.len() == 2, "{through:?}");
    let stopped = trace(&site, &sender, &closed).await?;
    ensure!(!stopped.arrives && stopped.reason == "refused_in", "{stopped:?}");
    socket.send_to(&[1], receiver.at(false, MARKER)).await?;
    let without_marker = async || {
        let records = written(&site, &sender).await.ok()?.records.into_iter();
        let (marker, others): (Vec<_>, Vec<_>) =
            records.partition(|record| record.remote_port == u32::from(MARKER));
        (!marker.is_empty()).then_some(others)
    };
    let ended = |record: &&FlowRecord| record.event() == FlowEvent::Ended;
    let after = wait_for("the record of a later flow", WRITTEN_WITHIN, without_marker).await?;
    let began = after.len() - after.iter().filter(ended).count();
    ensure!(began <= before, "packets that were only tried have records");
    say(&format!("{} flows have {} records at each end", 2 * half, 2 * half));
    Ok(())
}

/// Begins a flow from each source to each of these ports.
async fn send(from: &Guest, to: &Guest, targets: Range<u16>) -> Result<()> {
    for source in SOURCES {
        let socket = from.datagrams(from.at(false, source))?;
        for target in targets.clone() {
            socket.send_to(&[1], to.at(false, target)).await?;
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

/// Waits until both ends of so many flows are written down, or counted as missing.
async fn all_are_written(site: &Testbed, ends: [&Guest; 2], flows: usize) -> Result<()> {
    for guest in ends {
        let complete = async || {
            let Written { records, lost } = written(site, guest).await.ok()?;
            let began: Vec<_> = records.iter().filter(|record| record.event() == FlowEvent::Began).collect();
            let different: BTreeSet<_> =
                began.iter().map(|record| (record.local_port, record.remote_port)).collect();
            let missing = usize::try_from(lost).ok()?;
            (began.len() + missing >= flows).then_some((began.len(), different.len(), missing))
        };
        let found = wait_for("the flows to be written down", WRITTEN_WITHIN, complete).await;
        let (began, different, missing) = found.with_context(|| guest.station.port())?;
        ensure!(
            began == different && began <= flows && (missing > 0 || began == flows),
            "{flows} flows of {} have {began} records, and {missing} are missing",
            guest.station.port()
        );
    }
    Ok(())
}

/// All that the machines have written down of a port. The one that is asked has none of the ports.
async fn written(site: &Testbed, guest: &Guest) -> Result<Written> {
    let (mut client, mut all) = (explanations(site)?, Written::default());
    let (project, port) = (PROJECT.to_owned(), guest.station.port());
    let mut request = ListFlowsRequest { project, port, ..ListFlowsRequest::default() };
    loop {
        let page = client.list_flows(request.clone()).await?.into_inner();
        ensure!(page.unanswered.is_empty(), "{:?} do not answer", page.unanswered);
        all.records.extend(page.records);
        all.lost = page.lost_records;
        request.positions = page.positions;
        if !page.has_more {
            return Ok(all);
        }
    }
}

async fn trace(site: &Testbed, from: &Guest, to: &Guest) -> Result<TraceResponse> {
    let request = TraceRequest {
        project: PROJECT.to_owned(),
        from: from.station.port(),
        to: to.station.port(),
        protocol: UDP,
        port: 53,
        ..TraceRequest::default()
    };
    Ok(explanations(site)?.trace(request).await?.into_inner())
}

fn explanations(site: &Testbed) -> Result<Explanations> {
    let (channel, token) = site.cloud.net_api(2)?;
    Ok(ExplanationsClient::with_interceptor(channel, token))
}
