//! Removes the lost nodes from the records of a recovered cloud.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::Result;
use clap::ValueEnum;
use futures::future::join_all;
use lightningstor_records::{layout::DISKS, records::DiskRecord};
use photon_cluster::CredentialStore;
use photon_projects::{Editor, JoinTokenSpec, JoiningNode, Machine, NAMESPACE, layout::JOIN_TOKENS};
use photon_runtime::output::remark;
use photon_up::layout::JoinService;
use tokio::{net::TcpStream, time::timeout};
use uuid::Uuid;

use super::{SINGLE_NODE_NAME, Source, policies, records};
use crate::backup::stores::Stores;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The choice of workers that stay in a rebuilt cloud.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Workers {
    /// Remove workers that do not answer, unless the backup has only metadata.
    Auto,
    /// Keep all workers, with their disks and instances.
    Keep,
    /// Remove all workers.
    Remove,
}

/// Returns the nodes that a rebuild as `name` will remove, and deletes their reports from the scratch records.
pub(super) async fn plan(
    source: &Source<'_>,
    name: &str,
    address: Option<IpAddr>,
    workers: Workers,
) -> Result<Vec<String>> {
    let mut nodes = Editor::new(source.records.open(NAMESPACE.prefix).await?).machines().await?;
    nodes.retain(|node| node.name != name);
    let has_data = source.has_dir("objects").await? || source.has_dir("instances").await?;
    let stays = async |node: &Machine| match workers {
        _ if node.voter || Some(node.address) == address => false,
        Workers::Auto if has_data => {
            let connect = TcpStream::connect((node.address, JoinService::USUAL.port));
            matches!(timeout(CONNECT_TIMEOUT, connect).await, Ok(Ok(_)))
        }
        _ => workers != Workers::Remove,
    };
    let mut lost = Vec::new();
    for (node, stays) in nodes.iter().zip(join_all(nodes.iter().map(&stays)).await) {
        if stays {
            remark(&format!("worker {} stays in the cloud, with its disks and instances", node.name));
        } else {
            remark(&format!("node {} counts as lost", node.name));
            lost.push(node.name.clone());
        }
    }
    policies::forget_nodes(source.records, |node| lost.iter().any(|lost| lost == node)).await?;
    Ok(lost)
}

/// Leaves this node as the only voter, and also removes the workers in `lost`.
///
/// After a rebuild, `origin` is the address of the node that took the backup. A rebuilt node registers new
/// keys and inherits the disks of the node with the same name or, failing that, of the node at `origin`.
pub(super) async fn replace_voters(
    stores: &Stores<'_>,
    origin: Option<IpAddr>,
    lost: &[String],
) -> Result<()> {
    let layout = &stores.admin.layout;
    let editor = Editor::new(stores.open(NAMESPACE.prefix).await?);
    let name = layout.machine.as_deref().unwrap_or(SINGLE_NODE_NAME);
    let nodes = editor.machines().await?;
    let is_worker = |node: &&Machine| {
        !node.voter && node.name != name && node.address != layout.address && !lost.contains(&node.name)
    };
    let (workers, others): (Vec<_>, Vec<_>) = nodes.iter().partition(is_worker);
    let predecessor = nodes.iter().find(|node| node.name == name).map(|node| node.address).or(origin);
    // Deleting a disk's record does not touch its data. If the disk reappears, it rejoins with all its data.
    let keep_disk = |_: &str, disk: &mut DiskRecord| {
        let Some(address) = disk.socket_address() else { return true };
        if Some(address.ip()) == predecessor {
            disk.set_socket_address(SocketAddr::new(layout.address, address.port()));
            return true;
        }
        workers.iter().any(|worker| worker.address == address.ip())
    };
    records::retain(stores, DISKS, keep_disk).await?;
    let is_retained = |node: &str| node == name || workers.iter().any(|worker| worker.name == node);
    policies::forget_nodes(stores, |node| !is_retained(node)).await?;
    records::delete(stores, JOIN_TOKENS, |_| true).await?;
    for node in others.into_iter().filter(|node| origin.is_some() || node.name != name) {
        if origin.is_none() {
            CredentialStore::new(layout.pki()).record_removal(node)?;
        }
        editor.remove_machine(&node.name, None).await?;
        if node.name != name {
            remark(&format!("removed node {}; never start it with its old databases", node.name));
        }
    }
    if origin.is_some() && !nodes.is_empty() {
        for voter in nodes.iter().filter(|node| node.voter) {
            for name in CredentialStore::new(layout.pki()).inherit_user_keys(voter)? {
                remark(&format!(
                    "Warning: this node has too many certificates; issue {name} again on another voter."
                ));
            }
        }
        let secret = Uuid::new_v4().simple().to_string();
        let keys = CredentialStore::new(layout.pki()).keys()?;
        editor
            .create_join_token(
                &secret,
                JoinTokenSpec { uses: 1, lifetime: Duration::from_secs(600), voter: true },
            )
            .await?;
        editor.join(&secret, &JoiningNode { name: name.to_owned(), address: layout.address, keys }).await?;
    }
    Ok(())
}
