//! Security groups and their rules.

use metadata_store::{Record, StoreError, Version};
use photon_records::Listed;
use photon_runtime::Action;
use prismnet_proto::v1::{
    AddRulesRequest, AddRulesResponse, CreateSecurityGroupRequest, DeleteRuleRequest, DeleteRuleResponse,
    DeleteSecurityGroupRequest, DeleteSecurityGroupResponse, Direction, GetRuleRequest,
    GetSecurityGroupRequest, ListRulesRequest, ListRulesResponse, ListSecurityGroupsRequest,
    ListSecurityGroupsResponse, Rule, SecurityGroup, UpdateRuleRequest, UpdateSecurityGroupRequest,
    security_groups_server::SecurityGroups,
};
use tonic::{Code, Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller, ResourceRef, require_spec, wire};
use crate::{
    editor::{
        AddRules, CreateDefaultGroup, CreateGroup, DeleteGroup, DeleteRule, DescribeRule, EditError, Stored,
        UpdateGroup,
    },
    metadata::{
        keys::{self, Kind},
        records::{GroupRecord, RuleRecord, RulesRecord},
    },
};

/// Adds a rule to the audit entry, such as `tcp:5432 from 10.0.0.0/8`.
fn audit_rule(rule: &Rule) {
    let protocol = match rule.protocol {
        None => "any".to_owned(),
        Some(1 | 58) => "icmp".to_owned(),
        Some(6) => "tcp".to_owned(),
        Some(17) => "udp".to_owned(),
        Some(number) => number.to_string(),
    };
    let ports = match (rule.port_range_min, rule.port_range_max) {
        (Some(first), Some(last)) if first != last => format!(":{first}-{last}"),
        (Some(first), _) => format!(":{first}"),
        (None, _) => String::new(),
    };
    let direction = if rule.direction() == Direction::Egress { "to" } else { "from" };
    let peers = [&rule.remote_ip_prefix, &rule.remote_group_id, &rule.remote_address_group_id];
    let peer = peers.into_iter().find(|peer| !peer.is_empty()).map_or("anywhere", String::as_str);
    photon_runtime::audit::current()
        .add_resource("traffic", &format!("{protocol}{ports} {direction} {peer}"));
}

/// Decodes a record of rules, taking the group's ID from its key.
fn decode_rules(entry: &Record) -> Result<Vec<Rule>, StoreError> {
    let Some(keys::RecordKey::Rules(group, _)) = keys::parse_record_key(&entry.key) else {
        return Err(StoreError::corrupt(&entry.key, "not a key of security group rules"));
    };
    let page: RulesRecord = entry.decode()?;
    let project = keys::project_of(&entry.key);
    let rule = |(id, record): (&Uuid, &RuleRecord)| {
        let version = page.version_of(*id, entry.version);
        let record = record.clone();
        wire::rule(group, Stored { project: project.to_owned(), id: *id, version, record })
    };
    Ok(page.rules.iter().map(rule).collect())
}

impl Api {
    /// Finds a rule by ID and returns it with its group's ID. A caller with access to all projects may omit
    /// the project.
    async fn find_rule(
        &self,
        caller: &Caller,
        project: &str,
        name_or_id: &str,
    ) -> Result<(Uuid, Stored<RuleRecord>), Status> {
        let resolved_project = self.projects.resolve(caller, project).await?;
        let id = self.editor.resolve_id(Kind::Rule, &resolved_project, name_or_id).await?;
        let spans_projects = caller.spans_projects(project);
        Ok(self.editor.rule((!spans_projects).then_some(resolved_project.as_str()), id).await?)
    }

    /// Finds a security group. A project's `default` group is created on first use.
    pub(super) async fn find_group(
        &self,
        caller: &Caller,
        project: &str,
        name_or_id: &str,
    ) -> Result<ResourceRef, Status> {
        match self.find(caller, project, Kind::Group, name_or_id).await {
            Err(status) if status.code() == Code::NotFound && name_or_id == "default" => {
                match self.create_default_group(caller, project).await {
                    Err(status) if status.code() != Code::AlreadyExists => Err(status),
                    _ => self.find(caller, project, Kind::Group, name_or_id).await,
                }
            }
            result => result,
        }
    }

    /// Creates the project's `default` group. Otherwise it is created with the first port that specifies no
    /// group.
    pub(super) async fn create_default_group(
        &self,
        caller: &Caller,
        project: &str,
    ) -> Result<SecurityGroup, Status> {
        let project = self.projects.resolve(caller, project).await?;
        let ((id, record), version) =
            self.editor.edit(&project, &caller.author(), &CreateDefaultGroup).await?;
        Ok(wire::group(Stored { project, id, version, record }))
    }
}

