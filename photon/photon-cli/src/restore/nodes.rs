//! Takes the lost voters out of the records of a recovered cloud. Workers stay.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::Result;
use photon_join::CredentialStore;
use photon_projects::{Editor, Machine, NAMESPACE, Newcomer, Ticket};
use photon_runtime::output::remark;
use uuid::Uuid;

use super::{
    SOLE_NODE,
    records::{edit, name_of},
};
use crate::backup::stores::Stores;

/// What nodes report of themselves, each under its name.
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

/// Leaves this node as the only voter. One that was rebuilt from a backup of the node at `origin` has new keys, and the disks of the node
/// whose name it has taken, or else of that one.
pub(super) async fn replace_voters(stores: &Stores<'_>, origin: Option<IpAddr>) -> Result<()> {
    let layout = &stores.admin.layout;
    let editor = Editor::new(stores.open(NAMESPACE.prefix).await?);
    let (name, nodes) = (layout.machine.as_deref().unwrap_or(SOLE_NODE), editor.machines().await?);
    let is_worker = |node: &&Machine| !node.voter && node.name != name && node.address != layout.address;
    let (workers, others): (Vec<_>, Vec<_>) = nodes.iter().partition(is_worker);
    let predecessor = nodes.iter().find(|node| node.name == name).map(|node| node.address).or(origin);
    // A disk without a record is not touched. If it turns up, it joins with all its data.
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
    let stays = |node: &str| node == name || workers.iter().any(|worker| worker.name == node);
    for prefix in REPORTS {
        edit(stores, prefix, |reports| reports.retain(|key, _| stays(name_of(key)))).await?;
    }
    edit(stores, "/photon/join-tokens/", super::records::Records::clear).await?;
    for node in others.into_iter().filter(|node| origin.is_some() || node.name != name) {
        editor.remove_machine(&node.name, None).await?;
        if node.name != name {
            remark(&format!("removed node {}; never start it with its old databases", node.name));
        }
    }
    if origin.is_some() && !nodes.is_empty() {
        let (secret, keys) =
            (Uuid::new_v4().simple().to_string(), CredentialStore::new(layout.pki()).keys()?);
        editor
            .create_join_token(&secret, Ticket { uses: 1, lifetime: Duration::from_secs(600), voter: true })
            .await?;
        editor.join(&secret, &Newcomer { name: name.to_owned(), address: layout.address, keys }).await?;
    }
    Ok(())
}
