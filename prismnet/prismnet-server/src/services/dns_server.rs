//! The guests' DNS server. It answers queries for port names itself and forwards the rest to the node's
//! resolvers.

use std::{convert::Infallible, io, net::SocketAddr, sync::Arc};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    task::JoinSet,
};

use super::{
    Reply,
    context::{ServiceContext, catch_panic},
    directory::Guest,
    port_dns::{self, Resolution},
    resolvers::{Resolvers, with_length_prefix},
};
use crate::budget::Budget;

/// Queries are short, but EDNS options can enlarge them.
const QUERY_BYTES_MAX: usize = 4_096;
/// The maximum number of forwarded queries in flight per guest. Each one uses a socket.
const GUEST_IN_FLIGHT_MAX: usize = 64;

/// Serves guests' DNS queries over UDP and TCP.
#[derive(Debug)]
pub(super) struct DnsService {
    service_context: ServiceContext,
    resolvers: Resolvers,
    /// The address of FlashDNS.
    flashdns: Option<SocketAddr>,
    in_flight: photon_runtime::Budget<u32>,
}

impl DnsService {
    pub(super) fn new(
        service_context: ServiceContext,
        resolvers: Resolvers,
        flashdns: Option<SocketAddr>,
    ) -> Self {
        Self { service_context, resolvers, flashdns, in_flight: Default::default() }
    }

    /// Serves UDP queries. Forwarded queries run in their own tasks so that they do not block others.
    pub(super) async fn serve_udp(self: Arc<Self>, socket: Arc<UdpSocket>) -> Infallible {
        let mut buffer = vec![0; QUERY_BYTES_MAX];
        let mut forwarding_tasks = JoinSet::new();
        loop {
            let (length, peer) = self.service_context.receive(&socket, &mut buffer).await;
            while forwarding_tasks.try_join_next().is_some() {}
            let query = &buffer[..length];
            let Some((interface, guest)) = self.service_context.guest(peer.ip()) else { continue };
            match self.resolve_locally(&guest, query) {
                Some(Resolution::Answered(reply)) => self.send(&socket, query, ("name", reply), peer).await,
                Some(Resolution::Forward) => {
                    let service = Arc::clone(&self);
                    let socket = Arc::clone(&socket);
                    let query = query.to_vec();
                    forwarding_tasks.spawn(async move {
                        if let Some(reply) = service.forward(interface, &guest.project, &query, false).await {
                            service.send(&socket, &query, reply, peer).await;
                        }
                    });
                }
                None => {}
            }
        }
    }

    /// Serves queries sequentially until the guest closes the connection or sends an invalid message.
    pub(super) async fn serve_tcp(
        &self,
        mut stream: TcpStream,
        interface: u32,
        guest: &Guest,
    ) -> io::Result<()> {
        loop {
            let mut query = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut query).await?;
            let response = match self.resolve_locally(guest, &query) {
                Some(Resolution::Answered(reply)) => Some(("name", reply)),
                Some(Resolution::Forward) => self.forward(interface, &guest.project, &query, true).await,
                None => None,
            };
            let Some((kind, reply)) = response else { return Ok(()) };
            stream.write_all(&with_length_prefix(&reply)?).await?;
            self.service_context.count(kind);
        }
    }

    fn resolve_locally(&self, guest: &Guest, query: &[u8]) -> Option<Resolution> {
        let directory = self.service_context.directory();
        catch_panic(|| port_dns::resolve(&directory, guest, query))
    }

    /// Forwards a query. Returns a metric label and the response, which is SERVFAIL if forwarding failed.
    async fn forward(
        &self,
        interface: u32,
        project: &Arc<String>,
        query: &[u8],
        allow_tcp: bool,
    ) -> Option<(&'static str, Vec<u8>)> {
        let guest_permit = self.in_flight.try_acquire(interface, GUEST_IN_FLIGHT_MAX);
        let reply = match guest_permit.zip(self.service_context.ledger.acquire(project, Budget::Dns)) {
            Some(_permits) => {
                super::zones::resolve(self.flashdns, project, &self.resolvers, query, allow_tcp).await
            }
            None => None,
        };
        match reply {
            Some(reply) => Some(("name_outside", reply)),
            None => port_dns::servfail(query).map(|failure| ("name_failed", failure)),
        }
    }

    async fn send(
        &self,
        socket: &UdpSocket,
        query: &[u8],
        (kind, reply): (&'static str, Vec<u8>),
        peer: SocketAddr,
    ) {
        if let Some(bytes) = port_dns::truncate_for_udp(query, reply) {
            self.service_context.send(socket, &Reply { kind, bytes }, peer).await;
        }
    }
}
