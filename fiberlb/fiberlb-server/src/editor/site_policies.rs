//! The L7 policies of a site. Each listener has a copy with the same name and its own ID, after its own policies.

use fiberlb_proto::v1::PolicySpec;
use metadata_store::Version;
use tonic::Code;
use uuid::Uuid;

use super::{
    Change, EditError, Stored,
    policies::{IndexedPolicy, find_policy, insert_policy},
    sites::{SiteDraft, precondition},
    transaction::Transaction,
};
use crate::{
    metadata::{
        handling::PolicyRecord,
        keys::{self, Kind},
        records::{BalancerRecord, ListenerRecord},
    },
    spec::{InvalidField, quoted},
};

/// Replaces a listener's copies of its site's policies. A changed copy keeps its ID.
pub(super) fn follow_site_policies(
    before: &[PolicyRecord],
    after: &[PolicyRecord],
    policies: &mut Vec<PolicyRecord>,
) {
    let is_copy = |policy: &mut PolicyRecord| before.iter().any(|old| old.name == policy.name);
    let copies: Vec<PolicyRecord> = policies.extract_if(.., is_copy).collect();
    for policy in after {
        let old = before.iter().find(|old| old.id == policy.id);
        let copy = old.and_then(|old| copies.iter().find(|copy| copy.name == old.name));
        policies.push(PolicyRecord { id: copy.map_or_else(Uuid::now_v7, |copy| copy.id), ..policy.clone() });
    }
}

/// Creates a policy of a listener's site, or changes one.
#[derive(Debug)]
pub(crate) struct PutSitePolicy<'a> {
    pub(crate) listener: Uuid,
    /// The name of the policy to change, or the ID of the listener's copy. `None` creates a policy.
    pub(crate) policy: Option<&'a str>,
    pub(crate) spec: &'a PolicySpec,
    /// The expected version of the listener.
    pub(crate) expected: Version,
}

impl Change for PutSitePolicy<'_> {
    /// The listener's copy.
    type Output = IndexedPolicy;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (balancer, listener, mut draft) =
            transaction.draft_policies(self.listener, self.expected).await?;
        let index = self.policy.map(|policy| find_site_policy(&draft, &listener, policy)).transpose()?;
        let previous = index.map(|index| draft.after.policies.remove(index));
        let previous_name = previous.as_ref().map(|previous| previous.name.clone());
        let policy = transaction.build_policy(balancer.id, self.spec, previous).await?;
        let name = policy.name.clone();
        if previous_name.as_ref() != Some(&name) {
            ensure_free_name(&draft, &name)?;
        }
        insert_policy(&mut draft.after.policies, self.spec.position, index.unwrap_or(usize::MAX), policy)?;
        let site = transaction.finish_site(draft).await?;
        transaction.store_site(balancer, site)?;
        let key = keys::object(Kind::Listener, transaction.project, self.listener);
        let mut policies = transaction.records.written(&key)?.unwrap_or(listener).handling.policies;
        let index = find_policy(&policies, &name)?;
        Ok((index, policies.swap_remove(index)))
    }
}

/// Deletes a policy of a listener's site.
#[derive(Debug)]
pub(crate) struct DeleteSitePolicy<'a> {
    pub(crate) listener: Uuid,
    /// The policy's name, or the ID of the listener's copy.
    pub(crate) policy: &'a str,
    /// The expected version of the listener.
    pub(crate) expected: Version,
}

impl Change for DeleteSitePolicy<'_> {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (balancer, listener, mut draft) =
            transaction.draft_policies(self.listener, self.expected).await?;
        let index = find_site_policy(&draft, &listener, self.policy)?;
        draft.after.policies.remove(index);
        let site = transaction.finish_site(draft).await?;
        transaction.store_site(balancer, site)
    }
}

fn find_site_policy(
    draft: &SiteDraft,
    listener: &ListenerRecord,
    name_or_id: &str,
) -> Result<usize, EditError> {
    let policies = &listener.handling.policies;
    let name = &policies[find_policy(policies, name_or_id)?].name;
    let index = draft.before.policies.iter().position(|policy| policy.name == *name);
    index.ok_or_else(|| {
        precondition(format!("policy {} belongs to one listener; name that", quoted(name_or_id)))
    })
}

/// Copies are found by their name, so no listener may have it yet.
pub(super) fn ensure_free_name(draft: &SiteDraft, name: &str) -> Result<(), EditError> {
    if name.is_empty() {
        return Err(InvalidField::new("name", "nothing", "a name, which a site's policy needs").into());
    }
    let mut policies = draft.listeners.iter().flat_map(|listener| &listener.record.handling.policies);
    if policies.any(|policy| policy.name == name) { Err(name_taken(name)) } else { Ok(()) }
}

fn name_taken(name: &str) -> EditError {
    EditError::Service(Code::AlreadyExists, format!("the site already has a policy {}", quoted(name)))
}

impl Transaction<'_, '_> {
    /// Reads a listener and its load balancer, and begins a change of the site.
    async fn draft_policies(
        &mut self,
        listener: Uuid,
        expected: Version,
    ) -> Result<(Stored<BalancerRecord>, ListenerRecord, SiteDraft), EditError> {
        Box::pin(self.editor.release_gate.require("a policy of a whole site")).await?;
        let (_, record): (_, ListenerRecord) =
            self.object_at_version(Kind::Listener, listener, expected).await?;
        let site = self.site(record.balancer).await?.filter(|_| record.protocol.has_requests());
        let (balancer, before) =
            site.ok_or_else(|| precondition("the listener belongs to no site".to_owned()))?;
        self.usage.ensure_not_deleting(Kind::Balancer, balancer.id)?;
        let listeners = self.web_listeners(balancer.id).await?;
        Ok((balancer, record, SiteDraft { after: before.clone(), before, listeners }))
    }

    /// Refuses a listener's own policy that would be taken for a copy of its site's.
    pub(super) async fn ensure_not_site_policy(
        &mut self,
        balancer: Uuid,
        name: &str,
    ) -> Result<(), EditError> {
        let site = self.site(balancer).await?;
        let is_taken = site.is_some_and(|(_, site)| site.policies.iter().any(|policy| policy.name == name));
        if is_taken { Err(name_taken(name)) } else { Ok(()) }
    }

    /// Takes a policy from the site, because one listener's copy changes. The other copies stay as their own.
    pub(super) async fn leave_site(&mut self, balancer: Uuid, name: &str) -> Result<(), EditError> {
        let Some((balancer, mut site)) = self.site(balancer).await? else { return Ok(()) };
        let Some(index) = site.policies.iter().position(|policy| policy.name == name) else { return Ok(()) };
        site.policies.remove(index);
        self.store_site(balancer, site)
    }
}
