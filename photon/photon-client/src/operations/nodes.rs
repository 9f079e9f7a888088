//! Drains, promotes and removes nodes, and puts them into maintenance.

mod absences;
mod drain;
mod impacts;
mod maintenance;
mod names;
mod remove;
mod storage;
mod voters;

use std::{net::IpAddr, time::Duration};

use anyhow::Result;
use photon_cluster::{Absences, cloud::Node, credentials::NODE_KEY};
use photon_projects::{EditError, Editor, Machine};
use tokio::{net::TcpStream, time::timeout};

pub use self::absences::read as read_absences;
use self::storage::NodeStorage;
use super::Access;
use crate::connect::LightningStor;

/// A node that does not accept a connection within this time counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A change to one node. Each can be repeated after an interruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Moves all instances and stored objects away.
    Drain {
        /// Return the node to service instead.
        cancel: bool,
    },
    /// Prepares for a temporary shutdown.
    Maintenance {
        /// Return the node to service instead.
        cancel: bool,
    },
    /// Makes a standby node a voter.
    Promote,
    /// Removes the node from the cloud.
    Remove,
}

/// The node that an operation acts on, with the other nodes and access to the cloud.
struct TargetNode<'a> {
    node: Machine,
    others: Vec<Machine>,
    editor: Editor,
    access: &'a Access,
}

impl TargetNode<'_> {
    fn has_storage(&self) -> bool {
        self.access.context.lightningstor_endpoint.is_some()
    }

    async fn storage(&self) -> Result<NodeStorage> {
        let client = LightningStor::from_context(&self.access.context, self.access.timeout_s)?;
        NodeStorage::load(client, self.node.address, self.access.reporter.clone()).await
    }
}

/// Runs an operation on the node with this name or number.
pub async fn run(access: &Access, name: &str, operation: Operation) -> Result<()> {
    let editor = access.open().await?.ok_or_else(|| not_found(name))?;
    let mut others = editor.machines().await?;
    let index = others.iter().position(|node| node.is_called(name)).ok_or_else(|| not_found(name))?;
    let target = TargetNode { node: others.remove(index), others, editor, access };
    match operation {
        Operation::Drain { cancel } => Box::pin(drain::run(&target, cancel)).await,
        Operation::Maintenance { cancel } => Box::pin(maintenance::run(&target, cancel)).await,
        Operation::Promote => Box::pin(voters::promote(&target)).await,
        Operation::Remove => Box::pin(remove::run(&target)).await,
    }
}

/// Returns the error for an unknown name or number.
pub fn not_found(node: &str) -> EditError {
    EditError::Missing { what: "node", name: node.to_owned() }
}

/// Converts a node's record for the API.
pub fn to_proto(node: &Machine) -> Node {
    Node {
        number: node.number,
        name: node.name.clone(),
        address: node.address.to_string(),
        voter: node.voter,
        may_vote: node.may_vote,
        joined_unix_ms: node.joined_unix_ms,
        key_sha256: node.keys.get(NODE_KEY).cloned().unwrap_or_default(),
    }
}

/// Returns the numbers of the nodes that are in maintenance or being removed.
pub fn absent_numbers(nodes: &[Machine], absences: &Absences) -> Vec<u64> {
    nodes.iter().filter(|node| absences.of(node).is_some()).map(|node| node.number).collect()
}

/// Whether a node accepts connections on a port.
pub async fn is_listening(address: IpAddr, port: u16) -> bool {
    matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))).await, Ok(Ok(_)))
}
