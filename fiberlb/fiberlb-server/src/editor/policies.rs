//! Creates, updates and deletes L7 policies, which are stored in their listener's record.

use std::collections::BTreeSet;

use fiberlb_proto::v1::PolicySpec;
use metadata_store::Version;
use uuid::Uuid;

use super::{Change, EditError, listeners::require_pool, transaction::Transaction};
use crate::{
    metadata::{
        handling::{HandlingRecord, PolicyRecord, WeightedPoolRecord},
        keys::{self, Kind},
        records::{ListenerProtocol, ListenerRecord},
    },
    spec::{self, InvalidField},
};

/// The limit on a listener's policies. This many fit in its record, and their pool references fit in one
/// commit.
pub(super) const POLICIES_MAX: usize = 250;

/// A policy with its zero-based position.
pub(super) type IndexedPolicy = (usize, PolicyRecord);

/// Creates a policy.
#[derive(Debug)]
pub(crate) struct CreatePolicy<'a> {
    pub(crate) listener: Uuid,
    pub(crate) spec: &'a PolicySpec,
}

impl Change for CreatePolicy<'_> {
    type Output = IndexedPolicy;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, mut listener): (_, ListenerRecord) =
            transaction.object(Kind::Listener, self.listener).await?;
        if !listener.protocol.has_requests() {
            let accepted = "an HTTP or TERMINATED_HTTPS listener";
            return Err(InvalidField::new("listener", "this listener", accepted).into());
        }
        transaction.usage.ensure_not_deleting(Kind::Balancer, listener.balancer)?;
        let previous = listener.clone();
        let policy = transaction.build_policy(listener.balancer, self.spec, None).await?;
        Box::pin(transaction.ensure_not_site_policy(listener.balancer, &policy.name)).await?;
        let policies = &mut listener.handling.policies;
        if policies.len() >= POLICIES_MAX {
            return Err(too_many(policies.len() + 1));
        }
        let index = insert_policy(policies, self.spec.position, usize::MAX, policy.clone())?;
        transaction.store_handling(self.listener, (version, &previous), listener)?;
        Ok((index, policy))
    }
}

/// Changes a policy, or its position.
#[derive(Debug)]
pub(crate) struct UpdatePolicy<'a> {
    pub(crate) listener: Uuid,
    /// The policy's id or name.
    pub(crate) policy: &'a str,
    pub(crate) spec: &'a PolicySpec,
    /// The expected version of the listener.
    pub(crate) expected: Version,
}

impl Change for UpdatePolicy<'_> {
    type Output = IndexedPolicy;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, mut listener): (_, ListenerRecord) =
            transaction.object_at_version(Kind::Listener, self.listener, self.expected).await?;
        let previous = listener.clone();
        let policies = &mut listener.handling.policies;
        let index = find_policy(policies, self.policy)?;
        Box::pin(transaction.leave_site(previous.balancer, &policies[index].name)).await?;
        let policy =
            transaction.build_policy(previous.balancer, self.spec, Some(policies.remove(index))).await?;
        let index = insert_policy(policies, self.spec.position, index, policy.clone())?;
        transaction.store_handling(self.listener, (version, &previous), listener)?;
        Ok((index, policy))
    }
}

/// Deletes a policy.
#[derive(Debug)]
pub(crate) struct DeletePolicy<'a> {
    pub(crate) listener: Uuid,
    /// The policy's id or name.
    pub(crate) policy: &'a str,
    /// The expected version of the listener.
    pub(crate) expected: Version,
}

impl Change for DeletePolicy<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut listener): (_, ListenerRecord) =
            transaction.object_at_version(Kind::Listener, self.listener, self.expected).await?;
        let previous = listener.clone();
        let policies = &mut listener.handling.policies;
        let index = find_policy(policies, self.policy)?;
        Box::pin(transaction.leave_site(previous.balancer, &policies.remove(index).name)).await?;
        transaction.store_handling(self.listener, (version, &previous), listener)
    }
}

