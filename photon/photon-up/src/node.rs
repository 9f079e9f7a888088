//! A node's membership in a multi-node cloud.

use std::{fs, io, net::IpAddr, path::PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use photon_cluster::CredentialStore;
use photon_runtime::{Identity, machine::host};
use serde::{Deserialize, Serialize};

use crate::{
    files::{PUBLIC_MODE, write},
    layout::{Agent, CLUSTER, Layout},
    paths::Paths,
};

/// This node's identity and role, stored in `machine.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LocalNode {
    pub(crate) name: String,
    /// The address advertised to other nodes.
    pub(crate) address: IpAddr,
    /// Unique node number, starting at 1.
    pub(crate) number: u64,
    pub(crate) part: NodeRole,
    /// True if S3 and the other compatibility APIs are served at `address`. False for nodes set up by the
    /// second release.
    #[serde(default)]
    pub(crate) is_public: bool,
    /// Addresses of the other voters, from the roster.
    #[serde(skip)]
    pub(crate) voters: Vec<IpAddr>,
}

/// A node's role in the cloud.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum NodeRole {
    /// The voter that bootstrapped the cloud.
    First,
    /// A voter that joined later. It replicates FlareDB and ChainFire.
    Voter {
        /// The ChainFire member ID, once assigned.
        member: Option<u64>,
        /// True once the node has been added to the FlareDB cluster.
        is_added: bool,
    },
    /// A node that runs the services but no databases.
    Worker,
}

impl NodeRole {
    /// A voter that has not been added to either cluster yet.
    pub(crate) const NEW_VOTER: Self = Self::Voter { member: None, is_added: false };
}

impl LocalNode {
    /// Returns the node that bootstraps a cloud.
    pub(crate) fn first(name: String, address: IpAddr) -> Self {
        Self { name, address, number: 1, part: NodeRole::First, is_public: true, voters: Vec::new() }
    }

    /// Reads `machine.json`. Returns `None` in a standalone cloud, which has no such file.
    pub(crate) fn read(paths: &Paths) -> Result<Option<Self>> {
        let file = node_file(paths);
        match fs::read_to_string(&file) {
            Ok(text) => {
                let node = serde_json::from_str::<Self>(&text);
                let node = node.with_context(|| format!("{} is damaged", file.display()))?;
                Ok(Some(node.with_current_membership(&paths.credential_store())?))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("{} cannot be read", file.display())),
        }
    }

    /// Fills in the current voters from the roster, and promotes a worker that has received the CA key.
    fn with_current_membership(self, credential_store: &CredentialStore) -> Result<Self> {
        let voters = credential_store.roster()?.voters().filter(|voter| *voter != self.address).collect();
        let is_promoted = self.part == NodeRole::Worker && credential_store.authority_key().exists();
        Ok(Self { voters, part: if is_promoted { NodeRole::NEW_VOTER } else { self.part }, ..self })
    }

    /// Writes `machine.json` atomically.
    pub(crate) fn write(&self, paths: &Paths) -> Result<()> {
        let file = node_file(paths);
        fs::create_dir_all(&paths.data).with_context(|| {
            format!("{} cannot be created; choose another directory with --data", paths.data.display())
        })?;
        write(&file, &serde_json::to_string_pretty(self)?, PUBLIC_MODE)
    }

    /// Adapts a standalone layout to this node's address and role.
    pub(crate) fn layout(&self, standalone: Layout) -> Layout {
        let address = self.address;
        let name = Some(self.name.clone());
        let voters = self.voters.clone();
        let mut layout =
            Layout { address, machine: name, voters, joins: self.part != NodeRole::First, ..standalone };
        match self.part {
            NodeRole::First => {}
            NodeRole::Voter { member, .. } => {
                layout.databases.iter_mut().for_each(|node| node.id = self.number);
                layout.members.iter_mut().for_each(|node| node.id = member.unwrap_or_default());
            }
            NodeRole::Worker => {
                layout.databases.clear();
                layout.members.clear();
                layout.agent = Some(Agent { port: 7401, admin_port: 7501, gossip_port: 7601 });
            }
        }
        layout.is_public = self.is_public;
        layout
    }
}

fn node_file(paths: &Paths) -> PathBuf {
    paths.data.join("machine.json")
}

/// Returns true if `photon up` has initialized this data directory. Without `machine.json`, it holds a
/// standalone cloud.
pub(crate) fn is_initialized(paths: &Paths) -> bool {
    paths.data.join("nodes").exists()
}

