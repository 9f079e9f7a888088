//! Detects that the host on which `photon doctor` runs has lost its node's address.

use std::{io::ErrorKind, net::UdpSocket};

use photon_cluster::{CredentialStore, cloud::Problem, credentials::NODE_KEY, problems::error};

use crate::context::Context;

/// If the node's address is gone, reports that in place of the absent nodes and the quorum. This host cannot
/// judge them, and their fixes would remove nodes that are intact.
pub(super) fn explain(context: &Context, problems: &mut Vec<Problem>) {
    if let Some(problem) = check(context) {
        problems.retain(|problem| !["node", "quorum"].contains(&problem.kind.as_str()));
        problems.insert(0, problem);
    }
}

fn check(context: &Context) -> Option<Problem> {
    let credential_store = CredentialStore::new(context.ca.with_file_name(""));
    let own_key = credential_store.keys().ok()?.remove(NODE_KEY)?;
    let nodes = credential_store.roster().ok()?.machines;
    let node = nodes.into_iter().find(|node| node.keys.contains(&own_key))?;
    let is_gone =
        UdpSocket::bind((node.address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable);
    let message = format!("this host no longer has the node's address {}", node.address);
    let fix = "give the host that address again, or stop the node (`photon down --keep-guests`) and start it with its \
               new one: photon up --address IP";
    is_gone.then(|| error("node", &node.name, message, fix))
}
