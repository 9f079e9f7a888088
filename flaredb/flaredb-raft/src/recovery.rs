//! Recovery from a lost quorum: the survivor becomes the only voter.
//!
//! An operator requests it by writing this node's endpoint to [`FORCE_FILE`] in the Raft directory of the
//! stopped node. The next start appends a single-node membership to the log, which commits everything that
//! the node has stored. The other members must never be started with their old data again.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
};

use openraft::{
    RaftLogReader as _,
    entry::RaftEntry as _,
    storage::{RaftLogStorage as _, RaftLogStorageExt as _},
};

use crate::{
    config::NodeConfig,
    damage::RaftDir,
    entry::Entry,
    log::{region::RegionLog, store::LogStore},
    types::{CommittedLeaderId, LogId, MemberNode, Membership, Vote},
};

pub(crate) const FORCE_FILE: &str = "force-new-cluster";

/// Makes this node the only voter if [`FORCE_FILE`] exists, and then deletes that file.
pub(crate) async fn force_if_requested(
    config: &NodeConfig,
    log: &mut LogStore,
    region: &RegionLog,
) -> io::Result<()> {
    let file = config.dir.join(FORCE_FILE);
    if !file.exists() {
        return Ok(());
    }
    let local_node = MemberNode::new(fs::read_to_string(&file)?.trim());
    let last = log.get_log_state().await?.last_log_id.filter(|_| !region.is_catching_up());
    let (Some(last), Some(vote)) = (last, log.read_vote().await?) else {
        fs::remove_file(&file)?;
        return Err(io::Error::other("this node never caught up with its cluster; restore a backup instead"));
    };
    let term = vote.leader_id.term.max(last.leader_id.term) + 1;
    let node_id = config.id;
    let membership =
        Membership::new(vec![BTreeSet::from([node_id])], BTreeMap::from([(node_id, local_node)]));
    let id = LogId::new(CommittedLeaderId { term, node_id }, last.index + 1);
    log.save_vote(&Vote::new(term, node_id)).await?;
    let entry = Entry::new_membership(id, membership.map_err(io::Error::other)?);
    log.blocking_append([entry]).await.map_err(io::Error::other)?;
    RaftDir::new(&config.dir).set_has_peers(false)?;
    tracing::warn!(node_id, "this node is now the only member of its cluster");
    fs::remove_file(&file)?;
    fs::File::open(&config.dir)?.sync_all()
}
