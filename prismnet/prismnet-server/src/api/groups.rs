//! Security groups and their rules.

use metadata_store::{Record, StoreError, Version};
use photon_records::Listed;
use photon_runtime::Action;
use prismnet_proto::v1::{
    AddRulesRequest, AddRulesResponse, CreateSecurityGroupRequest, DeleteRuleRequest, DeleteRuleResponse,
    DeleteSecurityGroupRequest, DeleteSecurityGroupResponse, GetRuleRequest, GetSecurityGroupRequest,
    ListRulesRequest, ListRulesResponse, ListSecurityGroupsRequest, ListSecurityGroupsResponse, Rule,
    SecurityGroup, UpdateSecurityGroupRequest, security_groups_server::SecurityGroups,
};
use tonic::{Code, Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller, Place, given, wire};
use crate::{
    editor::{
        AddRules, CreateGroup, CreateUsualGroup, DeleteGroup, DeleteRule, EditError, Stored, UpdateGroup,
    },
    metadata::{
        keys::{self, Kind},
        records::{GroupRecord, RuleRecord, RulesRecord},
    },
};

/// The rules in a record, whose group is in its key.
fn rules(found: &Record) -> Result<Vec<Rule>, StoreError> {
    let Some(keys::Place::Rules(group, _)) = keys::place(&found.key) else {
        return Err(StoreError::corrupt(&found.key, "it is not the key of rules"));
    };
    let (page, project): (RulesRecord, _) = (found.decode()?, keys::project_of(&found.key));
    let rule = |(id, record): (&Uuid, &RuleRecord)| {
        let (version, record) = (page.version_of(*id, found.version), record.clone());
        wire::rule(group, Stored { project: project.to_owned(), id: *id, version, record })
    };
    Ok(page.rules.iter().map(rule).collect())
}

impl Api {
    /// Finds a rule by its id, and its group. Who may know of all projects need not say in which one it is.
    async fn rule(
        &self,
        caller: &Caller,
        project: &str,
        named: &str,
    ) -> Result<(Uuid, Stored<RuleRecord>), Status> {
        let own = self.projects.resolve(caller, project).await?;
        let id = self.editor.id(Kind::Rule, &own, named).await?;
        let is_anywhere = caller.spans_projects(project);
        Ok(self.editor.rule((!is_anywhere).then_some(own.as_str()), id).await?)
    }

    /// Finds a group. Every project has one called `default` as soon as somebody asks for it.
    pub(super) async fn find_group(
        &self,
        caller: &Caller,
        project: &str,
        named: &str,
    ) -> Result<Place, Status> {
        match self.find(caller, project, Kind::Group, named).await {
            Err(status) if status.code() == Code::NotFound && named == "default" => {
                match self.create_usual_group(caller, project).await {
                    Err(status) if status.code() != Code::AlreadyExists => Err(status),
                    _ => self.find(caller, project, Kind::Group, named).await,
                }
            }
            found => found,
        }
    }

    /// Creates the group that ports come into for which none is named. Otherwise the first one of them does.
    pub(super) async fn create_usual_group(
        &self,
        caller: &Caller,
        project: &str,
    ) -> Result<SecurityGroup, Status> {
        let project = self.projects.resolve(caller, project).await?;
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &CreateUsualGroup).await?;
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
        let (project, spec) = (self.projects.resolve(&caller, &project).await?, given(spec)?);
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
        let Place { project, id } = self.find(&caller, &project, Kind::Group, &security_group).await?;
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
        let Place { project, id } = self.find(&caller, &project, Kind::Group, &security_group).await?;
        let spec = given(spec)?;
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
        let Place { project, id } = self.find(&caller, &project, Kind::Group, &security_group).await?;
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
        let Place { project, id: group } = self.find_group(&caller, &project, &security_group).await?;
        let change = AddRules { group, rules: &rules };
        let (made, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        let rule = |(id, record)| wire::rule(group, Stored { project: project.clone(), id, version, record });
        Ok(Response::new(AddRulesResponse { rules: made.into_iter().map(rule).collect() }))
    }

    async fn get_rule(&self, request: Request<GetRuleRequest>) -> Result<Response<Rule>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetRuleRequest { project, rule } = request.into_inner();
        let (group, stored) = self.rule(&caller, &project, &rule).await?;
        Ok(Response::new(wire::rule(group, stored)))
    }

    async fn list_rules(
        &self,
        request: Request<ListRulesRequest>,
    ) -> Result<Response<ListRulesResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListRulesRequest { project, security_group, page_size, page_token } = request.into_inner();
        let prefix = match security_group.as_str() {
            "" => keys::all(Kind::Rule, self.projects.scope(&caller, &project).await?.as_deref()),
            named => {
                let Place { project, id } = self.find(&caller, &project, Kind::Group, named).await?;
                // A group without rules is another answer than none.
                self.editor.object::<GroupRecord>(Kind::Group, &project, id).await?;
                keys::rules(&project, id)
            }
        };
        let page = (page_size, page_token.as_str());
        let listed = photon_records::page_of_parts(self.editor.store(), &prefix, page, rules).await;
        let Listed { items: rules, next_page_token } = listed.map_err(EditError::from)?;
        Ok(Response::new(ListRulesResponse { rules, next_page_token }))
    }

    async fn delete_rule(
        &self,
        request: Request<DeleteRuleRequest>,
    ) -> Result<Response<DeleteRuleResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteRuleRequest { project, rule } = request.into_inner();
        let (group, Stored { project, id, .. }) = self.rule(&caller, &project, &rule).await?;
        let ((), version) = self.editor.edit(&project, &caller.author(), &DeleteRule { group, id }).await?;
        Ok(Response::new(DeleteRuleResponse { version: version.0 }))
    }
}