/// Returns the index of the policy with the given id or name.
pub(crate) fn find_policy(policies: &[PolicyRecord], name_or_id: &str) -> Result<usize, EditError> {
    if name_or_id.is_empty() {
        return Err(InvalidField::new("policy", "nothing", "an id or a name").into());
    }
    let id = name_or_id.parse::<Uuid>().ok();
    let is_match = |policy: &PolicyRecord| id.map_or(policy.name == name_or_id, |id| policy.id == id);
    let mut candidates = policies.iter().enumerate().filter(|(_, policy)| is_match(policy));
    match (candidates.next(), candidates.next()) {
        (None, _) => Err(EditError::NoPolicy { named: name_or_id.to_owned() }),
        (Some((index, _)), None) => Ok(index),
        (Some(_), Some(_)) => Err(EditError::Ambiguous { name: name_or_id.to_owned() }),
    }
}

/// Inserts a policy at the one-based `position`, or else at `default_index`. Returns its index.
pub(super) fn insert_policy(
    policies: &mut Vec<PolicyRecord>,
    position: Option<u32>,
    default_index: usize,
    policy: PolicyRecord,
) -> Result<usize, EditError> {
    let index = match position {
        Some(0) => {
            return Err(InvalidField::new("position", 0, "1 or greater").into());
        }
        Some(position) => usize::try_from(position - 1).unwrap_or(usize::MAX),
        None => default_index,
    };
    let index = index.min(policies.len());
    policies.insert(index, policy);
    Ok(index)
}

/// Limits the number of distinct pools, because a listener's pool references are deleted in one commit.
pub(super) fn ensure_pools_fit(pools: impl Iterator<Item = Uuid>) -> Result<(), InvalidField> {
    match pools.collect::<BTreeSet<_>>().len() {
        ..=POLICIES_MAX => Ok(()),
        count => Err(InvalidField::new(
            "policies",
            format!("a total of {count} pools"),
            format!("at most {POLICIES_MAX}"),
        )),
    }
}

pub(super) fn ensure_policies_fit(handling: &HandlingRecord) -> Result<(), EditError> {
    if handling.policies.len() > POLICIES_MAX {
        return Err(too_many(handling.policies.len()));
    }
    Ok(ensure_pools_fit(handling.pools())?)
}

fn too_many(count: usize) -> EditError {
    InvalidField::new("policies", format!("a list of {count}"), format!("at most {POLICIES_MAX}")).into()
}

impl Transaction<'_, '_> {
    /// Builds the policies of a new listener, in the requested order.
    pub(super) async fn build_policies(
        &mut self,
        balancer: Uuid,
        specs: &[PolicySpec],
    ) -> Result<Vec<PolicyRecord>, EditError> {
        if specs.len() > POLICIES_MAX {
            return Err(too_many(specs.len()));
        }
        let mut policies = Vec::with_capacity(specs.len());
        for (index, spec) in specs.iter().enumerate() {
            let policy = self.build_policy(balancer, spec, None).await;
            let policy =
                policy.and_then(|policy| insert_policy(&mut policies, spec.position, usize::MAX, policy));
            policy.map_err(|error| error.within("policies", index))?;
        }
        ensure_pools_fit(policies.iter().flat_map(PolicyRecord::pools))?;
        Ok(policies)
    }

    /// Builds a policy from `spec`, and assigns ids to a new policy and to new rules.
    pub(super) async fn build_policy(
        &mut self,
        balancer: Uuid,
        spec: &PolicySpec,
        previous: Option<PolicyRecord>,
    ) -> Result<PolicyRecord, EditError> {
        let mut pools: Vec<WeightedPoolRecord> = Vec::new();
        for (name, weight) in spec::weights(spec)? {
            let pool = self.resolve_http_pool(balancer, "redirect_pool", name).await?;
            if pools.iter().any(|share| share.pool == pool) {
                return Err(InvalidField::new("weighted_pools", spec::quoted(name), "each pool once").into());
            }
            pools.push(WeightedPoolRecord { pool, weight });
        }
        let old_rules = previous.as_ref().map(|previous| previous.rules.clone()).unwrap_or_default();
        let stamp = previous.as_ref().map_or_else(|| self.stamp(), |previous| self.restamp(&previous.stamp));
        let id = previous.as_ref().map_or_else(Uuid::now_v7, |previous| previous.id);
        let mut policy = PolicyRecord { id, stamp, ..spec::policy(spec, previous, pools)? };
        let now = policy.stamp.updated_unix_ms;
        for rule in &mut policy.rules {
            let Some(old) = old_rules.iter().find(|old| old.id == rule.id) else {
                rule.id = Uuid::now_v7();
                rule.times_unix_ms = Some([now; 2]);
                continue;
            };
            rule.times_unix_ms = old.times_unix_ms;
            if rule != old {
                let created = old.times_unix_ms.map_or(policy.stamp.created_unix_ms, |[created, _]| created);
                rule.times_unix_ms = Some([created, now]);
            }
        }
        Ok(policy)
    }

