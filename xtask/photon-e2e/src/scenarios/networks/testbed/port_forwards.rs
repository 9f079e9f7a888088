//! Forwards loopback ports between network namespaces.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use anyhow::Result;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpSocket, TcpStream},
    task::JoinSet,
};

use crate::namespace::Namespace;

const WAITING_MAX: u32 = 128;

/// They are open for as long as this is there.
#[derive(Debug, Default)]
pub(super) struct PortForwards(JoinSet<()>);

impl PortForwards {
    /// Opens some ports of a namespace, which lead to another one.
    ///
    /// # Errors
    /// When somebody listens there already.
    pub(super) fn open(&mut self, ports: &[u16], from: &Namespace, to: &Arc<Namespace>) -> Result<()> {
        for port in ports {
            let place = SocketAddr::from((Ipv4Addr::LOCALHOST, *port));
            let socket = from.visit(|| {
                let socket = TcpSocket::new_v4()?;
                socket.set_reuseaddr(true)?;
                socket.bind(place)?;
                Ok(socket)
            })?;
            self.0.spawn(lead(socket.listen(WAITING_MAX)?, place, Arc::clone(to)));
        }
        Ok(())
    }
}

async fn lead(listener: TcpListener, place: SocketAddr, to: Arc<Namespace>) {
    let mut visitors = JoinSet::new();
    loop {
        if let Ok((client, _)) = listener.accept().await
            && let Ok(socket) = to.visit(TcpSocket::new_v4)
        {
            visitors.spawn(pass(client, socket, place));
        }
        while visitors.try_join_next().is_some() {}
    }
}

/// Where nobody listens, the client's connection ends at once.
async fn pass(mut client: TcpStream, socket: TcpSocket, place: SocketAddr) -> std::io::Result<()> {
    let mut server = socket.connect(place).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}
