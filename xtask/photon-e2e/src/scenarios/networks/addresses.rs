//! 64 clients of three servers want all addresses of a subnet, and one of the servers is killed meanwhile.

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

use super::{Run, say};
use crate::{
    cloud::{Cloud, Layout},
    wait::{Timeout, wait_for},
};

const NETWORK: &str = "office";
const SERVERS: usize = 3;
/// In the cloud's order, in which the database comes first.
const VICTIM: usize = 2;
const CLIENTS: usize = 64;
/// A /26 has 64, but the first one, the last one and the gateway's are for nobody.
const ADDRESSES: usize = 61;
/// So many are given out when the server is killed.
const KILLED_AT: usize = 20;
const GIVEN_OUT_AT_MOST: Duration = Duration::from_secs(30);

type Ports = PortsClient<InterceptedService<Channel, BearerToken>>;

pub(in crate::scenarios) async fn addresses_are_given_out_once(run: Run) -> Result<()> {
    let mut cloud =
        Cloud::start(&run.folder, Layout { dns: false, nets: SERVERS, ..Layout::default() }).await?;
    cloud.photon(&["net", "create", NETWORK, "--subnet", "10.0.0.0/26"])?;
    let mut servers = Vec::new();
    for server in 0..SERVERS {
        let (channel, token) = cloud.net_api(server)?;
        servers.push(PortsClient::with_interceptor(channel, token));
    }

    let given_out = AtomicUsize::new(0);
    let clients = try_join_all((0..CLIENTS).map(|client| take_all(&servers, client, &given_out)));
    let kill = async {
        let enough = async || (given_out.load(Relaxed) >= KILLED_AT).then_some(());
        wait_for("addresses to be given out", GIVEN_OUT_AT_MOST, enough).await?;
        cloud.kill_9(VICTIM)
    };
    let (taken, ()) = tokio::try_join!(clients, kill)?;

    let mut server = servers[0].clone();
    let request = ListPortsRequest { network: NETWORK.to_owned(), ..ListPortsRequest::default() };
    let ports = server.list_ports(request).await?.into_inner().ports;
    let known: BTreeSet<String> = ports.iter().flat_map(addresses).collect();
    ensure!(
        (ports.len(), known.len()) == (ADDRESSES, ADDRESSES),
        "{} ports have {} addresses, of {ADDRESSES}",
        ports.len(),
        known.len()
    );
    let taken: Vec<String> = taken.concat();
    let told: BTreeSet<String> = taken.iter().cloned().collect();
    ensure!(told.len() == taken.len(), "somebody was told the address of another port");
    ensure!(told.is_subset(&known), "of the addresses that clients were told, some are not there");

    let port = ports.first().map(|port| port.id.clone()).context("there is no port")?;
    server.delete_port(DeletePortRequest { port, ..DeletePortRequest::default() }).await?;
    create(&mut server).await.context("an address was given back")?;
    let refused = create(&mut server).await.err().context("there is a port too many")?;
    ensure!(is_full(&refused), "a full subnet refuses a port with {refused}");
    say(&format!("{CLIENTS} clients were told {} of {ADDRESSES} addresses, each one once", told.len()));
    Ok(())
}

async fn create(server: &mut Ports) -> Result<Port, Status> {
    let (network, spec) = (NETWORK.to_owned(), Some(PortSpec::default()));
    let request = CreatePortRequest { network, spec, ..CreatePortRequest::default() };
    Ok(server.create_port(request).await?.into_inner())
}

fn is_full(refused: &Status) -> bool {
    refused.code() == Code::ResourceExhausted && refused.message().contains("no address left")
}

/// Creates ports until the subnet is full; returns their addresses. Whoever gets no answer asks the next server.
async fn take_all(servers: &[Ports], client: usize, given_out: &AtomicUsize) -> Result<Vec<String>> {
    let (mut taken, mut server) = (Vec::new(), client);
    let patience = Timeout::new("the subnet to be full", GIVEN_OUT_AT_MOST);
    loop {
        match create(&mut servers[server % SERVERS].clone()).await {
            Ok(port) => {
                taken.extend(addresses(&port));
                given_out.fetch_add(1, Relaxed);
            }
            Err(refused) if is_full(&refused) => return Ok(taken),
            Err(refused) => {
                server += 1;
                patience.look_again().await.with_context(|| format!("a client was told {refused}"))?;
            }
        }
    }
}

fn addresses(port: &Port) -> Vec<String> {
    port.fixed_ips.iter().map(|fixed_ip| fixed_ip.address.clone()).collect()
}
