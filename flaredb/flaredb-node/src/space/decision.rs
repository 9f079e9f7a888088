//! Decides how a node reacts to its own and its peers' free space.

use flaredb_raft::MemberStatus;

/// The action to take, given the free space of a node and its peers.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Admit writes.
    Admit,
    /// Reject writes with this reason.
    Refuse(String),
    /// Transfer leadership.
    HandOver {
        /// The most up-to-date voter with free space.
        to: u64,
        /// Why this node is short of space.
        reason: String,
    },
}

/// Chooses the action. `shortage` is the reason why this node is short of space, if it is.
pub(super) fn decide(shortage: Option<&str>, is_leader: bool, members: &[MemberStatus]) -> Decision {
    let voters: Vec<&MemberStatus> = members.iter().filter(|member| member.voter).collect();
    if !is_leader {
        return Decision::Admit;
    }
    let short_voters: Vec<u64> =
        voters.iter().filter(|voter| voter.short_of_space).map(|voter| voter.id).collect();
    let candidate =
        voters.iter().filter(|voter| !voter.short_of_space).max_by_key(|voter| voter.matched_index);
    match (shortage, candidate) {
        (None, _) if short_voters.is_empty() => Decision::Admit,
        (Some(reason), None) => Decision::Refuse(reason.to_owned()),
        _ if voters.len() - short_voters.len() <= voters.len() / 2 => {
            Decision::Refuse(format!("no quorum has free space, voters {short_voters:?} are short of space"))
        }
        (Some(reason), Some(voter)) => Decision::HandOver { to: voter.id, reason: reason.to_owned() },
        (None, _) => Decision::Admit,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(short: &[bool]) -> Vec<MemberStatus> {
        let member = |(id, &short_of_space): (u64, &bool)| MemberStatus {
            id,
            endpoint: String::new(),
            voter: true,
            matched_index: None,
            short_of_space,
            silent: false,
        };
        (1..).zip(short).map(member).collect()
    }

    #[test]
    fn leader_short_of_space_transfers_if_possible_or_rejects() {
        let reason = || "why".to_owned();
        let shortage = Some("why");
        let decision_for = |short: &[bool]| decide(shortage, true, &members(short));
        assert_eq!(decision_for(&[true, false, false]), Decision::HandOver { to: 3, reason: reason() });
        assert_eq!(decision_for(&[true, true, true]), Decision::Refuse(reason()));
        assert_eq!(decision_for(&[true]), Decision::Refuse(reason()));
        assert!(matches!(decision_for(&[true, true, false]), Decision::Refuse(_)));
    }

    #[test]
    fn leader_admits_writes_while_quorum_has_space() {
        let decision_for = |short: &[bool]| decide(None, true, &members(short));
        assert_eq!(decision_for(&[false, false, false]), Decision::Admit);
        assert_eq!(decision_for(&[false, true, false]), Decision::Admit);
        assert!(
            matches!(decision_for(&[false, true, true]), Decision::Refuse(reason) if reason.contains("[2, 3]"))
        );
    }

    #[test]
    fn follower_never_rejects_writes() {
        assert_eq!(decide(Some("why"), false, &members(&[true, true, true])), Decision::Admit);
    }
}
