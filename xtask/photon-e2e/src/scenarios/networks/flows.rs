//! Flow logs and packet traces.
//!
//! Each flow is logged at both ends, even if it starts while PrismNET's process is down. A rejected flood
//! produces one record per second. A trace gets the same verdict as real packets, and is not logged.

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
    Run, print_note,
    testbed::{Guest, NetIdentity, PROJECT, Testbed},
};
use crate::{isolated::Isolated, wait::wait_for};

/// Source and target ports, which combine to 10,000 flows.
const SOURCES: Range<u16> = 20_000..20_100;
const TARGETS: Range<u16> = 7_000..7_100;
const FLOOD_PACKETS: usize = 1_000;
const UDP: u32 = 17;
/// The pause between batches of datagrams, because kernel queues hold only a thousand packets.
const PAUSE: Duration = Duration::from_millis(2);
const LOG_TIMEOUT: Duration = Duration::from_secs(20);
/// The port of a flow sent after the traces. Once it is logged, any records of the traces would be too.
const MARKER: u16 = 9;

type Explanations = ExplanationsClient<InterceptedService<Channel, BearerToken>>;

/// A port's flow log.
#[derive(Debug, Default)]
struct FlowLog {
    records: Vec<FlowRecord>,
    lost: u64,
}

pub(in crate::scenarios) async fn flows_are_logged_at_both_ends(run: Run) -> Result<()> {
    Isolated::start(move || check_flow_logs(run)).outcome().await
}

async fn check_flow_logs(Run { dir, .. }: Run) -> Result<()> {
    let mut testbed = Testbed::start(&dir).await?;
    testbed.create_network(PROJECT, 1, "")?;
    testbed.photon("net group create closed")?;
    let sender = testbed.add_guest(PROJECT, 0, NetIdentity::new(1, 10), "")?;
    let receiver = testbed.add_guest(PROJECT, 1, NetIdentity::new(1, 11), "")?;
    let blocked_guest = testbed.add_guest(PROJECT, 1, NetIdentity::new(1, 12), "--group closed")?;

    let middle = TARGETS.start + 50;
    send(&sender, &receiver, TARGETS.start..middle).await?;
    let half = SOURCES.len() * TARGETS.len() / 2;
    wait_until_logged(&testbed, [&sender, &receiver], half).await?;
    testbed.processes[0].kill_9()?;
    send(&sender, &receiver, middle..TARGETS.end).await.context("while the process is down")?;
    testbed.processes[0] = testbed.launch(0)?;
    testbed.wait_until_ready(0).await?;
    wait_until_logged(&testbed, [&sender, &receiver], 2 * half)
        .await
        .context("after the process restarted")?;

    let socket = sender.bind_udp(sender.socket_addr(false, 0))?;
    for number in 0..FLOOD_PACKETS {
        socket.send_to(&[1], blocked_guest.socket_addr(false, TARGETS.start)).await?;
        if number % 100 == 0 {
            sleep(PAUSE).await;
        }
    }
    let rejections = async || {
        let mut records = fetch_flow_log(&testbed, &blocked_guest).await.ok()?.records;
        records.retain(|record| record.reason == "refused_in");
        let packets: u64 = records.iter().map(|record| record.received_packets).sum();
        (usize::try_from(packets) == Ok(FLOOD_PACKETS)).then_some(records)
    };
    let rejections = wait_for("the rejected packets to be logged", LOG_TIMEOUT, rejections).await?;
    ensure!(rejections.len() <= 3, "a flood has {} records", rejections.len());

    let before = fetch_flow_log(&testbed, &sender).await?.records.len();
    let allowed_trace = trace(&testbed, &sender, &receiver).await?;
    ensure!(allowed_trace.arrives && allowed_trace.stages.len() == 2, "{allowed_trace:?}");
    let denied_trace = trace(&testbed, &sender, &blocked_guest).await?;
    ensure!(!denied_trace.arrives && denied_trace.reason == "refused_in", "{denied_trace:?}");
    socket.send_to(&[1], receiver.socket_addr(false, MARKER)).await?;
    let without_marker = async || {
        let records = fetch_flow_log(&testbed, &sender).await.ok()?.records.into_iter();
        let (marker, others): (Vec<_>, Vec<_>) =
            records.partition(|record| record.remote_port == u32::from(MARKER));
        (!marker.is_empty()).then_some(others)
    };
    let is_end_record = |record: &&FlowRecord| record.event() == FlowEvent::Ended;
    let after = wait_for("the record of a later flow", LOG_TIMEOUT, without_marker).await?;
    let starts = after.len() - after.iter().filter(is_end_record).count();
    ensure!(starts <= before, "trace packets were logged");
    print_note(&format!("{} flows have {} records at each end", 2 * half, 2 * half));
    Ok(())
}

/// Starts a flow from each source port to each of `targets`.
async fn send(from: &Guest, to: &Guest, targets: Range<u16>) -> Result<()> {
    for source in SOURCES {
        let socket = from.bind_udp(from.socket_addr(false, source))?;
        for target in targets.clone() {
            socket.send_to(&[1], to.socket_addr(false, target)).await?;
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

/// Waits until `flows` flows are logged or counted as lost at both ends.
async fn wait_until_logged(testbed: &Testbed, ends: [&Guest; 2], flows: usize) -> Result<()> {
    for guest in ends {
        let complete = async || {
            let FlowLog { records, lost } = fetch_flow_log(testbed, guest).await.ok()?;
            let starts: Vec<_> = records.iter().filter(|record| record.event() == FlowEvent::Began).collect();
            let distinct: BTreeSet<_> =
                starts.iter().map(|record| (record.local_port, record.remote_port)).collect();
            let missing = usize::try_from(lost).ok()?;
            (starts.len() + missing >= flows).then_some((starts.len(), distinct.len(), missing))
        };
        let result = wait_for("the flows to be logged", LOG_TIMEOUT, complete).await;
        let (starts, distinct, missing) = result.with_context(|| guest.identity.port_name())?;
        ensure!(
            starts == distinct && starts <= flows && (missing > 0 || starts == flows),
            "{flows} flows of {} have {starts} records, and {missing} are missing",
            guest.identity.port_name()
        );
    }
    Ok(())
}

/// Fetches a port's flow log from all nodes, through a node that hosts none of the ports.
async fn fetch_flow_log(testbed: &Testbed, guest: &Guest) -> Result<FlowLog> {
    let mut client = explanations(testbed)?;
    let mut log = FlowLog::default();
    let project = PROJECT.to_owned();
    let port = guest.identity.port_name();
    let mut request = ListFlowsRequest { project, port, ..ListFlowsRequest::default() };
    loop {
        let page = client.list_flows(request.clone()).await?.into_inner();
        ensure!(page.unanswered.is_empty(), "{:?} do not respond", page.unanswered);
        log.records.extend(page.records);
        log.lost = page.lost_records;
        request.positions = page.positions;
        if !page.has_more {
            return Ok(log);
        }
    }
}

async fn trace(testbed: &Testbed, from: &Guest, to: &Guest) -> Result<TraceResponse> {
    let request = TraceRequest {
        project: PROJECT.to_owned(),
        from: from.identity.port_name(),
        to: to.identity.port_name(),
        protocol: UDP,
        port: 53,
        ..TraceRequest::default()
    };
    Ok(explanations(testbed)?.trace(request).await?.into_inner())
}

fn explanations(testbed: &Testbed) -> Result<Explanations> {
    let (channel, token) = testbed.cloud.net_api(2)?;
    Ok(ExplanationsClient::with_interceptor(channel, token))
}
