//! Runs three ChainFire servers and two agents with one registered service instance each, and reads the
//! registry's verdicts.

use std::{
    collections::BTreeSet,
    fs,
    net::IpAddr,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use chainfire_client::{Client, ClientConfig, Registry, registry::Instance};
use chainfire_proto::etcdserverpb::PutRequest;
use photon_runtime::{
    Identity,
    pki::{self, Issued, Leaf, Validity},
};

use super::{
    NODES,
    swarm::{LogPatterns, Node, Swarm},
};
use crate::{
    cloud::binary,
    faults::network::{End, Network, address},
};

/// The first three nodes are servers.
const SERVERS: usize = 3;
const CLUSTER: &str = "photon";
const GOSSIP_PORT: u16 = 7946;
const PEER_PORT: u16 = 2380;
const CLIENT_PORT: u16 = 2379;
/// A 32-byte gossip key in Base64.
const KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=\n";
const TIMEOUT: Duration = Duration::from_secs(120);

const LOG_PATTERNS: LogPatterns = LogPatterns {
    joined: |line, node| {
        let joined = line.contains("a node joined") && line.contains(&format!("\"{}\"", node.address));
        joined || (line.contains("a node returned") && mentions(line, node))
    },
    failed: |line, node| line.contains(FAILED) && mentions(line, node),
    any_failed: FAILED,
};
const FAILED: &str = "gossip reports that a node failed";

fn mentions(line: &str, node: &Node) -> bool {
    line.contains(&format!("\"name\":\"{}\"", node.name))
}

/// The ChainFire nodes and a registry client.
#[derive(Debug)]
pub(super) struct ChainfireCluster {
    pub(super) swarm: Swarm,
    client: Client,
    registry: Registry,
}

impl ChainfireCluster {
    /// Starts the nodes in the first slots and waits until they have discovered each other.
    pub(super) async fn start(network: &Network, dir: &Path) -> Result<Self> {
        let ca = pki::create_ca(CLUSTER, Validity::days(1)?)?;
        fs::write(dir.join("ca.crt"), &ca.cert_pem)?;
        let nodes = (0..NODES).map(|number| node(network, dir, &ca, number)).collect::<Result<_>>()?;
        let swarm = Swarm::start(nodes, LOG_PATTERNS).await?;
        let endpoints = (0..SERVERS).map(|slot| format!("http://{}:{CLIENT_PORT}", address(End::Node(slot))));
        let config = ClientConfig { endpoints: endpoints.collect(), ..ClientConfig::default() };
        let client = Client::new(config)?;
        let cluster = Self { swarm, registry: Registry::new(client.clone()), client };
        for number in 0..NODES {
            cluster.register(number).await?;
        }
        Ok(cluster)
    }

    async fn register(&self, number: usize) -> Result<()> {
        let name = name(number);
        let address = address(End::Node(number)).to_string();
        let record = serde_json::to_vec(&Instance::new("demo", name.clone(), name.clone(), address))?;
        let key = format!("/registry/demo/{name}");
        let started = Instant::now();
        loop {
            // No lease, so that the registration survives any node's failure.
            let put =
                PutRequest { key: key.clone().into(), value: record.clone().into(), ..PutRequest::default() };
            match self.client.put(put).await {
                Ok(_) => return Ok(()),
                Err(error) if started.elapsed() > TIMEOUT => return Err(error.into()),
                Err(error) => tracing::debug!("{name} is not registered yet: {error}"),
            }
        }
    }

    /// Waits until exactly the `expected` nodes have verdicts.
    pub(super) async fn wait_for_verdicts(&self, expected: &[usize]) -> Result<()> {
        let expected: BTreeSet<String> = expected.iter().map(|number| name(*number)).collect();
        let started = Instant::now();
        loop {
            let failed_nodes = self.nodes_with_verdicts().await;
            if failed_nodes.as_ref().is_ok_and(|failed_nodes| *failed_nodes == expected) {
                return Ok(());
            }
            if started.elapsed() > TIMEOUT {
                bail!("timed out waiting for verdicts on {expected:?}; there are {failed_nodes:?}");
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Checks that no verdict appears during `duration`.
    pub(super) async fn ensure_no_verdicts(&self, duration: Duration) -> Result<()> {
        let started = Instant::now();
        while started.elapsed() < duration {
            let failed_nodes = self.nodes_with_verdicts().await.context("the registry cannot be read")?;
            ensure!(failed_nodes.is_empty(), "there are verdicts on live nodes: {failed_nodes:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    pub(super) fn committed_verdict_count(&self) -> Result<usize> {
        self.swarm.lines_with("a verdict was committed")
    }

    async fn nodes_with_verdicts(&self) -> Result<BTreeSet<String>> {
        let catalog = self.registry.everything().await?;
        ensure!(catalog.instances().count() == NODES, "an instance is missing");
        let failed_nodes = catalog.verdicts().map(|verdict| verdict.node.clone()).collect::<BTreeSet<_>>();
        let hidden = catalog.instances().filter(|instance| !catalog.is_available(instance)).count();
        ensure!(
            hidden == failed_nodes.len(),
            "{hidden} instances are hidden by {} verdicts",
            failed_nodes.len()
        );
        Ok(failed_nodes)
    }
}

fn name(number: usize) -> String {
    format!("n{}", number + 1)
}

fn node(network: &Network, dir: &Path, ca: &Issued, number: usize) -> Result<Node> {
    let host = address(End::Node(number));
    let name = name(number);
    let (subcommand, service) =
        if number < SERVERS { ("serve", "chainfire") } else { ("agent", "chainfire-agent") };
    let leaf = Leaf {
        identity: Identity::new(CLUSTER, service, &name)?,
        dns_names: Vec::new(),
        addresses: vec![IpAddr::V4(host)],
        validity: Validity::days(1)?,
    };
    let certificate = pki::issue(ca, &leaf)?;
    let file = |extension: &str| dir.join(format!("{name}.{extension}"));
    fs::write(file("crt"), &certificate.cert_pem)?;
    fs::write(file("key"), &certificate.key_pem)?;
    fs::write(file("keys"), KEY)?;
    fs::write(file("toml"), configuration(dir, number))?;
    let mut command = network.wrapper(number)?.to_vec();
    let binary = binary("chainfire")?.display().to_string();
    command.extend([
        binary,
        subcommand.to_owned(),
        "--config".to_owned(),
        file("toml").display().to_string(),
    ]);
    Ok(Node::new(name.clone(), format!("{host}:{GOSSIP_PORT}"), command, file("log")))
}

fn configuration(dir: &Path, number: usize) -> String {
    let endpoint = |number: usize, port: u16| format!("{}:{port}", address(End::Node(number)));
    let name = name(number);
    let dir = dir.display();
    let join = (0..SERVERS)
        .map(|server| format!("\"{}\"", endpoint(server, GOSSIP_PORT)))
        .collect::<Vec<_>>()
        .join(", ");
    let common = format!(
        "[server]\nlisten = \"{}\"\n\n[auth]\ncluster = \"{CLUSTER}\"\n\n[log]\nformat = \"json\"\n\n\
         [tls]\ncert = \"{dir}/{name}.crt\"\nkey = \"{dir}/{name}.key\"\nca = \"{dir}/ca.crt\"\n\n\
         [gossip]\nlisten = \"{}\"\nname = \"{name}\"\nkey_file = \"{dir}/{name}.keys\"\njoin = [{join}]\n\n",
        endpoint(number, PEER_PORT),
        endpoint(number, GOSSIP_PORT)
    );
    if number >= SERVERS {
        return common;
    }
    let member =
        |id: usize| format!("{{ id = {}, endpoint = \"https://{}\" }}", id + 1, endpoint(id, PEER_PORT));
    let members = (0..SERVERS).map(member).collect::<Vec<_>>().join(", ");
    format!(
        "{common}[node]\nid = {}\nendpoint = \"https://{}\"\ndata_dir = \"{dir}/{name}\"\n\n\
         [client]\nlisten = \"{}\"\ntls = \"off\"\n\n[cluster]\ninitial_members = [{members}]\n\n\
         [storage]\nmemory_bytes = 67108864\nspace_low_bytes = 0\n",
        number + 1,
        endpoint(number, PEER_PORT),
        endpoint(number, CLIENT_PORT)
    )
}
