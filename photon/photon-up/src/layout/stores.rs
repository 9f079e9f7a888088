//! Ports and configuration of the two replicated stores, ChainFire and FlareDB.

use std::{
    fs::{self, DirBuilder, File},
    io, iter,
    net::SocketAddr,
    os::unix::fs::DirBuilderExt as _,
};

use super::{CLUSTER, Layout, Process, toml_array, toml_path};

/// ChainFire's etcd client port on every voter of a multi-node cloud.
pub(super) const CLIENT_PORT: u16 = 2379;
/// FlareDB's port on every voter.
pub(super) const DATABASE_PORT: u16 = 7001;
/// ChainFire's gossip port on every voter.
const GOSSIP_PORT: u16 = 7601;
/// In a store's data directory: its cluster has never run.
const NEW_CLUSTER_FILE: &str = "new-cluster";
/// Placeholder member ID in the name of the agent's gossip key file.
pub(crate) const AGENT_ID: u64 = 0;

/// One ChainFire node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// Member ID, starting at 1.
    pub id: u64,
    /// gRPC port for peers.
    pub port: u16,
    /// Port for `/metrics`, `/livez` and `/readyz`.
    pub admin_port: u16,
    /// etcd API port. Clients need a certificate from the cloud's CA.
    pub client_port: u16,
    /// Gossip port, for UDP and TCP.
    pub gossip_port: u16,
}

/// One FlareDB node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Database {
    /// Node ID, starting at 1.
    pub id: u64,
    /// gRPC port for clients and peers.
    pub port: u16,
    /// Port for `/metrics`, `/livez` and `/readyz`.
    pub admin_port: u16,
}

/// The ChainFire agent, which takes part only in gossip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Agent {
    /// gRPC port.
    pub port: u16,
    /// Port for `/metrics`, `/livez` and `/readyz`.
    pub admin_port: u16,
    /// Gossip port, for UDP and TCP.
    pub gossip_port: u16,
}

impl Member {
    /// Returns the process name, which is also used in its file names.
    pub fn name(&self) -> String {
        format!("chainfire-{}", self.id)
    }
}

impl Database {
    /// Returns the process name, which is also used in its file names.
    pub fn name(&self) -> String {
        format!("flaredb-{}", self.id)
    }
}

impl Layout {
    /// Lets the stores of a new cloud form their clusters without waiting for an existing one. Call this before
    /// the credentials are created: only a cloud without a CA is known to have no other node.
    pub fn mark_new_clusters(&self) -> io::Result<()> {
        if self.ca().exists() || self.has_run() || self.joins || !self.voters.is_empty() {
            return Ok(());
        }
        fs::create_dir_all(&self.folder)?;
        let names = self.members.iter().map(Member::name).chain(self.databases.iter().map(Database::name));
        for name in names {
            let dir = self.folder.join(name);
            DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
            File::create(dir.join(NEW_CLUSTER_FILE))?;
        }
        Ok(())
    }

    pub(super) fn member_config(&self, node: Member) -> String {
        let peers = self.members.iter().map(|member| (member.id, member.port));
        format!(
            "{}\n[client]\nlisten = \"{}\"\n\n[storage]\nauto_compaction_retention = \"1h\"\n\n{}",
            self.node_config("chainfire", node.id, node.port, node.admin_port, peers),
            SocketAddr::new(self.address, node.client_port),
            self.gossip_config(node.id, node.gossip_port),
        )
    }

    /// Returns the IDs of the local processes that need a gossip key file.
    pub(crate) fn gossip_ids(&self) -> impl Iterator<Item = u64> {
        self.members.iter().map(|node| node.id).chain(self.agent.map(|_| AGENT_ID))
    }

    fn gossip_config(&self, node: u64, port: u16) -> String {
        let local_peers = self.members.iter().map(|member| SocketAddr::new(self.address, member.gossip_port));
        let remote_peers = self.voters.iter().map(|voter| SocketAddr::new(*voter, GOSSIP_PORT));
        format!(
            "[gossip]\nlisten = \"{}\"\nname = \"{}\"\nkey_file = {}\njoin = {}\n",
            SocketAddr::new(self.address, port),
            self.node_name(node),
            toml_path(&self.gossip_keys(node)),
            toml_array(local_peers.chain(remote_peers).map(|address| address.to_string())),
        )
    }

    pub(super) fn agent_config(&self, agent: Agent) -> String {
        let common = self.common_sections("chainfire-agent", "1", agent.port, agent.admin_port);
        format!("{common}\n{}", self.gossip_config(AGENT_ID, agent.gossip_port))
    }

    pub(super) fn agent_process(&self, agent: Agent) -> Process {
        let name = "chainfire-agent".to_owned();
        let server = self.process(name, "chainfire", agent.admin_port, agent.port);
        let arguments = server.arguments.iter().skip(1).cloned();
        Process { arguments: iter::once("agent".to_owned()).chain(arguments).collect(), ..server }
    }

    pub(super) fn database_config(&self, node: Database) -> String {
        let peers = self.databases.iter().map(|member| (member.id, member.port));
        let base = self.node_config("flaredb", node.id, node.port, node.admin_port, peers);
        format!("{base}{}", self.registry_section(node.id))
    }

    /// Returns the configuration sections common to ChainFire and FlareDB nodes.
    fn node_config(
        &self,
        service: &str,
        id: u64,
        port: u16,
        admin_port: u16,
        peers: impl Iterator<Item = (u64, u16)>,
    ) -> String {
        // A joining node has no initial members. It learns the membership from the cluster. So does the first
        // voter once it has peers, or it could form a second cluster after losing its directory.
        let members: String = peers
            .filter(|_| !self.joins && self.voters.is_empty())
            .map(|(id, port)| format!("    {{ id = {id}, endpoint = \"{}\" }},\n", self.endpoint(port)))
            .collect();
        format!(
            "{}\n[node]\nid = {id}\nendpoint = \"{}\"\ndata_dir = {}\n\n\
             [cluster]\nid = \"{CLUSTER}\"\ninitial_members = [\n{members}]\n",
            self.common_sections(service, &id.to_string(), port, admin_port),
            self.endpoint(port),
            toml_path(&self.folder.join(format!("{service}-{id}"))),
        )
    }
}
