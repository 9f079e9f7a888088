//! Changes of policies, which are a part of their listener.

use std::collections::BTreeSet;

use fiberlb_proto::v1::PolicySpec;
use metadata_store::Version;
use uuid::Uuid;

use super::{Change, EditError, listeners::keep_pool, transaction::Transaction};
use crate::{
    metadata::{
        handling::{PolicyRecord, WeightedPoolRecord},
        keys::{self, Kind},
        records::{ListenerProtocol, ListenerRecord},
    },
    spec::{self, Invalid},
};

/// Policies of a listener. They fit into its record, and the pools that they choose into one commit.
pub(super) const POLICIES_MAX: usize = 250;

/// A policy, and how many come before it.
type Placed = (usize, PolicyRecord);

/// Creates a policy.
#[derive(Debug)]
pub(crate) struct CreatePolicy<'a> {
    pub(crate) listener: Uuid,
    pub(crate) spec: &'a PolicySpec,
}

impl Change for CreatePolicy<'_> {
    type Made = Placed;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, mut listener): (_, ListenerRecord) =
            transaction.object(Kind::Listener, self.listener).await?;
        if !listener.protocol.has_requests() {
            let accepted = "an HTTP or TERMINATED_HTTPS listener";
            return Err(Invalid::new("listener", "this listener", accepted).into());
        }
        transaction.held.ensure_stays(Kind::Balancer, listener.balancer)?;
        let before = listener.clone();
        let policy = transaction.policy(listener.balancer, self.spec, None).await?;
        let policies = &mut listener.handling.policies;
        if policies.len() >= POLICIES_MAX {
            return Err(too_many(policies.len() + 1));
        }
        let index = put(policies, self.spec.position, usize::MAX, policy.clone())?;
        transaction.redirect(self.listener, (version, &before), listener)?;
        Ok((index, policy))
    }
}

/// Changes a policy, or its position.
#[derive(Debug)]
pub(crate) struct UpdatePolicy<'a> {
    pub(crate) listener: Uuid,
    /// Its id or name.
    pub(crate) policy: &'a str,
    pub(crate) spec: &'a PolicySpec,
    /// The listener's.
    pub(crate) expected: Version,
}

impl Change for UpdatePolicy<'_> {
    type Made = Placed;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, mut listener): (_, ListenerRecord) =
            transaction.expected(Kind::Listener, self.listener, self.expected).await?;
        let before = listener.clone();
        let policies = &mut listener.handling.policies;
        let index = find_policy(policies, self.policy)?;
        let policy = transaction.policy(before.balancer, self.spec, Some(policies.remove(index))).await?;
        let index = put(policies, self.spec.position, index, policy.clone())?;
        transaction.redirect(self.listener, (version, &before), listener)?;
        Ok((index, policy))
    }
}

/// Deletes a policy.
#[derive(Debug)]
pub(crate) struct DeletePolicy<'a> {
    pub(crate) listener: Uuid,
    /// Its id or name.
    pub(crate) policy: &'a str,
    /// The listener's.
    pub(crate) expected: Version,
}

impl Change for DeletePolicy<'_> {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut listener): (_, ListenerRecord) =
            transaction.expected(Kind::Listener, self.listener, self.expected).await?;
        let before = listener.clone();
        let policies = &mut listener.handling.policies;
        let index = find_policy(policies, self.policy)?;
        policies.remove(index);
        transaction.redirect(self.listener, (version, &before), listener)
    }
}

/// Where a policy is that is given by id or name.
pub(crate) fn find_policy(policies: &[PolicyRecord], named: &str) -> Result<usize, EditError> {
    if named.is_empty() {
        return Err(Invalid::new("policy", "nothing", "an id or a name").into());
    }
    let id = named.parse::<Uuid>().ok();
    let is_meant = |policy: &PolicyRecord| id.map_or(policy.name == named, |id| policy.id == id);
    let mut found = policies.iter().enumerate().filter(|(_, policy)| is_meant(policy));
    match (found.next(), found.next()) {
        (None, _) => Err(EditError::NoPolicy { named: named.to_owned() }),
        (Some((index, _)), None) => Ok(index),
        (Some(_), Some(_)) => Err(EditError::Ambiguous { name: named.to_owned() }),
    }
}

/// Puts a policy at the position that is wanted, or behind as many others as usual.
fn put(
    policies: &mut Vec<PolicyRecord>,
    position: Option<u32>,
    usual: usize,
    policy: PolicyRecord,
) -> Result<usize, EditError> {
    let index = match position {
        Some(0) => {
            return Err(Invalid::new("position", 0, "1 or greater").into());
        }
        Some(position) => usize::try_from(position - 1).unwrap_or(usize::MAX),
        None => usual,
    };
    let index = index.min(policies.len());
    policies.insert(index, policy);
    Ok(index)
}

/// A listener's references to pools are deleted in one commit.
fn ensure_pools_fit(policies: &[PolicyRecord]) -> Result<(), Invalid> {
    match policies.iter().flat_map(PolicyRecord::pools).collect::<BTreeSet<_>>().len() {
        ..=POLICIES_MAX => Ok(()),
        count => Err(Invalid::new(
            "policies",
            format!("a total of {count} pools"),
            format!("at most {POLICIES_MAX}"),
        )),
    }
}

fn too_many(count: usize) -> EditError {
    Invalid::new("policies", format!("a list of {count}"), format!("at most {POLICIES_MAX}")).into()
}

