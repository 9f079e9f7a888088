//! Overload: excess requests are rejected with a clear error, and throughput does not collapse.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use flaredb_proto::v1::{CasRequest, NamespaceMode, WatchRequest, kv_cas_client::KvCasClient};
use tokio::{sync::Barrier, task::JoinSet};
use tonic::{Code, Status};

use crate::cloud::{Caller, Cloud, RunningNode, create_namespace, free_address, wait_for};

/// The node's concurrency limit in these tests.
const CONCURRENCY: u32 = 16;
/// Rejected callers back off exponentially, as `flaredb-client` does.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(200);

async fn start_with_limits(
    cloud: &Cloud,
    configure: impl FnOnce(&mut flaredb_server::Config),
) -> RunningNode {
    let address = free_address();
    let mut config = cloud.config(1, address, &[address]);
    configure(&mut config);
    let node = cloud.start(config).await.unwrap();
    wait_for("the node is ready", async || node.process.health().readiness().is_ready().then_some(())).await;
    create_namespace(&cloud.client([&node]), "notes", NamespaceMode::Strong).await;
    node
}

fn put(key: String) -> CasRequest {
    CasRequest {
        namespace: "notes".to_owned(),
        key: key.into(),
        value: vec![7; 1 << 10].into(),
        ..CasRequest::default()
    }
}

/// Writes continuously from all callers for `period`. Returns a count and a sample message for each status
/// code.
async fn load(callers: &[Caller], round: &'static str, period: Duration) -> BTreeMap<i32, (u32, String)> {
    let start = std::sync::Arc::new(Barrier::new(callers.len()));
    let mut writers = JoinSet::new();
    for (writer, caller) in callers.iter().cloned().enumerate() {
        let start = std::sync::Arc::clone(&start);
        writers.spawn(async move {
            let mut client = KvCasClient::new(caller);
            let mut outcomes = Vec::new();
            let mut backoff = BACKOFF_MIN;
            start.wait().await;
            let end = Instant::now() + period;
            for number in 0.. {
                if Instant::now() >= end {
                    break;
                }
                let error = client.compare_and_swap(put(format!("{round}/{writer}/{number}"))).await.err();
                if error.is_some() {
                    tokio::time::sleep(backoff).await;
                    backoff = (backoff * 2).min(BACKOFF_MAX);
                } else {
                    backoff = BACKOFF_MIN;
                }
                outcomes.push(error);
            }
            outcomes
        });
    }
    let mut codes = BTreeMap::new();
    for status in writers.join_all().await.concat() {
        let (code, message) = status
            .map_or((Code::Ok, String::new()), |status: Status| (status.code(), status.message().to_owned()));
        codes.entry(i32::from(code)).or_insert((0, message)).0 += 1;
    }
    codes
}

/// Runs ten times as many callers as the limit allows, and returns the rejection message.
async fn overload(cloud: &Cloud, node: &RunningNode) -> String {
    const PERIOD: Duration = Duration::from_secs(2);
    let mut callers = Vec::new();
    for _ in 0..CONCURRENCY * 10 {
        callers.push(node.caller(&cloud.operator()).await);
    }
    let limit = CONCURRENCY as usize;
    let baseline = load(&callers[..limit], "alone", PERIOD).await;
    assert_eq!(baseline.keys().collect::<Vec<_>>(), [&i32::from(Code::Ok)], "{baseline:?}");
    let under_overload = load(&callers, "crowd", PERIOD).await;
    let codes: Vec<i32> = under_overload.keys().copied().collect();
    assert_eq!(codes, [Code::Ok, Code::ResourceExhausted].map(i32::from), "{under_overload:?}");
    let after_overload = load(&callers[..limit], "after", PERIOD).await;
    let ok_count = |outcomes: &BTreeMap<i32, (u32, String)>| outcomes[&i32::from(Code::Ok)].0;
    // The callers share the host with the node and with other tests, so this only detects a collapse. The
    // benchmark measures the actual rates.
    assert!(
        ok_count(&under_overload) * 10 > ok_count(&baseline)
            && ok_count(&after_overload) * 10 > ok_count(&baseline),
        "{baseline:?} {under_overload:?} {after_overload:?}"
    );
    under_overload[&i32::from(Code::ResourceExhausted)].1.clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs an idle host"]
async fn excess_writes_are_rejected_and_others_served() {
    let cloud = Cloud::new();
    let node = start_with_limits(&cloud, |config| {
        config.storage.proposals_max = CONCURRENCY;
        config.storage.proposal_wait_ms = 0;
    })
    .await;
    assert_eq!(overload(&cloud, &node).await, "16 writes are already in progress; try again in a moment");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs an idle host"]
async fn excess_calls_are_rejected_and_others_served() {
    let cloud = Cloud::new();
    let node = start_with_limits(&cloud, |config| config.server.requests_max = CONCURRENCY).await;
    assert_eq!(overload(&cloud, &node).await, "the limit of 16 calls in flight is reached; try again");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle host"]
async fn excess_watches_are_rejected_until_one_closes() {
    let cloud = Cloud::new();
    let node = start_with_limits(&cloud, |config| config.storage.watches_max = 2).await;
    let mut client = KvCasClient::new(node.caller(&cloud.operator()).await);
    let request = || WatchRequest { namespace: "notes".to_owned(), ..WatchRequest::default() };
    let first = client.watch(request()).await.unwrap();
    let _second = client.watch(request()).await.unwrap();
    let error = client.watch(request()).await.unwrap_err();
    assert_eq!(error.code(), Code::ResourceExhausted);
    assert!(error.message().starts_with("2 watches are already in progress"), "{}", error.message());
    drop(first);
    wait_for("another watch is accepted", async || client.clone().watch(request()).await.ok().map(drop))
        .await;
    node.stop().await;
}
