//! Finds and reports resources that this version cannot fully serve because a newer one wrote them. Pure.
//!
//! The node keeps their previous configuration. It still reports the latest change as applied, so without
//! these errors the user would assume that the change is in effect.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    sync::Arc,
};

use fiberlb_balance::{Member, Report, State};
use uuid::Uuid;

use super::{Plan, Pool, Target};
use crate::{
    desired_state::{DesiredState, UnreadableRecords},
    metadata::records::{ListenerRecord, ListenerTlsRecord, PoolRecord},
};

const UNREADABLE_MEMBER_REASON: &str = "this node runs an older version and cannot read the updated member";

/// Whether a listener still receives traffic, and why it differs from its desired state.
pub(crate) type ListenerError = (bool, String);

fn unreadable_error(resource: &str, is_known: bool) -> ListenerError {
    let suffix = if is_known { "; it keeps the previous configuration" } else { "" };
    (is_known, format!("this node runs an older version and cannot read {resource}{suffix}"))
}

/// Returns an error for each listener that depends on a record that this version cannot read.
pub(super) fn listeners(desired: &DesiredState) -> BTreeMap<Uuid, ListenerError> {
    let DesiredState { listeners, unreadable: unread, .. } = desired;
    if unread.is_empty() {
        return BTreeMap::new();
    }
    let known =
        listeners.iter().filter_map(|(id, record)| Some((*id, listener_error(*id, record, desired)?)));
    let unknown = unread.listeners.iter().filter(|id| !listeners.contains_key(*id));
    known.chain(unknown.map(|id| (*id, unreadable_error("the listener", false)))).collect()
}

fn listener_error(id: Uuid, record: &ListenerRecord, desired: &DesiredState) -> Option<ListenerError> {
    let DesiredState { balancers, pools, unreadable: unread, .. } = desired;
    let balancer = balancers.get(&record.balancer);
    let is_enabled = record.is_enabled && balancer.is_none_or(|balancer| balancer.is_enabled);
    let pool_ids = record.pools();
    let pool_records = pool_ids.iter().filter_map(|pool| pools.get(pool)?.record.as_ref());
    let server_certificates = record.certificates.iter().flat_map(ListenerTlsRecord::certificate_refs);
    let certificates =
        server_certificates.chain(pool_records.flat_map(|pool: &PoolRecord| pool.tls.certificate_refs()));
    let mut dependencies = iter::once((id, "the listener"))
        .chain([(record.balancer, "the load balancer")])
        .chain(pool_ids.iter().map(|pool| (*pool, "a pool")))
        .chain(certificates.map(|(certificate, _)| (certificate, "a certificate")));
    if let Some((dependency, resource)) =
        dependencies.find(|(dependency, _)| unread.contains(*dependency) && (is_enabled || *dependency == id))
    {
        return Some(unreadable_error(resource, desired.contains(dependency)));
    }
    let is_floating = |address| {
        desired.address_pools.pools.is_empty() || desired.address_pools.containing(address).is_some()
    };
    let may_float = balancer.and_then(|balancer| balancer.address).is_some_and(is_floating);
    (unread.address_pools && is_enabled && may_float).then(|| unreadable_error("the address pools", true))
}

/// Returns placeholders for the pool's members whose records this version cannot read.
pub(super) fn members(pool: Uuid, unread: &UnreadableRecords) -> Vec<Arc<Member<Target>>> {
    let member = |(address, id): (_, Uuid)| Arc::new(Member::new(id.as_u128(), Target::plain(address)));
    unread.members(pool).map(member).collect()
}

impl Pool {
    /// Reports unreadable and blocked members as down.
    pub(crate) fn outdated(&self) -> impl Iterator<Item = Report<'_, Target>> {
        let report = |member| Report {
            member,
            state: State::Down,
            is_in_turn: false,
            reason: UNREADABLE_MEMBER_REASON,
        };
        let blocked = self
            .blocked
            .iter()
            .filter_map(move |(id, reason)| Some(Report { reason, ..report(self.members.member(*id)?) }));
        self.outdated.iter().map(report).chain(blocked)
    }
}

impl Plan {
    /// The listeners that this version cannot serve at all, with the reasons.
    pub(crate) fn unserved(&self) -> impl Iterator<Item = (Uuid, &str)> {
        let listeners = self.all_listeners();
        let served: BTreeSet<Uuid> = match self.outdated.is_empty() {
            true => BTreeSet::new(),
            false => listeners.map(|listener| listener.id).collect(),
        };
        let unserved = self.outdated.iter().filter(move |(id, _)| !served.contains(id));
        unserved.map(|(id, (_, reason))| (*id, reason.as_str()))
    }
}
