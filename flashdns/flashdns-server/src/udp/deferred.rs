//! Hands updates, transfer requests and signed queries from the UDP workers to the async runtime, so that
//! queries never wait for the metadata store. When the queue is full, the datagram is dropped and the client
//! retries.

use std::{io::IoSlice, net::SocketAddr, sync::Arc};

use flashdns_core::Transport;
use futures::StreamExt as _;
use socket2::{MsgHdr, SockRef};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{batch::Source, socket::BoundSocket};
use crate::{
    counters::{Counters, Tally},
    primary::Primary,
};

const QUEUED_MAX: usize = 1024;
/// A message larger than this is dropped unless the queue is nearly empty, which bounds the queue's memory.
const SMALL_BYTES_MAX: usize = 4096;
const QUEUED_BEFORE_LARGE_MAX: usize = 32;
const CONCURRENT_MAX: usize = 256;

#[derive(Debug)]
struct Datagram {
    bound: Arc<BoundSocket>,
    client: SocketAddr,
    control: Box<[u8]>,
    message: Box<[u8]>,
}

#[derive(Debug, Clone)]
pub(crate) struct Queue(mpsc::Sender<Datagram>);

impl Queue {
    /// Creates a queue and the task that drains it. The task ends after all workers have exited.
    pub(crate) fn new(
        primary: Primary,
        limit: u16,
        counters: Arc<Counters>,
    ) -> (Queue, impl Future<Output = ()>) {
        let (sender, receiver) = mpsc::channel(QUEUED_MAX);
        let task = async move {
            let serve = |datagram| respond(&primary, datagram, limit, &counters);
            ReceiverStream::new(receiver).for_each_concurrent(CONCURRENT_MAX, serve).await;
        };
        (Queue(sender), task)
    }

    /// Returns whether the message was queued.
    pub(super) fn push(&self, bound: &Arc<BoundSocket>, source: Source<'_>, message: &[u8]) -> bool {
        if message.len() > SMALL_BYTES_MAX && QUEUED_MAX - self.0.capacity() > QUEUED_BEFORE_LARGE_MAX {
            return false;
        }
        let Ok(permit) = self.0.try_reserve() else { return false };
        permit.send(Datagram {
            bound: Arc::clone(bound),
            client: source.address,
            control: source.control.into(),
            message: message.into(),
        });
        true
    }
}

async fn respond(primary: &Primary, datagram: Datagram, limit: u16, counters: &Counters) {
    let Datagram { bound, client, control, message } = datagram;
    let Some(reply) = primary.respond(&message, client.ip(), Transport::Udp { limit }).await.next() else {
        return;
    };
    let address = client.into();
    let buffers = [IoSlice::new(&reply)];
    let header = MsgHdr::new().with_addr(&address).with_buffers(&buffers).with_control(&control);
    let result = SockRef::from(&bound.socket).sendmsg(&header, libc::MSG_DONTWAIT);
    let mut tally = Tally::default();
    tally.record_reply(&reply);
    tally.record_received(0, 0, usize::from(result.is_err()));
    counters.add(&tally);
}
