//! `flaredb member`: lists and changes the cluster's members.

use std::time::Duration;

use clap::Subcommand;
use flaredb_client::{Cluster, Error};
use flaredb_proto::v1::Member;
use photon_runtime::operator::with_progress;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    Options,
    failure::{Failure, Misuse},
    output::{self, Row},
};

/// Interval between attempts to reach a node that is being added.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Member subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List members.
    List,
    /// Add a running node, wait for it to catch up, and promote it to voter.
    Add {
        /// The new node's `node.id`.
        id: u64,
        /// The new node's `node.endpoint`.
        endpoint: String,
        /// Add it as a non-voting learner.
        #[arg(long)]
        learner: bool,
    },
    /// Promote a learner to voter.
    Promote {
        /// Node ID.
        id: u64,
    },
    /// Change a member's address, before or after the node restarts there.
    Update {
        /// Node ID.
        id: u64,
        /// The node's new `node.endpoint`.
        endpoint: String,
    },
    /// Remove a node, running or not. Never reuse its ID.
    Remove {
        /// Node ID.
        id: u64,
    },
    /// Transfer leadership to another node.
    TransferLeader {
        /// Target node. Default: the most up-to-date voter.
        id: Option<u64>,
    },
}

#[derive(Serialize)]
struct MemberRow {
    id: u64,
    endpoint: String,
    role: &'static str,
    matched_index: Option<u64>,
}

impl From<Member> for MemberRow {
    fn from(member: Member) -> Self {
        let role = match (member.leader, member.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        Self { id: member.node_id, endpoint: member.endpoint, role, matched_index: member.matched_index }
    }
}

impl Row for MemberRow {
    const COLUMNS: &'static [&'static str] = &["ID", "ENDPOINT", "ROLE", "MATCHED"];

    fn cells(&self) -> Vec<String> {
        let matched = self.matched_index.map_or_else(|| "-".to_owned(), |index| index.to_string());
        vec![self.id.to_string(), self.endpoint.clone(), self.role.to_owned(), matched]
    }
}

pub(crate) async fn run(command: MemberCommand, options: &Options) -> anyhow::Result<()> {
    let cluster = options.connect.client().await?.cluster();
    let members = match command {
        MemberCommand::List => cluster.members().await?,
        MemberCommand::Add { id, endpoint, learner } => {
            let message = || format!("waiting for node {id} to answer at {endpoint}");
            with_progress(wait_for_node(id, &endpoint, options), message).await?;
            tokio::select! {
                result = cluster.add(id, &endpoint, learner) => result?,
                never = report_progress(id, &cluster) => never,
            }
        }
        MemberCommand::Promote { id } => cluster.promote(id).await?,
        MemberCommand::Update { id, endpoint } => cluster.update(id, &endpoint).await?,
        MemberCommand::Remove { id } => cluster.remove(id).await?,
        MemberCommand::TransferLeader { id } => {
            let leader = cluster.transfer_leader(id.unwrap_or_default()).await?;
            output::remark(&format!("node {leader} leads now"));
            cluster.members().await?
        }
    };
    let rows: Vec<MemberRow> = members.into_iter().map(Into::into).collect();
    Ok(options.output.rows(&rows)?)
}

/// Waits up to the request timeout for a new node to respond. Fails only if the node has the wrong ID or
/// refuses the connection: a node that is unreachable from here may still be reachable by its peers.
async fn wait_for_node(id: u64, endpoint: &str, options: &Options) -> anyhow::Result<()> {
    let deadline = Instant::now() + options.connect.timeout();
    loop {
        let response = match options.connect.client_for(vec![endpoint.to_owned()]).await {
            Ok(client) => client.cluster().status().await.map_err(anyhow::Error::from),
            Err(error) => Err(error),
        };
        let error = match response {
            Ok(status) if status.node_id == id => return Ok(()),
            Ok(status) => {
                let actual_id = status.node_id;
                return Err(
                    Misuse(format!("{endpoint} is node {actual_id}, not {id}; it was not added")).into()
                );
            }
            Err(error) => error,
        };
        // Leave other errors, such as rejected credentials, for the cluster to decide.
        let Some(Error::Unavailable { source }) = error.downcast_ref() else { return Ok(()) };
        if Instant::now() >= deadline {
            if source.message.contains("connection refused") {
                let endpoint = endpoint.to_owned();
                return Err(Failure::NodeUnreachable { id, endpoint, source: error.into() }.into());
            }
            output::remark(&format!("{endpoint} is not reachable from here: {}", source.message));
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Periodically prints a new node's replication progress. Never returns.
async fn report_progress<T>(id: u64, cluster: &Cluster) -> T {
    loop {
        sleep(PROGRESS_INTERVAL).await;
        let members = cluster.members().await.unwrap_or_default();
        let matched_index = |predicate: &dyn Fn(&&Member) -> bool| {
            members.iter().find(predicate).and_then(|member| member.matched_index)
        };
        let replicated = matched_index(&|member| member.node_id == id).unwrap_or_default();
        let leader_index = matched_index(&|member| member.leader);
        let total_suffix = leader_index.map_or_else(String::new, |index| format!(" of {index}"));
        output::remark(&format!("waiting for node {id} to catch up: {replicated}{total_suffix} log entries"));
    }
}
