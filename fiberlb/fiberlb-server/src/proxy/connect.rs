//! Gets a pooled or new connection to a member.
//!
//! Where members are told by the PROXY protocol who the client is, their connections are that client's alone.

use std::{io, net::SocketAddr, rc::Rc};

use fiberlb_balance::Member;
use tokio::{io::AsyncWriteExt as _, net::TcpStream};

use super::{WorkerContext, buffer::BufferPool, transport::Transport};
use crate::{
    plan::Target,
    proxy_protocol::{self, Ends},
    tls::explain,
};

impl WorkerContext {
    /// A connection that takes a request of this client at once.
    pub(super) fn at_hand(
        &self,
        member: &Member<Target>,
        client: SocketAddr,
        is_repeatable: bool,
    ) -> Option<Transport> {
        let sole_user = sole_user(&member.target, client);
        if member.target.is_http2 {
            return self
                .trunks
                .join(member, sole_user)
                .map(|stream| Transport::translated(stream, &self.buffers));
        }
        self.spares.take(member, sole_user, is_repeatable)
    }

    /// Makes a connection for a client, or one more stream in one that others have just made.
    pub(super) async fn connect(&self, member: &Member<Target>, ends: Ends) -> io::Result<Transport> {
        if member.target.is_http2 {
            let stream = self.trunks.connect(member, ends, &self.buffers).await?;
            return Ok(Transport::translated(stream, &self.buffers));
        }
        meet(dial(&member.target, ends).await?, &member.target, &self.buffers).await
    }

    /// Keeps a connection on which nothing is under way, for the next request that may use it.
    pub(super) fn keep(&self, member: &Member<Target>, client: SocketAddr, line: Transport) {
        self.spares.keep(member, sole_user(&member.target, client), line);
    }
}

/// For whom alone connections to a member are. `None`: for anybody.
pub(super) fn sole_user(target: &Target, client: SocketAddr) -> Option<SocketAddr> {
    target.proxy.map(|_version| client)
}

/// Connects, and tells the member who the client is, if it wants to know, before anything else.
pub(super) async fn dial(target: &Target, ends: Ends) -> io::Result<TcpStream> {
    let mut stream = crate::dial::tcp(target.address, target.interface)?.connect(target.address).await?;
    stream.set_nodelay(true)?;
    if let Some(version) = target.proxy {
        stream.write_all(&proxy_protocol::header(version, ends)).await?;
    }
    Ok(stream)
}

/// Speaks TLS with a member that does, once there is a connection.
///
/// # Errors
/// It does not, or its certificate is wrong, or it does not speak HTTP/2 over it where it should.
pub(super) async fn meet(
    stream: TcpStream,
    target: &Target,
    buffers: &Rc<BufferPool>,
) -> io::Result<Transport> {
    let Some(tls) = &target.tls else { return Ok(Transport::new(stream, buffers)) };
    let mut line = Transport::to_member(stream, tls.session()?, buffers);
    line.handshake().await.map_err(explain)?;
    if target.is_http2 && !line.is_http2() {
        return Err(io::Error::other("the member did not negotiate HTTP/2 (ALPN)"));
    }
    Ok(line)
}
