//! The member list, keyed by node ID. Translates foca's notifications about identities into one event per
//! node change.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use crate::{
    event::Event,
    frame::{MetadataVersion, Record},
    identity::{Identity, NodeId},
    metadata::Metadata,
};

/// Delay before repeating an unanswered metadata request.
const METADATA_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of metadata requests per tick.
const METADATA_REQUESTS_MAX: usize = 8;

/// A member's status according to gossip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The member responds to probes.
    Alive,
    /// A probe failed, but the member can still refute the suspicion.
    Suspected,
    /// The member did not refute a suspicion. This is an unconfirmed hint.
    Failed,
    /// The member left gracefully.
    Left,
}

/// A node other than this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member's latest known identity.
    pub identity: Identity,
    /// The member's status according to gossip.
    pub status: Status,
    /// The member's metadata, or `None` until it is received.
    pub metadata: Option<Metadata>,
    stamp: MetadataVersion,
    /// The latest metadata version seen in the member's packets.
    advertised_version: u32,
    requested_at: Option<Duration>,
}

impl Member {
    fn new(identity: Identity) -> Self {
        let stamp = MetadataVersion::default();
        Self {
            identity,
            status: Status::Alive,
            metadata: None,
            stamp,
            advertised_version: 0,
            requested_at: None,
        }
    }

    /// Whether the member is alive or only suspected.
    pub fn is_active(&self) -> bool {
        matches!(self.status, Status::Alive | Status::Suspected)
    }

    fn has_stale_metadata(&self) -> bool {
        self.stamp
            < MetadataVersion {
                generation: self.identity.generation,
                version: self.advertised_version.max(1),
            }
    }
}

/// All known nodes except this one.
#[derive(Debug)]
pub(crate) struct Roster {
    local_node: NodeId,
    members: BTreeMap<NodeId, Member>,
}

impl Roster {
    pub(crate) fn new(local_node: NodeId) -> Self {
        Self { local_node, members: BTreeMap::new() }
    }

