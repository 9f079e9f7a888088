//! gRPC handlers for the L7 policies of listeners.

use fiberlb_proto::v1::{
    CompareType, CreatePolicyRequest, DeletePolicyRequest, DeletePolicyResponse, GetPolicyRequest,
    ListPoliciesRequest, ListPoliciesResponse, Policy, PolicyAction, PolicyRule, RuleType,
    UpdatePolicyRequest, WeightedPool, policies_server::Policies,
};
use metadata_store::Version;
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{
    Api, Caller, ResourceRef, require_spec,
    wire::{self, notes, saturating_i64},
};
use crate::{
    editor::{
        CreatePolicy, DeletePolicy, DeleteSitePolicy, PutSitePolicy, Stored, UpdatePolicy, find_policy,
    },
    metadata::{
        handling::{ActionRecord, Comparison, PartRecord, PolicyRecord, RuleRecord},
        keys::Kind,
        records::{BalancerRecord, ListenerRecord},
    },
};

/// Converts a policy record. `index` is its zero-based position in the listener.
pub(super) fn policy_to_proto(
    listener: &ResourceRef,
    version: Version,
    index: usize,
    record: PolicyRecord,
) -> Policy {
    let mut policy = Policy {
        id: record.id.to_string(),
        project_id: listener.project.clone(),
        listener_id: listener.id.to_string(),
        name: record.name,
        description: record.description,
        admin_state_up: record.is_enabled,
        position: u32::try_from(index + 1).unwrap_or(u32::MAX),
        rules: record
            .rules
            .into_iter()
            .map(|stored| rule_to_proto(stored, record.stamp.created_unix_ms))
            .collect(),
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        notes: notes(record.notes),
        ..Policy::default()
    };
    let action = match record.action {
        ActionRecord::Reject => PolicyAction::Reject,
        ActionRecord::RedirectToUrl { url, status } => {
            policy.redirect_url = url;
            policy.redirect_http_code = status.into();
            PolicyAction::RedirectToUrl
        }
        ActionRecord::RedirectPrefix { prefix, status } => {
            policy.redirect_prefix = prefix;
            policy.redirect_http_code = status.into();
            PolicyAction::RedirectPrefix
        }
        ActionRecord::Forward { pools, rewrite } => {
            policy.redirect_pool_id = pools.first().map(|share| share.pool.to_string()).unwrap_or_default();
            policy.weighted_pools = pools
                .iter()
                .map(|share| WeightedPool { pool: share.pool.to_string(), weight: share.weight })
                .collect();
            policy.rewrite = wire::rewrite(&rewrite);
            PolicyAction::RedirectToPool
        }
        ActionRecord::RedirectToPool { pool } => {
            policy.redirect_pool_id = pool.to_string();
            PolicyAction::RedirectToPool
        }
    };
    policy.action = action.into();
    policy
}

fn rule_to_proto(record: RuleRecord, policy_created_unix_ms: u64) -> PolicyRule {
    let [created_unix_ms, updated_unix_ms] =
        record.times_unix_ms.unwrap_or([policy_created_unix_ms; 2]).map(saturating_i64);
    let (kind, key) = match record.part {
        PartRecord::HostName => (RuleType::HostName, String::new()),
        PartRecord::Path => (RuleType::Path, String::new()),
        PartRecord::FileType => (RuleType::FileType, String::new()),
        PartRecord::Header(name) => (RuleType::Header, name),
        PartRecord::Cookie(name) => (RuleType::Cookie, name),
        PartRecord::HasCertificate => (RuleType::SslConnHasCert, String::new()),
        PartRecord::VerifyResult => (RuleType::SslVerifyResult, String::new()),
        PartRecord::SubjectField(name) => (RuleType::SslDnField, name),
    };
    let compare_type = match record.comparison {
        Comparison::EqualTo => CompareType::EqualTo,
        Comparison::StartsWith => CompareType::StartsWith,
        Comparison::EndsWith => CompareType::EndsWith,
        Comparison::Contains => CompareType::Contains,
        Comparison::Regex => CompareType::Regex,
    };
    PolicyRule {
        id: record.id.to_string(),
        r#type: kind.into(),
        compare_type: compare_type.into(),
        key,
        value: record.value,
        invert: record.is_inverted,
        created_unix_ms,
        updated_unix_ms,
        admin_state_up: Some(record.is_enabled),
        notes: notes(record.notes),
    }
}

