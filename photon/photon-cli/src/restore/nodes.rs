//! Removes the lost voters from the records of a recovered cloud. Workers are kept.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::Result;
use photon_join::CredentialStore;
use photon_projects::{Editor, JoinTokenSpec, JoiningNode, Machine, NAMESPACE};
use photon_runtime::output::remark;
use uuid::Uuid;

use super::{
    SINGLE_NODE_NAME,
    records::{edit, last_segment},
};
use crate::backup::stores::Stores;

/// Prefixes of the per-node status records, which are keyed by node name.
pub(super) const REPORTS: [&str; 8] = [
    "/fiberlb/machines/",
    "/prismnet/machines/",
    "/prismnet/hosts/",
    "/prismnet/balancers/",
    "/prismnet/encryption/nodes/",
    "/plasmavmc/machines/",
    "/plasmavmc/hosts/",
    "/plasmavmc/cordons/",
];

/// Leaves this node as the only voter.
///
/// After a rebuild, `origin` is the address of the node that took the backup. A rebuilt node registers new
/// keys and inherits the disks of the node with the same name or, failing that, of the node at `origin`.
pub(super) async fn replace_voters(stores: &Stores<'_>, origin: Option<IpAddr>) -> Result<()> {
    let layout = &stores.admin.layout;
    let editor = Editor::new(stores.open(NAMESPACE.prefix).await?);
    let name = layout.machine.as_deref().unwrap_or(SINGLE_NODE_NAME);
    let nodes = editor.machines().await?;
    let is_worker = |node: &&Machine| !node.voter && node.name != name && node.address != layout.address;
    let (workers, others): (Vec<_>, Vec<_>) = nodes.iter().partition(is_worker);
    let predecessor = nodes.iter().find(|node| node.name == name).map(|node| node.address).or(origin);
    // Deleting a disk's record does not touch its data. If the disk reappears, it rejoins with all its data.
    let keep_disk = |disk: &mut serde_json::Value| {
        let url = &mut disk["record"]["address"];
        let Some(address) =
            url.as_str().and_then(|url| url.strip_prefix("https://")?.parse::<SocketAddr>().ok())
        else {
            return true;
        };
        if Some(address.ip()) == predecessor {
            *url = format!("https://{}", SocketAddr::new(layout.address, address.port())).into();
            return true;
        }
        workers.iter().any(|worker| worker.address == address.ip())
    };
    edit(stores, "/lightningstor/cluster/disks/", |disks| disks.retain(|_, disk| keep_disk(disk))).await?;
    let is_retained = |node: &str| node == name || workers.iter().any(|worker| worker.name == node);
    for prefix in REPORTS {
        edit(stores, prefix, |reports| reports.retain(|key, _| is_retained(last_segment(key)))).await?;
    }
    edit(stores, "/photon/join-tokens/", super::records::Records::clear).await?;
    for node in others.into_iter().filter(|node| origin.is_some() || node.name != name) {
        editor.remove_machine(&node.name, None).await?;
        if node.name != name {
            remark(&format!("removed node {}; never start it with its old databases", node.name));
        }
    }
    if origin.is_some() && !nodes.is_empty() {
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