    /// Returns the pools with this name. Pools that this transaction creates take precedence.
    async fn pools_named(&self, name: &str) -> Result<Vec<Uuid>, EditError> {
        let mut pools = self.ids_by_name(Kind::Pool, name).await?;
        let is_new = |pool: &Uuid| self.records.writes(&keys::object(Kind::Pool, self.project, *pool));
        if pools.iter().any(is_new) {
            pools.retain(is_new);
        }
        Ok(pools)
    }

    /// Resolves the pool of a policy or an access rule, which this transaction may have created. The commit
    /// fails if an existing pool changes.
    pub(super) async fn resolve_http_pool(
        &mut self,
        balancer: Uuid,
        field: &str,
        name_or_id: &str,
    ) -> Result<Uuid, EditError> {
        let id = self.resolve_pool(name_or_id).await?;
        let key = keys::object(Kind::Pool, self.project, id);
        if !self.records.writes(&key) && !self.records.has_version_check(&key) {
            require_pool(self, balancer, field, id, ListenerProtocol::Http).await?;
        }
        Ok(id)
    }

    pub(super) async fn resolve_pool(&self, name_or_id: &str) -> Result<Uuid, EditError> {
        match name_or_id.parse() {
            Ok(id) => Ok(id),
            Err(_name) => match self.pools_named(name_or_id).await?[..] {
                [] => Err(EditError::NotFound { kind: Kind::Pool, named: name_or_id.to_owned() }),
                [id] => Ok(id),
                _ => Err(EditError::Ambiguous { name: name_or_id.to_owned() }),
            },
        }
    }

    /// Stores a listener whose policies or access rules have changed.
    pub(super) fn store_handling(
        &mut self,
        id: Uuid,
        (version, previous): (Version, &ListenerRecord),
        listener: ListenerRecord,
    ) -> Result<(), EditError> {
        ensure_pools_fit(listener.handling.pools())?;
        self.track_listener(id, Some(previous), &listener);
        self.update_pool_refs(id, &previous.pools(), &listener.pools())?;
        let listener = ListenerRecord { stamp: self.restamp(&previous.stamp), ..listener };
        Ok(self.records.replace(keys::object(Kind::Listener, self.project, id), version, &listener)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_are_inserted_at_requested_position() {
        let named_policy = |name: &str| {
            let name = Some(name.to_owned());
            let redirect_url = Some("https://a".to_owned());
            spec::policy(&PolicySpec { name, redirect_url, ..PolicySpec::default() }, None, Vec::new())
                .unwrap()
        };
        let mut policies = Vec::new();
        for (name, position, expected) in
            [("a", None, 0), ("b", Some(9), 1), ("c", Some(1), 0), ("d", Some(3), 2), ("a", None, 4)]
        {
            assert_eq!(
                insert_policy(&mut policies, position, usize::MAX, named_policy(name)).unwrap(),
                expected
            );
        }
        let names: String = policies.iter().map(|policy| policy.name.as_str()).collect();
        assert_eq!(names, "cadba");
        assert!(insert_policy(&mut policies, Some(0), 0, named_policy("e")).is_err());
        assert_eq!(find_policy(&policies, "d").unwrap(), 2);
        for (query, message) in [("a", "several"), ("x", "there is no policy"), ("", "an id or a name")] {
            assert!(find_policy(&policies, query).unwrap_err().to_string().contains(message), "{query}");
        }
    }
}
