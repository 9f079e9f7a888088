//! gRPC handlers for the access rules of listeners. Password hashes are accepted but never returned.

use fiberlb_proto::v1::{
    AccessRule, CreateAccessRuleRequest, DeleteAccessRuleRequest, DeleteAccessRuleResponse,
    ListAccessRulesRequest, ListAccessRulesResponse, UpdateAccessRuleRequest,
    access_rules_server::AccessRules,
};
use metadata_store::Version;
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{Api, Caller, ResourceRef, require_spec, wire::saturating_i64};
use crate::{
    cidr::Cidr,
    editor::{DeleteAccessRule, PutAccessRule, Stored},
    metadata::{
        access::{AccessRuleRecord, LoginRecord},
        keys::Kind,
        records::{BalancerRecord, ListenerRecord},
    },
};

fn to_proto(
    listener: &ResourceRef,
    version: Version,
    record: AccessRuleRecord,
    whole_site: bool,
) -> AccessRule {
    let texts = |cidrs: &[Cidr]| cidrs.iter().map(ToString::to_string).collect();
    let rule = AccessRule {
        name: record.name,
        project_id: listener.project.clone(),
        listener_id: listener.id.to_string(),
        hosts: record.hosts,
        paths: record.paths,
        except_paths: record.except_paths,
        except_methods: record.except_methods,
        whole_site,
        allowed_cidrs: texts(&record.allowed_cidrs),
        denied_cidrs: texts(&record.denied_cidrs),
        no_login_cidrs: texts(&record.no_login_cidrs),
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        ..AccessRule::default()
    };
    match record.login {
        None => rule,
        Some(LoginRecord::Basic { users, user_header }) => AccessRule {
            users: users.into_keys().collect(),
            user_header: user_header.unwrap_or_default(),
            ..rule
        },
        Some(LoginRecord::Forward { pool, path, headers }) => {
            AccessRule { auth_pool_id: pool.to_string(), auth_path: path, auth_headers: headers, ..rule }
        }
    }
}

impl Api {
    async fn put_access_rule(
        &self,
        caller: &Caller,
        request: UpdateAccessRuleRequest,
        is_new: bool,
    ) -> Result<Response<AccessRule>, Status> {
        let UpdateAccessRuleRequest { project, listener, name, spec, expected_version, whole_site } = request;
        let resource = self.find(caller, &project, Kind::Listener, &listener).await?;
        let spec = require_spec(spec)?;
        let expected = Version(expected_version);
        let change = PutAccessRule {
            listener: resource.id,
            name: &name,
            spec: &spec,
            is_new,
            is_for_site: whole_site,
            expected,
        };
        let ((record, whole_site), version) =
            self.editor.edit(&resource.project, &caller.author(), &change).await?;
        Ok(Response::new(to_proto(&resource, version, record, whole_site)))
    }
}

#[tonic::async_trait]
impl AccessRules for Api {
    async fn create_access_rule(
        &self,
        request: Request<CreateAccessRuleRequest>,
    ) -> Result<Response<AccessRule>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let CreateAccessRuleRequest { project, listener, name, spec, whole_site } = request.into_inner();
        let request =
            UpdateAccessRuleRequest { project, listener, name, spec, expected_version: 0, whole_site };
        self.put_access_rule(&caller, request, true).await
    }

    async fn list_access_rules(
        &self,
        request: Request<ListAccessRulesRequest>,
    ) -> Result<Response<ListAccessRulesResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListAccessRulesRequest { project, listener } = request.into_inner();
        let resource = self.find(&caller, &project, Kind::Listener, &listener).await?;
        let stored: Stored<ListenerRecord> =
            self.editor.object(Kind::Listener, &resource.project, resource.id).await?;
        let records = stored.record.handling.access_rules.into_iter();
        let balancer: Stored<BalancerRecord> =
            self.editor.object(Kind::Balancer, &resource.project, stored.record.balancer).await?;
        let site_rules = balancer.record.site.unwrap_or_default().access_rules;
        let describe = |record: AccessRuleRecord| {
            let whole_site = site_rules.iter().any(|rule| rule.name == record.name);
            to_proto(&resource, stored.version, record, whole_site)
        };
        let rules = records.map(describe).collect();
        Ok(Response::new(ListAccessRulesResponse { rules }))
    }

    async fn update_access_rule(
        &self,
        request: Request<UpdateAccessRuleRequest>,
    ) -> Result<Response<AccessRule>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        self.put_access_rule(&caller, request.into_inner(), false).await
    }

    async fn delete_access_rule(
        &self,
        request: Request<DeleteAccessRuleRequest>,
    ) -> Result<Response<DeleteAccessRuleResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteAccessRuleRequest { project, listener, name, expected_version, whole_site } =
            request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Listener, &listener).await?;
        let change = DeleteAccessRule {
            listener: id,
            name: &name,
            is_for_site: whole_site,
            expected: Version(expected_version),
        };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteAccessRuleResponse { version: version.0 }))
    }
}
