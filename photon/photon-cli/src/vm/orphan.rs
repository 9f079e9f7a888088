//! `photon vm orphan`: manages volume files found on a node that no volume record points to.

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use photon_runtime::{
    operator::{NonInteractive, with_progress},
    output::Row,
};
use plasmavmc_proto::v1::{
    AdoptSnapshotRequest, AdoptVolumeRequest, DiscardVolumeRequest, ListOrphanVolumesRequest, OrphanVolume,
};
use serde::Serialize;
use tonic::Status;
use uuid::Uuid;

use super::{Session, check_response, name_or_id};
use crate::{failure::Misuse, outcome::report, question::confirm, timestamp::format_time};

/// Subcommands for orphans.
#[derive(Debug, Subcommand)]
pub(crate) enum OrphanCommand {
    /// List the orphans of all nodes.
    List,
    /// Adopt an orphan as a volume on its current node. If it has a record, its instance moves there;
    /// otherwise it goes to --project.
    Adopt {
        #[command(flatten)]
        selector: OrphanSelector,
        /// A name for a volume without a record.
        #[arg(long)]
        name: Option<String>,
        /// Copy this lost snapshot into a new volume of its project instead, and keep the orphan. Name or ID.
        #[arg(long)]
        snapshot: Option<String>,
    },
    /// Delete an orphan.
    Discard {
        #[command(flatten)]
        selector: OrphanSelector,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct OrphanSelector {
    /// Orphan ID, as shown by `photon vm orphan list`. To adopt an outdated replica, its volume's ID.
    id: Uuid,
    /// Node that holds the orphan, if several do.
    #[arg(long)]
    node: Option<String>,
}

#[derive(Debug, Serialize)]
struct OrphanRow {
    id: String,
    node: String,
    size_bytes: u64,
    /// The node named in the volume's record. Empty if the volume has no record.
    expected_node: String,
    instance_id: String,
    /// The snapshots that survive only in this file.
    snapshots: Vec<LostSnapshot>,
}

#[derive(Debug, Serialize)]
struct LostSnapshot {
    id: String,
    name: String,
}

impl Row for OrphanRow {
    const COLUMNS: &'static [&'static str] =
        &["ID", "NODE", "SIZE", "CREATED", "EXPECTED ON", "INSTANCE", "LOST SNAPSHOTS"];

    fn cells(&self) -> Vec<String> {
        let created = self
            .id
            .parse::<Uuid>()
            .ok()
            .and_then(|id| id.get_timestamp())
            .map(|time| format_time(time.to_unix().0 * 1_000));
        let size = HumanBytes(self.size_bytes).to_string();
        let snapshots: Vec<_> =
            self.snapshots.iter().map(|snapshot| name_or_id(&snapshot.name, &snapshot.id)).collect();
        vec![
            self.id.clone(),
            self.node.clone(),
            size,
            created.unwrap_or_default(),
            self.expected_node.clone(),
            self.instance_id.clone(),
            snapshots.join(", "),
        ]
    }
}

pub(super) async fn run(command: OrphanCommand, session: &Session) -> Result<()> {
    let mut client = session.client.nodes();
    match command {
        OrphanCommand::List => Ok(session.output.rows(&list(session).await?)?),
        OrphanCommand::Adopt { selector, name, snapshot: Some(snapshot) } => {
            adopt_snapshot(selector, &snapshot, name.unwrap_or_default(), session).await
        }
        OrphanCommand::Adopt { selector, name, snapshot: None } => {
            let (id, node) = selector.resolve(session).await?;
            let request = AdoptVolumeRequest {
                id: id.clone(),
                machine: node,
                project: session.project(),
                name: name.unwrap_or_default(),
            };
            let volume = check_response(client.adopt_volume(session.request(request)).await, || {
                format!("volume {id} was not adopted")
            })?;
            Ok(report(&format!("volume {id} is on {}", volume.machine))?)
        }
        OrphanCommand::Discard { selector, yes } => {
            let (id, node) = selector.resolve(session).await?;
            confirm(
                &format!("This deletes volume {id} on {node}, which may be its only copy."),
                yes,
                NonInteractive::Refused,
            )?;
            let request = session.request(DiscardVolumeRequest { id: id.clone(), machine: node });
            check_response(client.discard_volume(request).await, || {
                format!("volume {id} was not discarded")
            })?;
            Ok(report(&format!("discarded {id}"))?)
        }
    }
}

async fn adopt_snapshot(
    selector: OrphanSelector,
    snapshot: &str,
    name: String,
    session: &Session,
) -> Result<()> {
    let (id, node) = selector.resolve(session).await?;
    let orphans = list(session).await?.into_iter().filter(|orphan| orphan.id == id && orphan.node == node);
    let mut lost = orphans.flat_map(|orphan| orphan.snapshots);
    let Some(lost) = lost.find(|lost| lost.id == snapshot || lost.name == snapshot) else {
        bail!(Status::not_found(format!(
            "orphan {id} has no snapshot {snapshot}; see: photon vm orphan list"
        )));
    };
    let request = AdoptSnapshotRequest { id, machine: node, snapshot_id: lost.id, name };
    let mut client = session.client.nodes();
    // The call has no deadline, because it lasts as long as the copy.
    let response = with_progress(client.adopt_snapshot(request), || "copying the snapshot".to_owned()).await;
    let volume = check_response(response, || format!("snapshot {snapshot} was not adopted"))?;
    Ok(report(&format!("volume {} is on {}", volume.id, volume.machine))?)
}

impl OrphanSelector {
    /// Returns the orphan's ID and the node that holds it.
    async fn resolve(self, session: &Session) -> Result<(String, String)> {
        let id = self.id.to_string();
        let nodes: Vec<_> = match self.node {
            Some(node) => vec![node],
            None => list(session)
                .await?
                .into_iter()
                .filter(|orphan| orphan.id == id)
                .map(|orphan| orphan.node)
                .collect(),
        };
        match &nodes[..] {
            [node] => Ok((id, node.clone())),
            [] => bail!(Status::not_found(format!("there is no orphan {id}; see: photon vm orphan list"))),
            _ => {
                bail!(Misuse(format!("the orphan exists on {}; choose one with --node", nodes.join(" and "))))
            }
        }
    }
}

async fn list(session: &Session) -> Result<Vec<OrphanRow>> {
    let response =
        session.client.nodes().list_orphan_volumes(session.request(ListOrphanVolumesRequest {})).await;
    let to_row = |OrphanVolume { id, machine, size_bytes, record, snapshots }| {
        let record = record.unwrap_or_default();
        let instance_id =
            snapshots.first().map_or(record.instance_id, |snapshot| snapshot.instance_id.clone());
        let snapshots =
            snapshots.into_iter().map(|snapshot| LostSnapshot { id: snapshot.id, name: snapshot.name });
        OrphanRow {
            id,
            node: machine,
            size_bytes,
            expected_node: record.machine,
            instance_id,
            snapshots: snapshots.collect(),
        }
    };
    let orphans = check_response(response, || "the orphans cannot be listed".to_owned())?.orphans;
    Ok(orphans.into_iter().map(to_row).collect())
}