impl Api {
    /// Resolves a listener, and returns its policies with their records.
    async fn listener_policies(
        &self,
        caller: &Caller,
        project: &str,
        name_or_id: &str,
    ) -> Result<(Vec<PolicyRecord>, Vec<Policy>), Status> {
        let resource = self.find(caller, project, Kind::Listener, name_or_id).await?;
        let listener: Stored<ListenerRecord> =
            self.editor.object(Kind::Listener, &resource.project, resource.id).await?;
        let records = listener.record.handling.policies;
        let mut site_policies = Vec::new();
        if !records.is_empty() {
            let balancer: Stored<BalancerRecord> =
                self.editor.object(Kind::Balancer, &resource.project, listener.record.balancer).await?;
            site_policies = balancer.record.site.unwrap_or_default().policies;
        }
        let to_proto = |(index, record): (usize, &PolicyRecord)| Policy {
            whole_site: site_policies.iter().any(|policy| policy.name == record.name),
            ..policy_to_proto(&resource, listener.version, index, record.clone())
        };
        let policies = records.iter().enumerate().map(to_proto).collect();
        Ok((records, policies))
    }
}

#[tonic::async_trait]
impl Policies for Api {
    async fn create_policy(&self, request: Request<CreatePolicyRequest>) -> Result<Response<Policy>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let CreatePolicyRequest { project, listener, spec, whole_site } = request.into_inner();
        let resource = self.find(&caller, &project, Kind::Listener, &listener).await?;
        let spec = &require_spec(spec)?;
        let listener = resource.id;
        let ((index, record), version) = if whole_site {
            let change = PutSitePolicy { listener, policy: None, spec, expected: Version::ABSENT };
            self.editor.edit(&resource.project, &caller.author(), &change).await?
        } else {
            self.editor.edit(&resource.project, &caller.author(), &CreatePolicy { listener, spec }).await?
        };
        Ok(Response::new(Policy { whole_site, ..policy_to_proto(&resource, version, index, record) }))
    }

    async fn get_policy(&self, request: Request<GetPolicyRequest>) -> Result<Response<Policy>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetPolicyRequest { project, listener, policy } = request.into_inner();
        let (records, mut policies) = self.listener_policies(&caller, &project, &listener).await?;
        Ok(Response::new(policies.swap_remove(find_policy(&records, &policy)?)))
    }

    async fn list_policies(
        &self,
        request: Request<ListPoliciesRequest>,
    ) -> Result<Response<ListPoliciesResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListPoliciesRequest { project, listener } = request.into_inner();
        let (_, policies) = self.listener_policies(&caller, &project, &listener).await?;
        Ok(Response::new(ListPoliciesResponse { policies }))
    }

    async fn update_policy(&self, request: Request<UpdatePolicyRequest>) -> Result<Response<Policy>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdatePolicyRequest { project, listener, policy, spec, expected_version, whole_site } =
            request.into_inner();
        let resource = self.find(&caller, &project, Kind::Listener, &listener).await?;
        let spec = &require_spec(spec)?;
        let listener = resource.id;
        let expected = Version(expected_version);
        let ((index, record), version) = if whole_site {
            let change = PutSitePolicy { listener, policy: Some(&policy), spec, expected };
            self.editor.edit(&resource.project, &caller.author(), &change).await?
        } else {
            let change = UpdatePolicy { listener, policy: &policy, spec, expected };
            self.editor.edit(&resource.project, &caller.author(), &change).await?
        };
        Ok(Response::new(Policy { whole_site, ..policy_to_proto(&resource, version, index, record) }))
    }

    async fn delete_policy(
        &self,
        request: Request<DeletePolicyRequest>,
    ) -> Result<Response<DeletePolicyResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeletePolicyRequest { project, listener, policy, expected_version, whole_site } =
            request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Listener, &listener).await?;
        let expected = Version(expected_version);
        let ((), version) = if whole_site {
            let change = DeleteSitePolicy { listener: id, policy: &policy, expected };
            self.editor.edit(&project, &caller.author(), &change).await?
        } else {
            let change = DeletePolicy { listener: id, policy: &policy, expected };
            self.editor.edit(&project, &caller.author(), &change).await?
        };
        Ok(Response::new(DeletePolicyResponse { version: version.0 }))
    }
}
