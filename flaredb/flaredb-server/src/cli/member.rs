//! `flaredb member`: who belongs to the cluster.

use std::time::Duration;

use clap::Subcommand;
use flaredb_client::{Cluster, Error};
use flaredb_proto::v1::Member;
use photon_runtime::operator::told;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    Options,
    failure::{Failure, Misuse},
    output::{self, Row},
};

/// Between two looks at a node that is being added.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Between two words about how far it is.
const TELL_EVERY: Duration = Duration::from_secs(5);

/// Member subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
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
struct ShownMember {
    id: u64,
    endpoint: String,
    role: &'static str,
    matched_index: Option<u64>,
}

impl From<Member> for ShownMember {
    fn from(member: Member) -> Self {
        let role = match (member.leader, member.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        Self { id: member.node_id, endpoint: member.endpoint, role, matched_index: member.matched_index }
    }
}

impl Row for ShownMember {
    const COLUMNS: &'static [&'static str] = &["ID", "ENDPOINT", "ROLE", "MATCHED"];

    fn cells(&self) -> Vec<String> {
        let matched = self.matched_index.map_or_else(|| "-".to_owned(), |index| index.to_string());
        vec![self.id.to_string(), self.endpoint.clone(), self.role.to_owned(), matched]
    }
}

/// Does it.
pub(crate) async fn run(verb: Verb, options: &Options) -> anyhow::Result<()> {
    let cluster = options.connect.client().await?.cluster();
    let members = match verb {
        Verb::List => cluster.members().await?,
        Verb::Add { id, endpoint, learner } => {
            let words = || format!("waiting for node {id} to answer at {endpoint}");
            told(there(id, &endpoint, options), words).await?;
            tokio::select! {
                added = cluster.add(id, &endpoint, learner) => added?,
                never = tell(id, &cluster) => never,
            }
        }
        Verb::Promote { id } => cluster.promote(id).await?,
        Verb::Remove { id } => cluster.remove(id).await?,
        Verb::TransferLeader { id } => {
            let leader = cluster.transfer_leader(id.unwrap_or_default()).await?;
            output::remark(&format!("node {leader} leads now"));
            cluster.members().await?
        }
    };
    let shown: Vec<ShownMember> = members.into_iter().map(Into::into).collect();
    Ok(options.output.rows(&shown)?)
}

/// Waits until a new node answers, for as long as any request may take. One that cannot be reached from here may be reached by
/// the others all the same; one that refuses the connection does not run.
async fn there(id: u64, endpoint: &str, options: &Options) -> anyhow::Result<()> {
    let until = Instant::now() + options.connect.timeout();
    loop {
        let answer = match options.connect.client_of(vec![endpoint.to_owned()]).await {
            Ok(client) => client.cluster().status().await.map_err(anyhow::Error::from),
            Err(error) => Err(error),
        };
        let error = match answer {
            Ok(status) if status.node_id == id => return Ok(()),
            Ok(status) => {
                let found = status.node_id;
                return Err(Misuse(format!("{endpoint} is node {found}, not {id}; it was not added")).into());
            }
            Err(error) => error,
        };
        // What the node itself says of the caller is for the cluster to decide.
        let Some(Error::Unavailable { source }) = error.downcast_ref() else { return Ok(()) };
        if Instant::now() >= until {
            if source.message.contains("connection refused") {
                let endpoint = endpoint.to_owned();
                return Err(Failure::Silent { id, endpoint, source: error.into() }.into());
            }
            output::remark(&format!("{endpoint} cannot be asked from here: {}", source.message));
            return Ok(());
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Says every few seconds how far a new node is.
async fn tell<T>(id: u64, cluster: &Cluster) -> T {
    loop {
        sleep(TELL_EVERY).await;
        let members = cluster.members().await.unwrap_or_default();
        let of =
            |wanted: &dyn Fn(&&Member) -> bool| members.iter().find(wanted).and_then(|it| it.matched_index);
        let has = of(&|member| member.node_id == id).unwrap_or_default();
        let all = of(&|member| member.leader).map_or_else(String::new, |all| format!(" of {all}"));
        output::remark(&format!("waiting for node {id} to have the data: {has}{all} log entries"));
    }
}
