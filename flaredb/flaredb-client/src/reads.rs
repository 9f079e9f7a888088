//! Reads of many callers in one call to a node.
//!
//! A call costs more than reading a record does, on both sides. So reads that wait at the same time share one
//! (`KvCas.GetMany`). A read that is alone is a call of its own and waits for nobody. Beside others, it goes to the queue of
//! its namespace, where one call is under way: what comes meanwhile gathers for the next one. There is no timer that lets
//! anybody wait for company.
//!
//! A call is sent after everybody who shares it has asked, so each of them reads what was acknowledged before. Callers have
//! their own deadlines and their own retries, and are told what a call of their own would have told them: where a shared
//! one leaves that open, they make theirs.

use std::{
    mem,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use flaredb_proto::{
    limits::GET_KEYS_MAX,
    v1::{GetManyRequest, GetRequest, GetResponse},
};
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use photon_dial::is_local;
use tokio::{
    sync::{mpsc, oneshot},
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};
use tonic::{Code, Request, Response, Status, metadata::MetadataMap, transport::Channel};

use crate::{
    RdbClient,
    client::Node,
    pipeline::{InFlight, locked},
    strong::strong,
};

/// Reads that wait in a queue; more wait in their callers.
const WAITING_MAX: usize = 4_096;

/// Calls of a queue under way. While one is answered, the next one gathers. With a second one, hundreds of readers are served no
/// faster, and a few cost a quarter more CPU.
const CALLS_MAX: usize = 1;

/// A call that takes longer no longer keeps others from being sent: it may be the only one that is stuck, or have large records.
const TIMEOUT: Duration = Duration::from_millis(20);

/// Namespaces with a queue at one node. Reads of others are calls of their own.
const QUEUES_MAX: usize = 16;

/// How long a node that does not know calls of many is not asked for one.
const UNKNOWN_PAUSE: Duration = Duration::from_secs(10);

type Answer = Result<Response<GetResponse>, Status>;

/// Answers the reads that share it; false: the node does not know such calls.
type Call = BoxFuture<'static, bool>;

/// The queues at one node.
#[derive(Debug, Default)]
pub(crate) struct ReadQueues {
    /// Reads under way at the node, in a queue or not.
    under_way: AtomicUsize,
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    /// Dropped first, so that no task outlives its queue.
    tasks: JoinSet<()>,
    queues: Vec<ReadQueue>,
}

/// Where reads of one namespace wait.
#[derive(Debug)]
struct ReadQueue {
    namespace: String,
    /// Closed while the node is not asked for calls of many.
    waiting: mpsc::Sender<Waiting>,
    task: AbortHandle,
}

/// A read that waits. Who gets no answer makes a call of their own.
#[derive(Debug)]
struct Waiting {
    key: Bytes,
    /// How long the node may take.
    told: Option<Duration>,
    answer: oneshot::Sender<Answer>,
}

/// What all calls of a queue have in common.
struct Calls {
    channel: Channel,
    /// The caller's credentials.
    metadata: MetadataMap,
    namespace: String,
}

impl RdbClient {
    /// Reads a record at a node; `told` is how long the node may take.
    pub(crate) async fn get_at(&self, node: &Node, request: &GetRequest, told: Option<Duration>) -> Answer {
        let beside_others = node.own.reads.under_way.fetch_add(1, Ordering::Relaxed) > 0;
        let _under_way = InFlight(&node.own.reads.under_way);
        if beside_others && let Some(queue) = self.queue(node, &request.namespace) {
            let (answer, answered) = oneshot::channel();
            let read = Waiting { key: request.key.clone(), told, answer };
            if queue.send(read).await.is_ok()
                && let Ok(answer) = answered.await
            {
                return answer;
            }
        }
        // Boxed, or each read in a queue would carry room for a call of its own.
        Box::pin(async { strong(node.channel()).get(self.request(request.clone(), told)).await }).await
    }

    /// The queue of a namespace, opened if need be; `None`: there is none now.
    fn queue(&self, node: &Node, namespace: &str) -> Option<mpsc::Sender<Waiting>> {
        let mut open = locked(&node.own.reads.open);
        let known = open.queues.iter().find(|queue| queue.namespace == namespace);
        if let Some(queue) = known.filter(|queue| !queue.task.is_finished()) {
            return (!queue.waiting.is_closed()).then(|| queue.waiting.clone());
        }
        while open.tasks.try_join_next().is_some() {}
        open.queues.retain(|queue| !queue.task.is_finished());
        if open.queues.len() >= QUEUES_MAX {
            return None;
        }
        let (waiting, reads) = mpsc::channel(WAITING_MAX);
        let (metadata, ..) = self.request((), None).into_parts();
        let calls = Calls { channel: node.channel(), metadata, namespace: namespace.to_owned() };
        let task = open.tasks.spawn(serve(Arc::new(calls), reads));
        open.queues.push(ReadQueue { namespace: namespace.to_owned(), waiting: waiting.clone(), task });
        Some(waiting)
    }
}

/// A queue, from its opening until another one may be opened.
async fn serve(calls: Arc<Calls>, mut reads: mpsc::Receiver<Waiting>) {
    ask(calls, &mut reads).await;
    leave(reads).await;
    tracing::debug!("the node does not know calls of many reads; each is a call");
    sleep(UNKNOWN_PAUSE).await;
}

/// Asks for what waits, call after call, until the node turns out not to know such calls.
async fn ask(calls: Arc<Calls>, reads: &mut mpsc::Receiver<Waiting>) {
    let mut running = FuturesUnordered::new();
    let mut slow: FuturesUnordered<Call> = FuturesUnordered::new();
    let mut gathered = Vec::new();
    loop {
        if !gathered.is_empty() {
            let call: Call = Arc::clone(&calls).answer(mem::take(&mut gathered)).boxed();
            running.push(soon(call));
        }
        let is_known = tokio::select! {
            taken = reads.recv_many(&mut gathered, GET_KEYS_MAX), if running.len() < CALLS_MAX => taken > 0,
            Some(ended) = running.next() => match ended {
                Ok(is_known) => is_known,
                Err(call) => {
                    slow.push(call);
                    true
                }
            },
            Some(is_known) = slow.next() => is_known,
        };
        if !is_known {
            return;
        }
    }
}

/// Leaves what waits to its callers, also what is being sent at this moment: a queue that is only dropped can miss that, and
/// it would lie there, and its caller wait, until the queue is gone.
async fn leave(mut reads: mpsc::Receiver<Waiting>) {
    reads.close();
    while reads.recv().await.is_some() {}
}

/// Waits for a call, and gives it back if it takes long.
async fn soon(mut call: Call) -> Result<bool, Call> {
    let ended = timeout(TIMEOUT, &mut call).await;
    ended.map_err(|_elapsed| call)
}

impl Calls {
    /// Answers these reads, or leaves them to their callers; false: the node does not know calls of many.
    async fn answer(self: Arc<Self>, mut reads: Vec<Waiting>) -> bool {
        // Who has given up is not asked for.
        reads.retain(|read| !read.answer.is_closed());
        if reads.len() < 2 {
            if let Some(Waiting { key, told, answer }) = reads.pop() {
                let request = GetRequest { key, namespace: self.namespace.clone() };
                drop(answer.send(strong(self.channel.clone()).get(self.request(request, told)).await));
            }
            return true;
        }
        let mut left = reads.into_iter();
        while !left.as_slice().is_empty() {
            match self.get_many(left.as_slice()).await {
                // Against the protocol, and nothing to go on with.
                Ok(found) if found.is_empty() => return true,
                Ok(found) => {
                    for (found, read) in found.into_iter().zip(left.by_ref()) {
                        drop(read.answer.send(Ok(Response::new(found))));
                    }
                }
                Err(status) if status.code() == Code::Unimplemented => return false,
                Err(status) if is_of_all(&status) => {
                    for read in left {
                        drop(read.answer.send(Err(status.clone())));
                    }
                    return true;
                }
                Err(_of_one) => return true,
            }
        }
        true
    }

    /// What the node has found for the first of these reads.
    async fn get_many(&self, reads: &[Waiting]) -> Result<Vec<GetResponse>, Status> {
        let keys = reads.iter().map(|read| read.key.clone()).collect();
        let told = reads.iter().filter_map(|read| read.told).max();
        let request = GetManyRequest { namespace: self.namespace.clone(), keys };
        Ok(strong(self.channel.clone()).get_many(self.request(request, told)).await?.into_inner().reads)
    }

    fn request<T>(&self, message: T, told: Option<Duration>) -> Request<T> {
        let mut request = Request::new(message);
        *request.metadata_mut() = self.metadata.clone();
        if let Some(told) = told {
            request.set_timeout(told);
        }
        request
    }
}

/// Whether a failure is the node's or the connection's, so that each read would have met it. Any other may be for the sake of
/// one of them.
fn is_of_all(status: &Status) -> bool {
    is_local(status) || matches!(status.code(), Code::Unavailable | Code::ResourceExhausted)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[tokio::test]
    async fn read_that_is_sent_while_its_queue_closes_is_left_to_its_caller() {
        let (waiting, reads) = mpsc::channel(1);
        let sending = waiting.reserve().await.unwrap();
        let mut closing = pin!(leave(reads));
        assert!(closing.as_mut().now_or_never().is_none(), "it does not wait for what is being sent");
        let (answer, answered) = oneshot::channel();
        sending.send(Waiting { key: Bytes::new(), told: None, answer });
        closing.await;
        assert!(answered.await.is_err());
    }
}
