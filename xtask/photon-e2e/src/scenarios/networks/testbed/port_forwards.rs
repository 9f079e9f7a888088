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

const BACKLOG: u32 = 128;

/// A set of port forwards, which close on drop.
#[derive(Debug, Default)]
pub(super) struct PortForwards(JoinSet<()>);

impl PortForwards {
    /// Listens on `ports` in `from`, and forwards connections to the same ports in `to`.
    pub(super) fn open(&mut self, ports: &[u16], from: &Namespace, to: &Arc<Namespace>) -> Result<()> {
        for port in ports {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, *port));
            let socket = from.run_inside(|| {
                let socket = TcpSocket::new_v4()?;
                socket.set_reuseaddr(true)?;
                socket.bind(address)?;
                Ok(socket)
            })?;
            self.0.spawn(accept_loop(socket.listen(BACKLOG)?, address, Arc::clone(to)));
        }
        Ok(())
    }
}

async fn accept_loop(listener: TcpListener, address: SocketAddr, to: Arc<Namespace>) {
    let mut connections = JoinSet::new();
    loop {
        if let Ok((client, _)) = listener.accept().await
            && let Ok(socket) = to.run_inside(TcpSocket::new_v4)
        {
            connections.spawn(proxy(client, socket, address));
        }
        while connections.try_join_next().is_some() {}
    }
}

/// Closes the client's connection immediately if the target port is closed.
async fn proxy(mut client: TcpStream, socket: TcpSocket, address: SocketAddr) -> std::io::Result<()> {
    let mut server = socket.connect(address).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}
