//! `photon vm orphan`: volumes whose files lie on a node where no record expects them.

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use photon_runtime::{
    operator::{Alone, confirm},
    output::Row,
};
use plasmavmc_proto::v1::{AdoptVolumeRequest, DiscardVolumeRequest, ListOrphanVolumesRequest, OrphanVolume};
use serde::Serialize;
use tonic::Status;
use uuid::Uuid;

use super::{Session, answer};
use crate::{backup::shown_time, failure::Misuse, outcome::report};

/// Subcommands for orphans.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// List the orphans of all nodes.
    List,
    /// Adopt an orphan as a volume on its current node. If it has a record, its instance moves there; otherwise it goes to --project.
    Adopt {
        #[command(flatten)]
        which: Which,
        /// A name for a volume without a record.
        #[arg(long)]
        name: Option<String>,
    },
    /// Delete an orphan.
    Discard {
        #[command(flatten)]
        which: Which,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Which {
    /// Orphan ID, as shown by `photon vm orphan list`.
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
    /// What its record says, if it has one.
    expected_node: String,
    instance_id: String,
}

impl Row for OrphanRow {
    const COLUMNS: &'static [&'static str] = &["ID", "NODE", "SIZE", "CREATED", "EXPECTED ON", "INSTANCE"];

    fn cells(&self) -> Vec<String> {
        let created = self
            .id
            .parse::<Uuid>()
            .ok()
            .and_then(|id| id.get_timestamp())
            .map(|time| shown_time(time.to_unix().0 * 1_000));
        let size = HumanBytes(self.size_bytes).to_string();
        vec![
            self.id.clone(),
            self.node.clone(),
            size,
            created.unwrap_or_default(),
            self.expected_node.clone(),
            self.instance_id.clone(),
        ]
    }
}

pub(super) async fn run(verb: Verb, session: &Session) -> Result<()> {
    let mut machines = session.client.machines();
    match verb {
        Verb::List => Ok(session.output.rows(&list(session).await?)?),
        Verb::Adopt { which, name } => {
            let (id, machine) = which.find(session).await?;
            let request = AdoptVolumeRequest {
                id: id.clone(),
                machine,
                project: session.project(),
                name: name.unwrap_or_default(),
            };
            let volume = answer(machines.adopt_volume(session.request(request)).await, || {
                format!("volume {id} was not adopted")
            })?;
            Ok(report(&format!("volume {id} is on {}", volume.machine))?)
        }
        Verb::Discard { which, yes } => {
            let (id, machine) = which.find(session).await?;
            confirm(
                &format!("This deletes volume {id} on {machine}, which may be its only copy."),
                yes,
                Alone::Refused,
            )?;
            let request = session.request(DiscardVolumeRequest { id: id.clone(), machine });
            answer(machines.discard_volume(request).await, || format!("volume {id} was not discarded"))?;
            Ok(report(&format!("discarded {id}"))?)
        }
    }
}

impl Which {
    /// The id, and the node.
    async fn find(self, session: &Session) -> Result<(String, String)> {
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
            _ => bail!(Misuse(format!("{} have it; choose one with --node", nodes.join(" and ")))),
        }
    }
}

async fn list(session: &Session) -> Result<Vec<OrphanRow>> {
    let listed =
        session.client.machines().list_orphan_volumes(session.request(ListOrphanVolumesRequest {})).await;
    let row = |OrphanVolume { id, machine, size_bytes, record }| {
        let record = record.unwrap_or_default();
        OrphanRow {
            id,
            node: machine,
            size_bytes,
            expected_node: record.machine,
            instance_id: record.instance_id,
        }
    };
    Ok(answer(listed, || "the orphans cannot be listed".to_owned())?.orphans.into_iter().map(row).collect())
}
