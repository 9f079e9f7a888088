//! Guest services: DHCP, router advertisements, DNS and metadata.
//!
//! Each of them is decided by a pure function of who asks and what it says (`dhcp4`, `dhcp6`, `adverts`, `names`, `metadata`). Around these are ordinary
//! sockets in a network namespace of the process's own ([`ServiceNamespace`]), where a peer's address says which port asks. Who that is, is in the [`GuestDirectory`], which
//! the reconciler writes. Nothing is remembered about guests, so a process that begins anew goes on at once.
//!
//! # What it refuses to do
//! It gives no guest an address that is not its port's, and tells none a name that it could not reach. By it, guests reach nothing of the machine but
//! the name servers and the S3 that the configuration names. What PlasmaVMC knows of them, each is told of itself alone.

mod adverts;
mod context;
mod datagrams;
mod dhcp4;
mod dhcp6;
mod directory;
mod hosts;
mod identity;
mod instances;
mod lookups;
mod metadata;
mod names;
mod resolvers;
mod s3;
mod slow_path;
mod sockets;
mod streams;
mod tokens;
mod zones;

use std::{
    convert::Infallible,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
};

use photon_runtime::{Context, StartError, Tasks};
use tokio::net::TcpStream;

pub(crate) use self::{
    context::ServiceContext,
    directory::{Guest, GuestDirectory},
    hosts::{domain, host},
    instances::Instances,
};
use self::{
    lookups::Lookups,
    metadata::Metadata,
    resolvers::Resolvers,
    sockets::{Sockets, datagrams_of, streams_of},
};
use crate::{config::NodeConfig, devices::ServiceNamespace, editor::Editor};

/// Where guests ask, as `prismnet_fabric::SERVICES` has it.
const OWN: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);
const OWN_6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x0ec2, 0, 0, 0, 0, 0, 0x0254);
/// How long guests rely on what they are told. An address does not change while the port is there, so it could be for ever.
const LEASE_S: u32 = 86_400;

/// What a guest gets.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Reply {
    /// As metrics have it.
    kind: &'static str,
    bytes: Vec<u8>,
}

/// What everybody has that answers guests.
#[derive(Clone)]
struct SharedState {
    reception: ServiceContext,
    lookups: Arc<Lookups>,
    metadata: Arc<Metadata>,
    instances: Arc<Instances>,
    s3: Option<SocketAddr>,
}

/// Starts to answer guests. Where the machine has no IPv6, they are answered by IPv4 alone.
///
/// # Errors
/// When the process cannot have sockets there.
pub(crate) fn start(
    room: &ServiceNamespace,
    reception: ServiceContext,
    node: &NodeConfig,
    instances: Instances,
    editor: &Editor,
    context: &Context,
) -> Result<(), StartError> {
    slow_path::start(room, &reception, editor, &context.tasks)?;
    listen(room, reception, node, instances, &context.tasks)
}

/// Opens the sockets of DHCP, DNS, metadata and S3.
pub(crate) fn listen(
    room: &ServiceNamespace,
    reception: ServiceContext,
    node: &NodeConfig,
    instances: Instances,
    tasks: &Tasks,
) -> Result<(), StartError> {
    let lookups = Lookups::new(reception.clone(), Resolvers::new(node.resolvers.clone()), node.zones);
    let metadata = Arc::new(Metadata::new(rand::random()));
    let runner = SharedState {
        reception,
        lookups: Arc::new(lookups),
        metadata,
        instances: Arc::new(instances),
        s3: node.s3,
    };
    for ip in [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)] {
        match room.visit(|| Ok(Sockets::open(ip)))? {
            Ok(sockets) => runner.serve(sockets, tasks)?,
            Err(error) => tracing::warn!(%error, %ip, "guest services are unavailable at some addresses"),
        }
    }
    Ok(())
}

impl SharedState {
    /// Answers what comes to the sockets of one family, until the process ends.
    fn serve(&self, sockets: Sockets, tasks: &Tasks) -> io::Result<()> {
        let reception = &self.reception;
        let dhcp = if sockets.solicitations.is_some() { dhcp6::answer } else { dhcp4::answer };
        let served = datagrams::serve(datagrams_of(sockets.dhcp)?, reception.clone(), dhcp);
        spawn(tasks, "DHCP", served);
        let served = Arc::clone(&self.lookups).serve(datagrams_of(sockets.names)?);
        spawn(tasks, "names", served);
        let runner = self.clone();
        let talk = move |stream, interface, guest| runner.clone().look_up(stream, interface, guest);
        let talks = streams::accept(streams_of(sockets.long_names)?, reception.clone(), streams::DNS, talk);
        spawn(tasks, "long names", talks);
        let runner = self.clone();
        let talk = move |stream, _interface, guest| {
            let SharedState { reception, metadata, instances, .. } = runner.clone();
            streams::tell(stream, guest, metadata, instances, reception)
        };
        let talks =
            streams::accept(streams_of(sockets.metadata)?, reception.clone(), streams::METADATA, talk);
        spawn(tasks, "metadata", talks);
        if let Some(s3) = self.s3 {
            let relay = move |stream, _interface, _guest| s3::relay(stream, s3);
            spawn(
                tasks,
                "S3",
                streams::accept(streams_of(sockets.s3)?, reception.clone(), s3::LIMITS, relay),
            );
        }
        if let Some(solicitations) = sockets.solicitations {
            let socket = datagrams_of(solicitations)?;
            let served = datagrams::serve(Arc::clone(&socket), reception.clone(), adverts::answer);
            spawn(tasks, "router solicitations", served);
            spawn(tasks, "router advertisements", datagrams::advertise(socket, reception.clone()));
        }
        Ok(())
    }

    async fn look_up(self, stream: TcpStream, interface: u32, guest: Arc<Guest>) {
        if let Err(error) = self.lookups.talk(stream, interface, &guest).await {
            tracing::debug!(%error, "a guest's connection has ended early");
        }
    }
}

/// Does something until the process ends.
fn spawn(tasks: &Tasks, name: &'static str, work: impl Future<Output = Infallible> + Send + 'static) {
    let stopping = tasks.shutdown();
    tasks.spawn(name, async move {
        stopping.run_until_cancelled(work).await;
    });
}

#[cfg(test)]
mod examples;