    /// Whether the metadata of an active member is missing or stale.
    pub(crate) fn lacks_metadata(&self) -> bool {
        self.members.values().any(|member| member.is_active() && member.has_stale_metadata())
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<&Member> {
        self.members.get(&node)
    }

    pub(crate) fn mark_up(&mut self, identity: Identity) -> Option<Event> {
        if identity.node == self.local_node {
            return None;
        }
        let Some(member) = self.members.get_mut(&identity.node) else {
            self.members.insert(identity.node, Member::new(identity));
            return Some(Event::Joined(identity));
        };
        if identity.generation < member.identity.generation {
            return None;
        }
        let restarted = identity.generation > member.identity.generation && !identity.leaving;
        let returned = !member.is_active() || restarted;
        member.identity = identity;
        if !returned {
            return None;
        }
        member.status = Status::Alive;
        Some(Event::Returned(identity))
    }

    pub(crate) fn mark_down(&mut self, identity: Identity) -> Option<Event> {
        let member = self.members.get_mut(&identity.node)?;
        // Ignore earlier generations, including those at another address.
        if identity.generation < member.identity.generation || !member.is_active() {
            return None;
        }
        member.identity = identity;
        member.status = if identity.leaving { Status::Left } else { Status::Failed };
        Some(if identity.leaving { Event::Left(identity.node) } else { Event::FailedHint(identity.node) })
    }

    /// Handles a new identity replacing the old one at an address. `is_up` is whether the new one is active.
    pub(crate) fn replace_identity(&mut self, old: Identity, new: Identity, is_up: bool) -> Vec<Event> {
        let old_event = if old.node == new.node { None } else { self.mark_down(old) };
        let new_event = if is_up { self.mark_up(new) } else { self.update_down_member(new) };
        old_event.into_iter().chain(new_event).collect()
    }

    /// Updates a down member with a newer identity that is also down, such as one that left gracefully.
    fn update_down_member(&mut self, identity: Identity) -> Option<Event> {
        let member = self.members.get_mut(&identity.node)?;
        if identity.generation < member.identity.generation || member.is_active() {
            return None;
        }
        member.identity = identity;
        let newly_left = identity.leaving && member.status != Status::Left;
        newly_left.then(|| {
            member.status = Status::Left;
            Event::Left(identity.node)
        })
    }

    /// Updates statuses from the `suspected` set, and removes inactive members whose address foca has
    /// forgotten.
    pub(crate) fn scan(
        &mut self,
        suspected: &BTreeSet<Identity>,
        is_known: impl Fn(SocketAddr) -> bool,
    ) -> Vec<Event> {
        self.members.retain(|_, member| member.is_active() || is_known(member.identity.addr));
        let mut events = Vec::new();
        for (node, member) in &mut self.members {
            match (member.status, suspected.contains(&member.identity)) {
                (Status::Alive, true) => {
                    member.status = Status::Suspected;
                    events.push(Event::Suspected(*node));
                }
                (Status::Suspected, false) => {
                    member.status = Status::Alive;
                    events.push(Event::Refuted(*node));
                }
                _ => {}
            }
        }
        events
    }

    /// Stores a metadata record if it is newer. Returns whether it was newer, and an event if the metadata
    /// changed.
    pub(crate) fn merge_record(&mut self, record: &Record) -> (bool, Option<Event>) {
        let Some(member) = self.members.get_mut(&record.node).filter(|member| member.stamp < record.stamp)
        else {
            return (false, None);
        };
        member.stamp = record.stamp;
        if member.metadata.as_ref() == Some(&record.metadata) {
            return (true, None);
        }
        member.metadata = Some(record.metadata.clone());
        (true, Some(Event::MetadataChanged(record.node)))
    }

    /// Records the metadata version that a packet from `identity` advertised.
    pub(crate) fn record_advertised_version(&mut self, identity: &Identity, version: u32) {
        let same_generation = |member: &&mut Member| member.identity.generation == identity.generation;
        if let Some(member) = self.members.get_mut(&identity.node).filter(same_generation) {
            // Versions restart at 1 in a new generation.
            let stored_version =
                if member.stamp.generation == identity.generation { member.stamp.version } else { 0 };
            member.advertised_version = version.max(stored_version);
        }
    }

    /// Returns the members to request metadata from, and marks them as requested.
    pub(crate) fn due_metadata_requests(&mut self, now: Duration) -> Vec<SocketAddr> {
        let recently_requested =
            |at: Option<Duration>| at.is_some_and(|at| now.saturating_sub(at) < METADATA_RETRY_INTERVAL);
        let needs_request = |member: &&mut Member| {
            member.is_active() && member.has_stale_metadata() && !recently_requested(member.requested_at)
        };
        let mark_requested = |member: &mut Member| {
            member.requested_at = Some(now);
            member.identity.addr
        };
        self.members
            .values_mut()
            .filter(needs_request)
            .take(METADATA_REQUESTS_MAX)
            .map(mark_requested)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(generation: u64) -> Identity {
        Identity::new(NodeId(1), "10.0.0.1:1".parse().unwrap(), generation)
    }

    fn roster() -> Roster {
        let mut roster = Roster::new(NodeId(0));
        assert_eq!(roster.mark_up(node(5)), Some(Event::Joined(node(5))));
        roster
    }

    fn status(roster: &Roster) -> Status {
        roster.get(NodeId(1)).unwrap().status
    }

    #[test]
    fn failure_of_older_generation_is_ignored() {
        let mut roster = roster();
        assert_eq!(roster.replace_identity(node(5), node(6), true), [Event::Returned(node(6))]);
        assert_eq!(roster.mark_down(node(5)), None);
        assert_eq!(roster.mark_down(node(6)), Some(Event::FailedHint(NodeId(1))));
        assert_eq!(roster.mark_down(node(6)), None, "a failure is reported once");
        assert_eq!(roster.mark_up(node(7)), Some(Event::Returned(node(7))));
        assert_eq!(roster.mark_up(node(7)), None);
    }

    #[test]
    fn graceful_leave_is_not_a_failure() {
        let mut roster = roster();
        let leaving_identity = Identity { leaving: true, ..node(5) };
        assert_eq!(roster.replace_identity(node(5), leaving_identity, true), []);
        assert_eq!(roster.mark_down(leaving_identity), Some(Event::Left(NodeId(1))));
    }

    #[test]
    fn leave_overrides_failed_status() {
        let mut roster = roster();
        roster.mark_down(node(5));
        let leaving_identity = Identity { leaving: true, ..node(5) };
        assert_eq!(roster.replace_identity(node(5), leaving_identity, false), [Event::Left(NodeId(1))]);
        assert_eq!(roster.replace_identity(node(5), leaving_identity, false), [], "a leave is reported once");
    }

    #[test]
    fn address_takeover_marks_previous_node_failed() {
        let mut roster = roster();
        let other = Identity { node: NodeId(2), ..node(9) };
        assert_eq!(
            roster.replace_identity(node(5), other, true),
            [Event::FailedHint(NodeId(1)), Event::Joined(other)]
        );
    }

    #[test]
    fn suspicion_and_refutation_emit_events() {
        let mut roster = roster();
        assert_eq!(roster.scan(&BTreeSet::from([node(5)]), |_| true), [Event::Suspected(NodeId(1))]);
        assert_eq!(roster.scan(&BTreeSet::from([node(5)]), |_| true), []);
        assert_eq!(roster.scan(&BTreeSet::new(), |_| true), [Event::Refuted(NodeId(1))]);
        assert_eq!(status(&roster), Status::Alive);
    }

    #[test]
    fn down_member_is_retained_while_address_is_known() {
        let mut roster = roster();
        roster.mark_down(node(5));
        roster.scan(&BTreeSet::new(), |addr| addr == node(5).addr);
        assert_eq!(status(&roster), Status::Failed);
        roster.scan(&BTreeSet::new(), |_| false);
        assert_eq!(roster.members().count(), 0);
    }

    #[test]
    fn metadata_is_requested_while_missing_or_stale() {
        let mut roster = roster();
        let now = Duration::ZERO;
        let later = METADATA_RETRY_INTERVAL;
        assert_eq!(roster.due_metadata_requests(now), [node(5).addr]);
        assert_eq!(roster.due_metadata_requests(now), []);
        assert_eq!(roster.due_metadata_requests(later), [node(5).addr]);
        let metadata = Metadata::new("n", "", vec![], vec![]).unwrap();
        let mut record =
            Record { node: NodeId(1), stamp: MetadataVersion { generation: 5, version: 1 }, metadata };
        assert_eq!(roster.merge_record(&record), (true, Some(Event::MetadataChanged(NodeId(1)))));
        assert_eq!(roster.merge_record(&record), (false, None));
        assert_eq!(roster.due_metadata_requests(later * 2), []);
        roster.record_advertised_version(&node(5), 2);
        assert_eq!(roster.due_metadata_requests(later * 2), [node(5).addr]);
        record.stamp.version = 2;
        assert_eq!(roster.merge_record(&record), (true, None), "identical metadata emits no event");
        assert_eq!(roster.due_metadata_requests(later * 9), []);
    }
}
