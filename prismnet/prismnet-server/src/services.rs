//! Guest services: DHCP, router advertisements, DNS and metadata.
//!
//! Each service is a pure function of the guest and its request (`dhcp4`, `dhcp6`, `advertisements`,
//! `port_dns`, `metadata`). They are served on ordinary sockets in a private network namespace
//! ([`ServiceNamespace`]), where the peer address identifies the requesting port. The [`GuestDirectory`],
//! which the reconciler maintains, maps that port to a guest. The services keep no per-guest state, so a
//! restarted process can respond immediately.
//!
//! # Isolation
//! A guest is offered only its own port's addresses, and can resolve only the names of ports that it can
//! reach. Through the services, guests reach nothing on the node except the configured name servers and S3
//! endpoint. Each guest sees only its own PlasmaVMC metadata.

mod advertisements;
mod context;
mod datagrams;
mod dhcp4;
mod dhcp6;
mod directory;
mod dns_server;
mod hosts;
mod identity;
mod instances;
mod metadata;
mod port_dns;
pub(crate) mod resolvers;
mod s3;
mod slow_path;
mod sockets;
mod tcp;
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
    hosts::{domain, host_name},
    instances::Instances,
};
use self::{
    dns_server::DnsService,
    metadata::Metadata,
    resolvers::Resolvers,
    sockets::{Sockets, into_tokio_listener, into_tokio_socket},
};
use crate::{config::NodeConfig, devices::ServiceNamespace, editor::Editor};

/// The addresses of the guest services. They must match `prismnet_fabric::SERVICES`.
const SERVICE_IPV4: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);
const SERVICE_IPV6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x0ec2, 0, 0, 0, 0, 0, 0x0254);
/// The lifetime of leases and advertised options. It can be long because a port keeps its address.
const LEASE_S: u32 = 86_400;

/// An encoded response to a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Reply {
    /// The metric label.
    kind: &'static str,
    bytes: Vec<u8>,
}

/// State shared by all guest service tasks.
#[derive(Clone)]
struct SharedState {
    service_context: ServiceContext,
    dns: Arc<DnsService>,
    metadata: Arc<Metadata>,
    instances: Arc<Instances>,
    s3: Option<SocketAddr>,
}

/// Starts the guest services, over IPv4 only if the node has no IPv6. Fails if sockets cannot be opened in
/// the namespace.
pub(crate) fn start(
    namespace: &ServiceNamespace,
    service_context: ServiceContext,
    node: &NodeConfig,
    instances: Instances,
    editor: &Editor,
    context: &Context,
) -> Result<(), StartError> {
    slow_path::start(namespace, &service_context, editor, &context.tasks)?;
    listen(namespace, service_context, node, instances, &context.tasks)
}

/// Opens the sockets of DHCP, DNS, metadata and S3.
pub(crate) fn listen(
    namespace: &ServiceNamespace,
    service_context: ServiceContext,
    node: &NodeConfig,
    instances: Instances,
    tasks: &Tasks,
) -> Result<(), StartError> {
    let dns = DnsService::new(service_context.clone(), Resolvers::new(node.resolvers.clone()), node.zones);
    let metadata = Arc::new(Metadata::new(rand::random()));
    let state = SharedState {
        service_context,
        dns: Arc::new(dns),
        metadata,
        instances: Arc::new(instances),
        s3: node.s3,
    };
    for ip in [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)] {
        match namespace.run_inside(|| Ok(Sockets::open(ip)))? {
            Ok(sockets) => state.serve(sockets, tasks)?,
            Err(error) => tracing::warn!(%error, %ip, "guest services are unavailable at some addresses"),
        }
    }
    Ok(())
}

impl SharedState {
    /// Spawns the tasks that serve one address family's sockets until shutdown.
    fn serve(&self, sockets: Sockets, tasks: &Tasks) -> io::Result<()> {
        let service_context = &self.service_context;
        let dhcp = if sockets.solicitations.is_some() { dhcp6::respond } else { dhcp4::respond };
        let server = datagrams::serve(into_tokio_socket(sockets.dhcp)?, service_context.clone(), dhcp);
        spawn(tasks, "DHCP", server);
        let server = Arc::clone(&self.dns).serve_udp(into_tokio_socket(sockets.dns_udp)?);
        spawn(tasks, "names", server);
        let state = self.clone();
        let handler =
            move |stream, interface, guest| state.clone().serve_dns_connection(stream, interface, guest);
        let accept_loop =
            tcp::accept(into_tokio_listener(sockets.dns_tcp)?, service_context.clone(), tcp::DNS, handler);
        spawn(tasks, "long names", accept_loop);
        let state = self.clone();
        let handler = move |stream, _interface, guest| {
            let SharedState { service_context, metadata, instances, .. } = state.clone();
            tcp::serve_metadata(stream, guest, metadata, instances, service_context)
        };
        let accept_loop = tcp::accept(
            into_tokio_listener(sockets.metadata)?,
            service_context.clone(),
            tcp::METADATA,
            handler,
        );
        spawn(tasks, "metadata", accept_loop);
        if let Some(s3) = self.s3 {
            let relay = move |stream, _interface, _guest| s3::relay(stream, s3);
            let s3_server =
                tcp::accept(into_tokio_listener(sockets.s3)?, service_context.clone(), s3::LIMITS, relay);
            spawn(tasks, "S3", s3_server);
        }
        if let Some(solicitations) = sockets.solicitations {
            let socket = into_tokio_socket(solicitations)?;
            let server =
                datagrams::serve(Arc::clone(&socket), service_context.clone(), advertisements::respond);
            spawn(tasks, "router solicitations", server);
            spawn(tasks, "router advertisements", datagrams::advertise(socket, service_context.clone()));
        }
        Ok(())
    }

    async fn serve_dns_connection(self, stream: TcpStream, interface: u32, guest: Arc<Guest>) {
        if let Err(error) = self.dns.serve_tcp(stream, interface, &guest).await {
            tracing::debug!(%error, "a guest's DNS connection closed early");
        }
    }
}

/// Spawns a task that runs until shutdown.
fn spawn(tasks: &Tasks, name: &'static str, work: impl Future<Output = Infallible> + Send + 'static) {
    let shutdown = tasks.shutdown();
    tasks.spawn(name, async move {
        shutdown.run_until_cancelled(work).await;
    });
}

#[cfg(test)]
mod fixtures;
