//! Reuses `KvReads.GetEach` streams for frequent reads from one node.
//!
//! A message on a stream costs much less than a unary RPC. A caller takes an idle stream, exchanges one
//! message and returns it, so there is no dispatching task, and a cancelled read closes its stream. Reads
//! have no side effects, so a caller without a response repeats its read as a unary RPC.

use std::{sync::Mutex, time::Duration};

use flaredb_proto::v1::{GetManyRequest, GetManyResponse, kv_reads_client::KvReadsClient};
use futures::{FutureExt as _, stream};
use photon_dial::is_local;
use tokio::{sync::mpsc, time::Instant};
use tonic::{Code, Request, Status, Streaming, transport::Channel};

use crate::{burst::Burst, client::RESPONSE_BYTES_MAX, pipeline::lock};

/// Enough for a lone read and the queues of a few namespaces.
const IDLE_STREAMS_MAX: usize = 4;

/// How long no stream is opened to a node that does not implement `GetEach`.
const UNSUPPORTED_BACKOFF: Duration = Duration::from_secs(60);

/// The read streams to one node.
#[derive(Debug, Default)]
pub(crate) struct ReadStreams {
    idle: Mutex<Vec<ReadStream>>,
    unary_calls: Burst,
    unsupported_at: Mutex<Option<Instant>>,
}

#[derive(Debug)]
struct ReadStream {
    requests: mpsc::Sender<GetManyRequest>,
    responses: Streaming<GetManyResponse>,
}

impl ReadStreams {
    /// Reads over a stream. Returns `None` if the caller must use a unary RPC. `connect` returns the channel
    /// and the credentials for a new stream.
    pub(crate) async fn read(
        &self,
        request: impl FnOnce() -> GetManyRequest,
        connect: impl FnOnce() -> (Channel, Request<()>),
    ) -> Option<Result<GetManyResponse, Status>> {
        let mut stream = match self.take_idle() {
            Some(stream) => {
                stream.requests.try_send(request()).ok()?;
                stream
            }
            None if self.should_open() => {
                let (channel, head) = connect();
                // Boxed so that the futures of other reads do not include this large one.
                Box::pin(self.open(channel, head, request())).await?
            }
            None => return None,
        };
        match stream.responses.message().await {
            Ok(Some(response)) => {
                let mut idle = lock(&self.idle);
                if idle.len() < IDLE_STREAMS_MAX {
                    idle.push(stream);
                }
                Some(Ok(response))
            }
            // The node has already waited for a leader, and a unary RPC would wait again.
            Err(status) if status.code() == Code::Unavailable && !is_local(&status) => Some(Err(status)),
            Ok(None) | Err(_) => None,
        }
    }

    /// Returns an idle stream, discarding those that the node closed meanwhile.
    fn take_idle(&self) -> Option<ReadStream> {
        loop {
            let mut stream = lock(&self.idle).pop()?;
            if stream.responses.message().now_or_never().is_none() {
                return Some(stream);
            }
        }
    }

    fn should_open(&self) -> bool {
        self.unary_calls.count_call()
            && lock(&self.unsupported_at).is_none_or(|time| time.elapsed() >= UNSUPPORTED_BACKOFF)
    }

    async fn open(&self, channel: Channel, head: Request<()>, first: GetManyRequest) -> Option<ReadStream> {
        let (requests, mut receiver) = mpsc::channel(1);
        requests.try_send(first).ok()?;
        let messages = stream::poll_fn(move |context| receiver.poll_recv(context));
        let mut client = KvReadsClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
        match client.get_each(head.map(|()| messages)).await {
            Ok(response) => Some(ReadStream { requests, responses: response.into_inner() }),
            Err(status) => {
                if status.code() == Code::Unimplemented {
                    *lock(&self.unsupported_at) = Some(Instant::now());
                }
                None
            }
        }
    }
}
