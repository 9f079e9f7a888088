//! 64 clients race to allocate every address of a subnet through three servers, one of which is killed
//! meanwhile.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use photon_runtime::client::BearerToken;
use prismnet_proto::v1::{
    CreatePortRequest, DeletePortRequest, ListPortsRequest, Port, PortSpec, ports_client::PortsClient,
};
use tonic::{Code, Status, service::interceptor::InterceptedService, transport::Channel};

use super::{Run, print_note};
use crate::{
    cloud::{Cloud, Layout},
    wait::{Timeout, wait_for},
};

const NETWORK: &str = "office";
const SERVERS: usize = 3;
/// The index of the process to kill. The database has index 0.
const VICTIM: usize = 2;
const CLIENTS: usize = 64;
/// A /26 has 64 addresses, minus the network, broadcast and gateway addresses.
const ADDRESSES: usize = 61;
/// The number of allocations after which the server is killed.
const KILLED_AT: usize = 20;
const ALLOCATION_TIMEOUT: Duration = Duration::from_secs(30);

type Ports = PortsClient<InterceptedService<Channel, BearerToken>>;

pub(in crate::scenarios) async fn addresses_are_allocated_once(run: Run) -> Result<()> {
    let mut cloud = Cloud::start(&run.dir, Layout { dns: false, nets: SERVERS, ..Layout::default() }).await?;
    cloud.photon(&["net", "create", NETWORK, "--subnet", "10.0.0.0/26"])?;
    let mut servers = Vec::new();
    for server in 0..SERVERS {
        let (channel, token) = cloud.net_api(server)?;
        servers.push(PortsClient::with_interceptor(channel, token));
    }

    let allocation_count = AtomicUsize::new(0);
    let clients =
        try_join_all((0..CLIENTS).map(|client| allocate_until_full(&servers, client, &allocation_count)));
    let kill = async {
        let enough = async || (allocation_count.load(Relaxed) >= KILLED_AT).then_some(());
        wait_for("addresses to be allocated", ALLOCATION_TIMEOUT, enough).await?;
        cloud.kill_9(VICTIM)
    };
    let (allocations, ()) = tokio::try_join!(clients, kill)?;

    let mut server = servers[0].clone();
    let request = ListPortsRequest { network: NETWORK.to_owned(), ..ListPortsRequest::default() };
    let ports = server.list_ports(request).await?.into_inner().ports;
    let stored_addresses: BTreeSet<String> = ports.iter().flat_map(addresses).collect();
    ensure!(
        (ports.len(), stored_addresses.len()) == (ADDRESSES, ADDRESSES),
        "{} ports have {} addresses, of {ADDRESSES}",
        ports.len(),
        stored_addresses.len()
    );
    let allocations: Vec<String> = allocations.concat();
    let unique_allocations: BTreeSet<String> = allocations.iter().cloned().collect();
    ensure!(unique_allocations.len() == allocations.len(), "an address was allocated twice");
    ensure!(unique_allocations.is_subset(&stored_addresses), "some acknowledged addresses belong to no port");

    let port = ports.first().map(|port| port.id.clone()).context("there is no port")?;
    server.delete_port(DeletePortRequest { port, ..DeletePortRequest::default() }).await?;
    create(&mut server).await.context("cannot reuse a released address")?;
    let status = create(&mut server).await.err().context("the full subnet accepted another port")?;
    ensure!(is_full(&status), "a full subnet refuses a port with {status}");
    print_note(&format!(
        "{CLIENTS} clients received {} of {ADDRESSES} addresses, each one once",
        unique_allocations.len()
    ));
    Ok(())
}

async fn create(server: &mut Ports) -> Result<Port, Status> {
    let network = NETWORK.to_owned();
    let spec = Some(PortSpec::default());
    let request = CreatePortRequest { network, spec, ..CreatePortRequest::default() };
    Ok(server.create_port(request).await?.into_inner())
}

fn is_full(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted && status.message().contains("no address left")
}

/// Creates ports until the subnet is full, and returns their addresses. Moves to the next server after any
/// other error.
async fn allocate_until_full(
    servers: &[Ports],
    client: usize,
    allocation_count: &AtomicUsize,
) -> Result<Vec<String>> {
    let mut allocations = Vec::new();
    let mut server = client;
    let timeout = Timeout::new("the subnet to be full", ALLOCATION_TIMEOUT);
    loop {
        match create(&mut servers[server % SERVERS].clone()).await {
            Ok(port) => {
                allocations.extend(addresses(&port));
                allocation_count.fetch_add(1, Relaxed);
            }
            Err(status) if is_full(&status) => return Ok(allocations),
            Err(status) => {
                server += 1;
                timeout.tick().await.with_context(|| format!("last error: {status}"))?;
            }
        }
    }
}

fn addresses(port: &Port) -> Vec<String> {
    port.fixed_ips.iter().map(|fixed_ip| fixed_ip.address.clone()).collect()
}