#[tonic::async_trait]
impl SecurityGroups for Api {
    async fn create_security_group(
        &self,
        request: Request<CreateSecurityGroupRequest>,
    ) -> Result<Response<SecurityGroup>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let CreateSecurityGroupRequest { project, spec, rules, without_egress } = request.into_inner();
        let project = self.projects.resolve(&caller, &project).await?;
        let spec = require_spec(spec)?;
        let change = CreateGroup { spec: &spec, rules: &rules, without_egress };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::group(Stored { project, id, version, record })))
    }

    async fn get_security_group(
        &self,
        request: Request<GetSecurityGroupRequest>,
    ) -> Result<Response<SecurityGroup>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetSecurityGroupRequest { project, security_group } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Group, &security_group).await?;
        let stored = self.editor.object(Kind::Group, &project, id).await?;
        Ok(Response::new(wire::group(stored)))
    }

    async fn list_security_groups(
        &self,
        request: Request<ListSecurityGroupsRequest>,
    ) -> Result<Response<ListSecurityGroupsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListSecurityGroupsRequest { project, page_size, page_token } = request.into_inner();
        let page = (page_size, page_token.as_str());
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::Group, &project), page, |_: &GroupRecord| true).await?;
        let security_groups = items.into_iter().map(wire::group).collect();
        Ok(Response::new(ListSecurityGroupsResponse { security_groups, next_page_token }))
    }

    async fn update_security_group(
        &self,
        request: Request<UpdateSecurityGroupRequest>,
    ) -> Result<Response<SecurityGroup>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateSecurityGroupRequest { project, security_group, spec, expected_version } =
            request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Group, &security_group).await?;
        let spec = require_spec(spec)?;
        let change = UpdateGroup { id, spec: &spec, expected: Version(expected_version) };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::group(Stored { project, id, version, record })))
    }

    async fn delete_security_group(
        &self,
        request: Request<DeleteSecurityGroupRequest>,
    ) -> Result<Response<DeleteSecurityGroupResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteSecurityGroupRequest { project, security_group, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Group, &security_group).await?;
        let change = DeleteGroup { id, expected: Version(expected_version) };
        let version = self.delete_all(&project, &caller, &change).await?;
        Ok(Response::new(DeleteSecurityGroupResponse { version: version.0 }))
    }

    async fn add_rules(
        &self,
        request: Request<AddRulesRequest>,
    ) -> Result<Response<AddRulesResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let AddRulesRequest { project, security_group, rules } = request.into_inner();
        let ResourceRef { project, id: group } = self.find_group(&caller, &project, &security_group).await?;
        let change = AddRules { group, rules: &rules };
        let (created, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        let rule = |(id, record)| wire::rule(group, Stored { project: project.clone(), id, version, record });
        let rules: Vec<_> = created.into_iter().map(rule).collect();
        rules.iter().for_each(audit_rule);
        Ok(Response::new(AddRulesResponse { rules }))
    }

    async fn get_rule(&self, request: Request<GetRuleRequest>) -> Result<Response<Rule>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetRuleRequest { project, rule } = request.into_inner();
        let (group, stored) = self.find_rule(&caller, &project, &rule).await?;
        Ok(Response::new(wire::rule(group, stored)))
    }

    async fn list_rules(
        &self,
        request: Request<ListRulesRequest>,
    ) -> Result<Response<ListRulesResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListRulesRequest { project, security_group, page_size, page_token } = request.into_inner();
        let prefix = match security_group.as_str() {
            "" => keys::kind_prefix(Kind::Rule, self.projects.scope(&caller, &project).await?.as_deref()),
            name_or_id => {
                let ResourceRef { project, id } =
                    self.find(&caller, &project, Kind::Group, name_or_id).await?;
                // A missing group must give `NotFound`, not an empty list.
                self.editor.object::<GroupRecord>(Kind::Group, &project, id).await?;
                keys::rules(&project, id)
            }
        };
        let page = (page_size, page_token.as_str());
        let result = photon_records::page_of_parts(self.editor.store(), &prefix, page, decode_rules).await;
        let Listed { items: rules, next_page_token } = result.map_err(EditError::from)?;
        Ok(Response::new(ListRulesResponse { rules, next_page_token }))
    }

    async fn update_rule(&self, request: Request<UpdateRuleRequest>) -> Result<Response<Rule>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateRuleRequest { project, rule, description } = request.into_inner();
        let (group, stored) = self.find_rule(&caller, &project, &rule).await?;
        let change = DescribeRule { group, id: stored.id, description: &description };
        let (record, version) = self.editor.edit(&stored.project, &caller.author(), &change).await?;
        Ok(Response::new(wire::rule(group, Stored { version, record, ..stored })))
    }

    async fn delete_rule(
        &self,
        request: Request<DeleteRuleRequest>,
    ) -> Result<Response<DeleteRuleResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteRuleRequest { project, rule } = request.into_inner();
        let (group, stored) = self.find_rule(&caller, &project, &rule).await?;
        let project = stored.project.clone();
        let id = stored.id;
        audit_rule(&wire::rule(group, stored));
        let ((), version) = self.editor.edit(&project, &caller.author(), &DeleteRule { group, id }).await?;
        Ok(Response::new(DeleteRuleResponse { version: version.0 }))
    }
}