impl Transaction<'_, '_> {
    /// The policies of a new listener, in the order in which they are asked for.
    pub(super) async fn policies(
        &mut self,
        balancer: Uuid,
        specs: &[PolicySpec],
    ) -> Result<Vec<PolicyRecord>, EditError> {
        if specs.len() > POLICIES_MAX {
            return Err(too_many(specs.len()));
        }
        let mut policies = Vec::with_capacity(specs.len());
        for (index, spec) in specs.iter().enumerate() {
            let policy = self.policy(balancer, spec, None).await;
            let policy = policy.and_then(|policy| put(&mut policies, spec.position, usize::MAX, policy));
            policy.map_err(|error| error.within("policies", index))?;
        }
        ensure_pools_fit(&policies)?;
        Ok(policies)
    }

    /// A policy as it is asked for, with ids for what is new of it.
    async fn policy(
        &mut self,
        balancer: Uuid,
        spec: &PolicySpec,
        before: Option<PolicyRecord>,
    ) -> Result<PolicyRecord, EditError> {
        let mut pools: Vec<WeightedPoolRecord> = Vec::new();
        for (name, weight) in spec::weights(spec)? {
            let pool = self.pool(balancer, name).await?;
            if pools.iter().any(|share| share.pool == pool) {
                return Err(Invalid::new("weighted_pools", spec::quoted(name), "each pool once").into());
            }
            pools.push(WeightedPoolRecord { pool, weight });
        }
        let old_rules = before.as_ref().map(|before| before.rules.clone()).unwrap_or_default();
        let stamp = before.as_ref().map_or_else(|| self.stamp(), |before| self.restamp(&before.stamp));
        let id = before.as_ref().map_or_else(Uuid::now_v7, |before| before.id);
        let mut policy = PolicyRecord { id, stamp, ..spec::policy(spec, before, pools)? };
        let now = policy.stamp.updated_unix_ms;
        for rule in &mut policy.rules {
            let Some(old) = old_rules.iter().find(|old| old.id == rule.id) else {
                (rule.id, rule.times_unix_ms) = (Uuid::now_v7(), Some([now; 2]));
                continue;
            };
            rule.times_unix_ms = old.times_unix_ms;
            if rule != old {
                rule.times_unix_ms = Some([
                    old.times_unix_ms.map_or(policy.stamp.created_unix_ms, |[created, _]| created),
                    now,
                ]);
            }
        }
        Ok(policy)
    }

    /// The pools of this name. If there are several, those count that this change makes.
    async fn pools_called(&self, name: &str) -> Result<Vec<Uuid>, EditError> {
        let mut pools = self.holders(Kind::Pool, name).await?;
        let is_new = |pool: &Uuid| self.records.writes(&keys::object(Kind::Pool, self.project, *pool));
        if pools.iter().any(is_new) {
            pools.retain(is_new);
        }
        Ok(pools)
    }

    /// The pool that a policy names, which stays while the commit is made. It may be one that this change makes.
    async fn pool(&mut self, balancer: Uuid, named: &str) -> Result<Uuid, EditError> {
        let id = match named.parse() {
            Ok(id) => id,
            Err(_name) => match self.pools_called(named).await?[..] {
                [] => return Err(EditError::Missing { kind: Kind::Pool, named: named.to_owned() }),
                [id] => id,
                _ => return Err(EditError::Ambiguous { name: named.to_owned() }),
            },
        };
        let key = keys::object(Kind::Pool, self.project, id);
        if !self.records.writes(&key) && !self.records.keeps(&key) {
            keep_pool(self, balancer, "redirect_pool", id, ListenerProtocol::Http).await?;
        }
        Ok(id)
    }

    /// Replaces a listener by one with other policies.
    fn redirect(
        &mut self,
        id: Uuid,
        (version, before): (Version, &ListenerRecord),
        listener: ListenerRecord,
    ) -> Result<(), EditError> {
        ensure_pools_fit(&listener.handling.policies)?;
        self.track_listener(id, Some(before), &listener);
        self.bind_pools(id, &before.pools(), &listener.pools())?;
        let listener = ListenerRecord { stamp: self.restamp(&before.stamp), ..listener };
        Ok(self.records.replace(keys::object(Kind::Listener, self.project, id), version, &listener)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_stand_where_they_are_wanted() {
        let named = |name: &str| {
            let (name, redirect_url) = (Some(name.to_owned()), Some("https://a".to_owned()));
            spec::policy(&PolicySpec { name, redirect_url, ..PolicySpec::default() }, None, Vec::new())
                .unwrap()
        };
        let mut policies = Vec::new();
        for (name, position, expected) in
            [("a", None, 0), ("b", Some(9), 1), ("c", Some(1), 0), ("d", Some(3), 2), ("a", None, 4)]
        {
            assert_eq!(put(&mut policies, position, usize::MAX, named(name)).unwrap(), expected);
        }
        let names: String = policies.iter().map(|policy| policy.name.as_str()).collect();
        assert_eq!(names, "cadba");
        assert!(put(&mut policies, Some(0), 0, named("e")).is_err());
        assert_eq!(find_policy(&policies, "d").unwrap(), 2);
        for (unclear, why) in [("a", "several"), ("x", "there is no policy"), ("", "an id or a name")] {
            assert!(find_policy(&policies, unclear).unwrap_err().to_string().contains(why), "{unclear}");
        }
    }
}
