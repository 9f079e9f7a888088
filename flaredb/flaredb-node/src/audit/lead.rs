//! The leader's side of the audits: proposes them, collects the replicas' hashes and proposes the verdict.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use flaredb_proto::v1::{
    AuditState, AuditVerdict, FlareRequest, FlareResponse, flare_request::Command, flare_response::Outcome,
};
use flaredb_raft::MemberStatus;
use futures::future::join_all;
use photon_runtime::client::Endpoint;
use prost::Message as _;
use tokio::time::{MissedTickBehavior, interval};

use super::peers;
use crate::{
    host::Hosted,
    proposals::{NotProposed, Proposals},
};

/// The frequency and size of audits.
#[derive(Debug, Clone, Copy)]
pub struct Schedule {
    /// Time between two audits.
    pub every: Duration,
    /// The maximum bytes of rows covered by one audit.
    pub bytes_max: u64,
}

/// Audits the region's replicas whenever this node is the leader. `dial` builds endpoints for peers. Never
/// returns.
pub(crate) async fn run_audits<D>(hosted: Arc<Hosted>, dial: D, schedule: Schedule)
where
    D: Fn(&str) -> Result<Endpoint, tonic::transport::Error> + Send + Sync,
{
    let mut tick = interval(schedule.every);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut cursor = Vec::new();
    loop {
        tick.tick().await;
        if !hosted.group.leads() || !hosted.group.has_followers() {
            cursor.clear();
            continue;
        }
        match audit(&hosted, &dial, &cursor, schedule.bytes_max).await {
            Ok(next) => cursor = next,
            Err(error) => tracing::debug!(%error, "an audit failed; retrying at the next interval"),
        }
    }
}

/// Runs one audit and returns the cursor for the next.
async fn audit<D>(hosted: &Hosted, dial: &D, cursor: &[u8], bytes_max: u64) -> Result<Vec<u8>, NotProposed>
where
    D: Fn(&str) -> Result<Endpoint, tonic::transport::Error> + Send + Sync,
{
    let command = AuditState { cursor: cursor.to_vec().into(), bytes_max };
    let Some(index) = propose(&hosted.proposals, Command::AuditState(command)).await? else {
        return Ok(cursor.to_vec());
    };
    let auditor = &hosted.auditor;
    let metrics = &hosted.metrics;
    let members = hosted.group.status().members;
    let requests =
        join_all(members.iter().map(async |member| match member.id == hosted.group.status().node_id {
            true => auditor.finding(index).await.map(|finding| finding.hash.to_vec()),
            false => peers::fetch_hash(dial, &member.endpoint, hosted.id, index).await,
        }));
    let hashes: Vec<Option<Vec<u8>>> = requests.await;
    match compare_hashes(&members, &hashes) {
        Verdict::Equal => {}
        Verdict::NoMajority(details) => {
            metrics.audit_differed();
            tracing::error!(index, "replicas differ, and no hash has a majority: {details}");
        }
        Verdict::Majority { hash, differing } => {
            metrics.audit_differed();
            tracing::error!(index, ?differing, "these nodes' replicas differ from those of most voters");
            let verdict = AuditVerdict { index, hash: hash.into() };
            propose(&hosted.proposals, Command::AuditVerdict(verdict)).await?;
        }
    }
    Ok(auditor.finding(index).await.and_then(|finding| finding.next).unwrap_or_default())
}

/// Proposes an audit or a verdict and returns its log index.
async fn propose(proposals: &Proposals, command: Command) -> Result<Option<u64>, NotProposed> {
    let request = FlareRequest { command: Some(command) };
    let response =
        proposals.propose(false, request.encoded_len(), || Bytes::from(request.encode_to_vec())).await?;
    match FlareResponse::decode(response).map(|response| response.outcome) {
        Ok(Some(Outcome::Done(index))) => Ok(Some(index)),
        _ => Ok(None),
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// All members that responded reported the same hash.
    Equal,
    /// The hashes differ, and a majority of voters reported `hash`.
    Majority { hash: Vec<u8>, differing: Vec<u64> },
    /// The hashes differ, and none has a majority.
    NoMajority(String),
}

/// Compares the members' hashes. `None` stands for a member that did not respond.
fn compare_hashes(members: &[MemberStatus], hashes: &[Option<Vec<u8>>]) -> Verdict {
    let responses: Vec<(&MemberStatus, &Vec<u8>)> =
        members.iter().zip(hashes).filter_map(|(member, hash)| Some((member, hash.as_ref()?))).collect();
    let Some((_, first)) = responses.first() else { return Verdict::Equal };
    if responses.iter().all(|(_, hash)| hash == first) {
        return Verdict::Equal;
    }
    let mut votes: BTreeMap<&Vec<u8>, usize> = BTreeMap::new();
    for (_, hash) in responses.iter().filter(|(member, _)| member.voter) {
        *votes.entry(hash).or_default() += 1;
    }
    let voters = members.iter().filter(|member| member.voter).count();
    match votes.into_iter().find(|(_, count)| *count > voters / 2) {
        Some((hash, _)) => {
            let differing = responses.iter().filter(|(_, other)| *other != hash).map(|(member, _)| member.id);
            Verdict::Majority { hash: hash.clone(), differing: differing.collect() }
        }
        None => {
            let details = responses
                .iter()
                .map(|(member, hash)| format!("node {}: {}…", member.id, super::short_hex(hash)));
            Verdict::NoMajority(details.collect::<Vec<_>>().join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdict for members `1..`. A negative hash marks a learner, and 0 a member that did not
    /// respond.
    fn verdict_for(hashes: &[i8]) -> Verdict {
        let member = |(id, hash): (u64, &i8)| MemberStatus {
            id,
            endpoint: String::new(),
            voter: *hash >= 0,
            matched_index: None,
            short_of_space: false,
            silent: false,
        };
        let members: Vec<MemberStatus> = (1..).zip(hashes).map(member).collect();
        let to_response = |hash: &i8| (*hash != 0).then(|| vec![hash.unsigned_abs(); 32]);
        compare_hashes(&members, &hashes.iter().map(to_response).collect::<Vec<_>>())
    }

    fn majority(hash: u8, differing: &[u64]) -> Verdict {
        Verdict::Majority { hash: vec![hash; 32], differing: differing.to_vec() }
    }

    #[test]
    fn replicas_differing_from_majority_are_reported() {
        assert_eq!(verdict_for(&[1, 1, 2]), majority(1, &[3]));
        assert_eq!(verdict_for(&[2, 1, 1]), majority(1, &[1]));
        assert_eq!(verdict_for(&[1, 1, -2]), majority(1, &[3]));
        assert_eq!(verdict_for(&[1, 2, 1, 3, 1]), majority(1, &[2, 4]));
    }

    #[test]
    fn verdict_requires_majority_of_all_voters() {
        assert!(matches!(verdict_for(&[1, 2]), Verdict::NoMajority(_)));
        assert!(matches!(verdict_for(&[1, 2, 0]), Verdict::NoMajority(_)));
        assert!(matches!(verdict_for(&[1, 2, 3]), Verdict::NoMajority(_)));
        assert!(matches!(verdict_for(&[1, -2, -2]), Verdict::Majority { .. }), "learners do not vote");
    }

    #[test]
    fn equal_replicas_need_no_verdict() {
        for hashes in [&[1, 1, 1][..], &[1, 0, 0], &[0, 0, 0], &[1, -1], &[]] {
            assert_eq!(verdict_for(hashes), Verdict::Equal, "{hashes:?}");
        }
    }
}
