//! Answers questions for names: at once if the network knows, else when one of the machine's resolvers does.

use std::{convert::Infallible, io, net::SocketAddr, sync::Arc};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    task::JoinSet,
};

use super::{
    Reply,
    context::{ServiceContext, apart},
    directory::Guest,
    names::{self, Fate},
    resolvers::{Resolvers, framed},
};
use crate::budget::Budget;

/// Questions are short, but may say a lot about who asks.
const QUERY_BYTES_MAX: usize = 4_096;
/// Questions that wait for resolvers, each of which has a socket.
const OPEN_OF_GUEST: usize = 64;

/// Answers questions for names.
#[derive(Debug)]
pub(super) struct Lookups {
    reception: ServiceContext,
    resolvers: Resolvers,
    /// Where FlashDNS answers.
    zones: Option<SocketAddr>,
    open: photon_runtime::Budget<u32>,
}

impl Lookups {
    pub(super) fn new(reception: ServiceContext, resolvers: Resolvers, zones: Option<SocketAddr>) -> Self {
        Self { reception, resolvers, zones, open: Default::default() }
    }

    /// Answers what comes to a socket. Whoever has to wait keeps nobody else waiting.
    pub(super) async fn serve(self: Arc<Self>, socket: Arc<UdpSocket>) -> Infallible {
        let (mut buffer, mut waiting) = (vec![0; QUERY_BYTES_MAX], JoinSet::new());
        loop {
            let (length, peer) = self.reception.receive(&socket, &mut buffer).await;
            while waiting.try_join_next().is_some() {}
            let query = &buffer[..length];
            let Some((interface, guest)) = self.reception.guest(peer.ip()) else { continue };
            match self.known(&guest, query) {
                Some(Fate::Answered(reply)) => self.send(&socket, query, ("name", reply), peer).await,
                Some(Fate::Open) => {
                    let (lookups, socket, query) = (Arc::clone(&self), Arc::clone(&socket), query.to_vec());
                    waiting.spawn(async move {
                        if let Some(reply) = lookups.ask(interface, &guest.project, &query, false).await {
                            lookups.send(&socket, &query, reply, peer).await;
                        }
                    });
                }
                None => {}
            }
        }
    }

    /// Answers one question after the other, until the guest ends the connection or says what is none.
    pub(super) async fn talk(&self, mut stream: TcpStream, interface: u32, guest: &Guest) -> io::Result<()> {
        loop {
            let mut query = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut query).await?;
            let answered = match self.known(guest, &query) {
                Some(Fate::Answered(reply)) => Some(("name", reply)),
                Some(Fate::Open) => self.ask(interface, &guest.project, &query, true).await,
                None => None,
            };
            let Some((kind, reply)) = answered else { return Ok(()) };
            stream.write_all(&framed(&reply)?).await?;
            self.reception.count(kind);
        }
    }

    fn known(&self, guest: &Guest, query: &[u8]) -> Option<Fate> {
        let book = self.reception.book();
        apart(|| names::answer(&book, guest, query))
    }

    /// What resolvers say, or that nobody does; and what kind of answer it is.
    async fn ask(
        &self,
        interface: u32,
        project: &Arc<String>,
        query: &[u8],
        is_whole: bool,
    ) -> Option<(&'static str, Vec<u8>)> {
        let guest_permit = self.open.try_acquire(interface, OPEN_OF_GUEST);
        let reply = match guest_permit.zip(self.reception.ledger.acquire(project, Budget::Dns)) {
            Some(_permits) => {
                super::zones::resolve(self.zones, project, &self.resolvers, query, is_whole).await
            }
            None => None,
        };
        match reply {
            Some(reply) => Some(("name_outside", reply)),
            None => names::failure(query).map(|failure| ("name_failed", failure)),
        }
    }

    async fn send(
        &self,
        socket: &UdpSocket,
        query: &[u8],
        (kind, reply): (&'static str, Vec<u8>),
        to: SocketAddr,
    ) {
        if let Some(bytes) = names::fitted(query, reply) {
            self.reception.send(socket, &Reply { kind, bytes }, to).await;
        }
    }
}
