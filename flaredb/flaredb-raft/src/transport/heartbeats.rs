//! Sends frequent heartbeats over a stream.
//!
//! Every read index round is a heartbeat, and a unary RPC costs several times as much as a message on a
//! stream. Frequent heartbeats therefore use an `Append` stream of their own on the control connection, which
//! peers of every release serve. It carries one request at a time and is closed by any failure, so a response
//! always belongs to the request before it.
//!
//! Only the `Heartbeat` RPC reports a peer's disk space and detects that its log has reverted. It is still
//! used once per period, and whenever the stream returns anything but success.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::stream;
use tokio::{sync::mpsc, time::Instant};
use tonic::Streaming;

use super::channels::Client;
use crate::proto::v1::{self, append_response};

/// A stream is opened for this heartbeat of a period.
const OPENING_HEARTBEAT: u32 = 3;

/// The heartbeat stream to one peer.
#[derive(Debug, Default)]
pub(super) struct Heartbeats(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    period_start: Option<Instant>,
    /// The heartbeats since the one that started the period.
    count: u32,
    idle_stream: Option<Box<HeartbeatStream>>,
}

#[derive(Debug)]
struct HeartbeatStream {
    requests: mpsc::Sender<v1::AppendRequest>,
    responses: Streaming<v1::AppendResponse>,
}

enum Transport {
    Unary,
    NewStream,
    Stream(Box<HeartbeatStream>),
}

impl Heartbeats {
    /// Sends a heartbeat over the stream. Returns `None` if the caller must send it as a unary RPC. `connect`
    /// returns a client and the route for a new stream.
    pub(super) async fn send(
        &self,
        request: &v1::AppendRequest,
        period: Duration,
        connect: impl FnOnce() -> Option<(Client, v1::Route)>,
    ) -> Option<v1::AppendResponse> {
        let mut stream = match self.choose_transport(period) {
            Transport::Unary => return None,
            Transport::NewStream => {
                let (client, route) = connect()?;
                let first = v1::AppendRequest { route: Some(route), ..request.clone() };
                Box::pin(HeartbeatStream::open(client, first)).await?
            }
            Transport::Stream(stream) => {
                stream.requests.try_send(request.clone()).ok()?;
                stream
            }
        };
        let response = stream.responses.message().await.ok()??;
        if !matches!(response.result, Some(append_response::Result::Matching(_))) {
            return None;
        }
        self.state().idle_stream = Some(stream);
        Some(response)
    }

    fn choose_transport(&self, period: Duration) -> Transport {
        let mut state = self.state();
        if state.period_start.is_none_or(|start| start.elapsed() >= period) {
            if state.count == 0 {
                state.idle_stream = None;
            }
            state.period_start = Some(Instant::now());
            state.count = 0;
            return Transport::Unary;
        }
        state.count = state.count.saturating_add(1);
        match state.idle_stream.take() {
            Some(stream) => Transport::Stream(stream),
            None if state.count == OPENING_HEARTBEAT => Transport::NewStream,
            None => Transport::Unary,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl HeartbeatStream {
    async fn open(mut client: Client, first: v1::AppendRequest) -> Option<Box<Self>> {
        let (requests, mut receiver) = mpsc::channel(1);
        requests.try_send(first).ok()?;
        let response = client.append(stream::poll_fn(move |context| receiver.poll_recv(context))).await;
        Some(Box::new(Self { requests, responses: response.ok()?.into_inner() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_millis(50);

    /// Counts the attempts to open a stream, all of which fail.
    async fn openings(heartbeats: u32, interval: Duration) -> usize {
        let sender = Heartbeats::default();
        let mut count = 0;
        for _ in 0..heartbeats {
            count += usize::from(matches!(sender.choose_transport(PERIOD), Transport::NewStream));
            tokio::time::advance(interval).await;
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn stream_is_opened_only_under_load_and_once_per_period() {
        assert_eq!(openings(100, 2 * PERIOD).await, 0);
        assert_eq!(openings(100, PERIOD / 10).await, 10);
    }
}