/// Refuses a voter that a recovery has removed from its cloud.
pub(crate) fn ensure_not_removed(paths: &Paths) -> Result<()> {
    if let Some(message) = paths.credential_store().removal() {
        bail!(message);
    }
    Ok(())
}

/// Rejects an address at which other nodes could not reach this one.
pub(crate) fn validate_address(address: IpAddr) -> Result<IpAddr> {
    ensure!(
        !address.is_loopback() && !address.is_unspecified() && !address.is_multicast(),
        "other nodes do not reach this one at {address}; give its address in their network with --address"
    );
    Ok(address)
}

/// Returns `name`, or the host name by default, after checking that it is a valid node name.
pub(crate) fn resolve_node_name(name: Option<&str>) -> Result<String> {
    let name =
        name.map(str::to_owned).or_else(host).context("this host has no name; give one with --name")?;
    ensure!(
        Identity::new(CLUSTER, "photon", &name).is_ok(),
        "{name:?} cannot be the name of a node: it has up to 63 letters, digits, '.', '_' and '-'; choose one with --name"
    );
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan;

    fn test_paths(dir: &tempfile::TempDir) -> Paths {
        Paths { data: dir.path().join("data"), configs: dir.path().join("data/config") }
    }

    fn test_node(role: NodeRole) -> LocalNode {
        let address = [10, 0, 0, 4].into();
        let voters = vec![[10, 0, 0, 1].into()];
        LocalNode { name: "m4".to_owned(), address, number: 4, part: role, is_public: true, voters }
    }

    fn config(layout: &Layout, process: &str) -> toml::Table {
        let configs = layout.configs();
        let (_, text) = configs.iter().find(|(file, _)| *file == layout.config(process)).unwrap();
        text.parse().unwrap()
    }

    #[test]
    fn voter_layout_joins_clusters_and_serves_join_api() {
        let dir = tempfile::tempdir().unwrap();
        let standalone = plan::layout(&test_paths(&dir), 1, true, true);
        let layout = test_node(NodeRole::Voter { member: Some(77), is_added: false }).layout(standalone);
        let database = config(&layout, "flaredb-4");
        assert_eq!(database["node"]["endpoint"].as_str(), Some("https://10.0.0.4:7001"));
        assert_eq!(database["cluster"]["initial_members"].as_array().map(Vec::len), Some(0));
        let member = config(&layout, "chainfire-77");
        assert_eq!(member["gossip"]["name"].as_str(), Some("m4"));
        assert_eq!(member["gossip"]["join"].as_array().unwrap()[1].as_str(), Some("10.0.0.1:7601"));
        assert_eq!(config(&layout, "photon-join")["join"]["listen"].as_str(), Some("10.0.0.4:7200"));
    }

    #[test]
    fn read_applies_roster_and_detects_promotion() {
        let dir = tempfile::tempdir().unwrap();
        let paths = test_paths(&dir);
        test_node(NodeRole::Worker).write(&paths).unwrap();
        fs::create_dir(paths.pki()).unwrap();
        let roster_entry = |number| {
            format!("[[machine]]\nname = 'm{number}'\naddress = '10.0.0.{number}'\nvoter = true\nkeys = []\n")
        };
        fs::write(paths.pki().join(photon_cluster::ROSTER), [2, 4].map(roster_entry).concat()).unwrap();
        let read = || LocalNode::read(&paths).unwrap().unwrap();
        assert_eq!((read().voters, read().part), (vec![[10, 0, 0, 2].into()], NodeRole::Worker));
        fs::write(paths.credential_store().authority_key(), "").unwrap();
        assert_eq!(read().part, NodeRole::NEW_VOTER);
    }

    #[test]
    fn worker_layout_uses_remote_databases() {
        let dir = tempfile::tempdir().unwrap();
        let layout = test_node(NodeRole::Worker).layout(plan::layout(&test_paths(&dir), 1, true, true));
        let names: Vec<_> = layout.processes().into_iter().map(|process| process.name).collect();
        let services = [
            "chainfire-agent",
            "photon-join",
            "flashdns",
            "lightningstor",
            "fiberlb",
            "prismnet",
            "plasmavmc",
        ];
        assert_eq!(names, services);
        assert_eq!(layout.processes()[0].arguments[0], "agent");
        let dns = config(&layout, "flashdns");
        assert_eq!(dns["metadata"]["registry"][0].as_str(), Some("https://10.0.0.1:2379"));
        assert_eq!(dns["registry"]["node"].as_str(), Some("m4"));
    }
}
