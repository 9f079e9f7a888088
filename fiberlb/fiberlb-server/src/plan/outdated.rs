//! Finds and reports resources that this version cannot fully serve because a newer one wrote them. Pure.
//!
//! The machine goes on with what it knew before. It has to say so: it works by the last change all the same, and whoever made that would take
//! it for served.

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
    metadata::records::{ListenerRecord, PoolRecord, ShownRecord},
};

const OF_MEMBERS: &str = "this node runs an older version and cannot read the updated member";

/// Whether a listener gets traffic all the same, and why it is not as it is wanted.
pub(crate) type ListenerError = (bool, String);

fn error(what: &str, is_known: bool) -> ListenerError {
    let stays = if is_known { "; it keeps the previous configuration" } else { "" };
    (is_known, format!("this node runs an older version and cannot read {what}{stays}"))
}

/// Listeners of which this program cannot read all that they need.
pub(super) fn listeners(wanted: &DesiredState) -> BTreeMap<Uuid, ListenerError> {
    let DesiredState { listeners, unread, .. } = wanted;
    if unread.is_empty() {
        return BTreeMap::new();
    }
    let known = listeners.iter().filter_map(|(id, record)| Some((*id, of_listener(*id, record, wanted)?)));
    let unknown = unread.listeners.iter().filter(|id| !listeners.contains_key(id));
    known.chain(unknown.map(|id| (*id, error("the listener", false)))).collect()
}

fn of_listener(id: Uuid, record: &ListenerRecord, wanted: &DesiredState) -> Option<ListenerError> {
    let DesiredState { balancers, pools, unread, .. } = wanted;
    let balancer = balancers.get(&record.balancer);
    let is_on = record.is_enabled && balancer.is_none_or(|balancer| balancer.is_enabled);
    let answering = record.pools();
    let records = answering.iter().filter_map(|pool| pools.get(pool)?.record.as_ref());
    let shown = record.certificates.iter().flat_map(ShownRecord::needs);
    let certificates = shown.chain(records.flat_map(|pool: &PoolRecord| pool.tls.needs()));
    let mut parts = iter::once((id, "the listener"))
        .chain([(record.balancer, "the load balancer")])
        .chain(answering.iter().map(|pool| (*pool, "a pool")))
        .chain(certificates.map(|(certificate, _)| (certificate, "a certificate")));
    if let Some((part, what)) = parts.find(|(part, _)| unread.has(*part) && (is_on || *part == id)) {
        return Some(error(what, wanted.knows(part)));
    }
    let floats =
        |address| wanted.address_pools.pools.is_empty() || wanted.address_pools.of(address).is_some();
    let may_float = balancer.and_then(|balancer| balancer.address).is_some_and(floats);
    (unread.address_pools && is_on && may_float).then(|| error("the address pools", true))
}

/// The members of a pool that this program cannot read.
pub(super) fn members(pool: Uuid, unread: &UnreadableRecords) -> Vec<Arc<Member<Target>>> {
    let member = |(address, id): (_, Uuid)| {
        let target =
            Target { address, checked_at: address, interface: None, is_http2: false, proxy: None, tls: None };
        Arc::new(Member::new(id.as_u128(), target))
    };
    unread.members(pool).map(member).collect()
}

impl Pool {
    /// What is to be said of members that are not as they are wanted.
    pub(crate) fn outdated(&self) -> impl Iterator<Item = Report<'_, Target>> {
        let report = |member| Report { member, state: State::Down, is_in_turn: false, reason: OF_MEMBERS };
        let blocked = self
            .blocked
            .iter()
            .filter_map(move |(id, reason)| Some(Report { reason, ..report(self.members.member(*id)?) }));
        self.outdated.iter().map(report).chain(blocked)
    }
}

impl Plan {
    /// Listeners that this program cannot serve at all, and why.
    pub(crate) fn unserved(&self) -> impl Iterator<Item = (Uuid, &str)> {
        let listeners = self.all_listeners();
        let served: BTreeSet<Uuid> = match self.outdated.is_empty() {
            true => BTreeSet::new(),
            false => listeners.map(|listener| listener.id).collect(),
        };
        let unserved = self.outdated.iter().filter(move |(id, _)| !served.contains(id));
        unserved.map(|(id, (_, why))| (*id, why.as_str()))
    }
}
