//! How long a put takes to reach many watchers of its key.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use chainfire_proto::etcdserverpb::{
    PutRequest, WatchCreateRequest, WatchRequest, WatchResponse, kv_client::KvClient,
    watch_client::WatchClient, watch_request::RequestUnion,
};
use futures::{StreamExt as _, stream};
use hdrhistogram::Histogram;
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    task::JoinSet,
    time::timeout,
};
use tonic::{Streaming, transport::Channel};

use super::{
    Measurement, Usage,
    etcd::EtcdConnector,
    load::{self, WARM_UP, histogram},
    workload::value,
};

const KEY: &[u8] = b"/watched";
/// The time allowed for a put to reach every watcher.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);

/// Timing state shared by the writer and the watchers.
#[derive(Debug)]
struct Clock {
    started: Instant,
    /// When the current put was sent, in microseconds since `started`. Zero during the warm-up.
    sent_us: AtomicU64,
    /// Gains one permit per delivered event.
    received: Semaphore,
}

/// One watcher's stream.
struct WatchStream {
    responses: Streaming<WatchResponse>,
    /// Dropping this closes the request stream.
    _requests: oneshot::Sender<()>,
}

/// Repeatedly puts a watched key. Each event delivered to a watcher counts as one operation.
pub(super) async fn run(
    connector: &EtcdConnector,
    watchers: u32,
    seconds: u64,
    usage: impl Fn() -> Result<Usage>,
) -> Result<Measurement> {
    let channels = connector.channels(watchers).await?;
    let clock =
        Arc::new(Clock { started: Instant::now(), sent_us: AtomicU64::new(0), received: Semaphore::new(0) });
    let mut tasks = JoinSet::new();
    let (latencies, mut recorded) = mpsc::channel(usize::try_from(watchers)?);
    let mut stops = Vec::new();
    for (_, channel) in (0..watchers).zip(channels.iter().cycle()) {
        let (stop, stopped) = oneshot::channel();
        stops.push(stop);
        let watch_stream = watch(channel.clone()).await?;
        tasks.spawn(receive(watch_stream, Arc::clone(&clock), stopped, latencies.clone()));
    }
    drop(latencies);
    let mut kv = KvClient::new(channels.first().context("there is no connection")?.clone());
    put_for(&mut kv, &clock, watchers, WARM_UP, false).await?;
    let before = usage()?;
    let started = Instant::now();
    put_for(&mut kv, &clock, watchers, Duration::from_secs(seconds), true).await?;
    let elapsed_s = started.elapsed().as_secs_f64();
    let after = usage()?;
    drop(stops);
    let mut merged = histogram()?;
    while let Some(latencies) = recorded.recv().await {
        merged.add(latencies)?;
    }
    while let Some(result) = tasks.join_next().await {
        result??;
    }
    ensure!(!merged.is_empty(), "nothing was received in {elapsed_s:.1} s");
    Ok(load::summarize(&merged, elapsed_s, before, after))
}

/// Opens a watch and waits for the server to confirm it.
async fn watch(channel: Channel) -> Result<WatchStream> {
    let create = WatchCreateRequest { key: Bytes::from_static(KEY), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let (requests, end) = oneshot::channel::<()>();
    // No more requests follow, but the stream must stay open.
    let keep_open = stream::once(end).filter_map(|_ended| std::future::ready(None));
    let requests_in = stream::iter([create]).chain(keep_open);
    let mut responses = WatchClient::new(channel).watch(requests_in).await?.into_inner();
    let first = responses.message().await?.context("a watch ended before it was confirmed")?;
    ensure!(first.created && !first.canceled, "a watch was not created: {}", first.cancel_reason);
    Ok(WatchStream { responses, _requests: requests })
}

/// Records each event's latency until stopped.
async fn receive(
    mut watch_stream: WatchStream,
    clock: Arc<Clock>,
    mut stopped: oneshot::Receiver<()>,
    latencies: mpsc::Sender<Histogram<u64>>,
) -> Result<()> {
    let mut samples = histogram()?;
    loop {
        let response = tokio::select! {
            response = watch_stream.responses.message() => response?.context("a watch ended")?,
            _ = &mut stopped => break,
        };
        for _ in &response.events {
            let sent_us = clock.sent_us.load(Ordering::Acquire);
            if sent_us > 0 {
                samples.saturating_record(clock.now_us().saturating_sub(sent_us).max(1));
            }
            clock.received.add_permits(1);
        }
    }
    latencies.send(samples).await.context("the latency receiver was dropped")
}

impl Clock {
    fn now_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }
}

/// Sends puts for `duration`, each after all watchers have received the previous one.
async fn put_for(
    kv: &mut KvClient<Channel>,
    clock: &Clock,
    watchers: u32,
    duration: Duration,
    is_measured: bool,
) -> Result<()> {
    let started = Instant::now();
    while started.elapsed() < duration {
        clock.sent_us.store(if is_measured { clock.now_us().max(1) } else { 0 }, Ordering::Release);
        let put = PutRequest { key: Bytes::from_static(KEY), value: value(), ..PutRequest::default() };
        kv.put(put).await?;
        match timeout(DELIVERY_TIMEOUT, clock.received.acquire_many(watchers)).await {
            Ok(received) => received?.forget(),
            Err(_elapsed) => bail!("a put did not reach every watcher in {} s", DELIVERY_TIMEOUT.as_secs()),
        }
    }
    Ok(())
}
