//! Gets a pooled or new connection to a member.
//!
//! A connection that starts with a PROXY header identifies one client, so it is never shared with others.

use std::{io, net::SocketAddr, rc::Rc, sync::Arc};

use fiberlb_balance::Member;
use tokio::{io::AsyncWriteExt as _, net::TcpStream};

use super::{WorkerContext, bucket::BucketStream, buffer::BufferPool, transport::Transport};
use crate::{
    plan::{Bucket, Target},
    proxy_protocol::{self, AddressPair},
    tls::describe_tls_error,
};

impl WorkerContext {
    /// Returns a pooled connection or HTTP/2 stream that this client can use immediately.
    pub(super) fn take_pooled(
        &self,
        member: &Member<Target>,
        client: SocketAddr,
        is_idempotent: bool,
    ) -> Option<Transport> {
        if let Some(bucket) = &member.target.bucket {
            return Some(self.open_bucket(bucket));
        }
        let exclusive_client = exclusive_client(&member.target, client);
        if member.target.is_http2 {
            return self
                .http2_pool
                .open_stream(member, exclusive_client)
                .map(|stream| Transport::from_http2(stream, &self.buffers));
        }
        self.http1_pool.take(member, exclusive_client, is_idempotent)
    }

    /// Opens a connection to a member. For HTTP/2 it may instead open a stream on a connection that another
    /// request has just established.
    pub(super) async fn connect(
        &self,
        member: &Member<Target>,
        addresses: AddressPair,
    ) -> io::Result<Transport> {
        if let Some(bucket) = &member.target.bucket {
            return Ok(self.open_bucket(bucket));
        }
        if member.target.is_http2 {
            let stream = self.http2_pool.connect(member, addresses, &self.buffers).await?;
            return Ok(Transport::from_http2(stream, &self.buffers));
        }
        let stream = dial(&member.target, addresses).await?;
        establish_transport(stream, &member.target, &self.buffers).await
    }

    fn open_bucket(&self, bucket: &Arc<Bucket>) -> Transport {
        Transport::from_http2(BucketStream::new(bucket, &self.objects), &self.buffers)
    }

    /// Returns an idle connection to the pool.
    pub(super) fn return_to_pool(&self, member: &Member<Target>, client: SocketAddr, transport: Transport) {
        self.http1_pool.put(member, exclusive_client(&member.target, client), transport);
    }
}

/// The only client that may use a connection to `target`, or `None` if it can be shared.
pub(super) fn exclusive_client(target: &Target, client: SocketAddr) -> Option<SocketAddr> {
    target.proxy.map(|_version| client)
}

/// Opens a TCP connection, and sends the PROXY header first if the pool uses one.
pub(super) async fn dial(target: &Target, addresses: AddressPair) -> io::Result<TcpStream> {
    let mut stream = crate::dial::tcp(target.address, target.interface)?.connect(target.address).await?;
    stream.set_nodelay(true)?;
    if let Some(version) = target.proxy {
        stream.write_all(&proxy_protocol::header(version, addresses)).await?;
    }
    Ok(stream)
}

/// Wraps a member connection, with a TLS handshake if the pool uses TLS. Fails if the handshake fails or an
/// HTTP/2 member does not negotiate HTTP/2.
pub(super) async fn establish_transport(
    stream: TcpStream,
    target: &Target,
    buffers: &Rc<BufferPool>,
) -> io::Result<Transport> {
    let Some(tls) = &target.tls else { return Ok(Transport::new(stream, buffers)) };
    let mut transport = Transport::tls_to_member(stream, tls.session()?, buffers);
    transport.handshake().await.map_err(describe_tls_error)?;
    if target.is_http2 && !transport.is_http2() {
        return Err(io::Error::other("the member did not negotiate HTTP/2 (ALPN)"));
    }
    Ok(transport)
}
