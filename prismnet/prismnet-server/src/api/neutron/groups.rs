//! Neutron's `/security-groups` endpoints.

use std::collections::BTreeMap;

use photon_runtime::Action;
use prismnet_proto::v1::{
    CreateSecurityGroupRequest, DeleteSecurityGroupRequest, GetSecurityGroupRequest,
    ListSecurityGroupsRequest, Rule, SecurityGroup, SecurityGroupSpec, UpdateSecurityGroupRequest,
    security_groups_server::SecurityGroups as _,
};
use serde_json::{Value, json};

use super::{
    fault::Fault,
    fields::Fields,
    resource::{Call, Page, Resource, render_resource},
    rules,
    views::{Common, common},
};
use crate::api::Caller;

/// The name of each project's group for ports that specify none.
const DEFAULT_GROUP: &str = "default";

/// Parses a security group's attributes. Rules are created by separate requests.
fn parse_spec(mut fields: Fields) -> Result<SecurityGroupSpec, Fault> {
    let spec = SecurityGroupSpec {
        name: fields.text("name")?,
        description: fields.text("description")?,
        notes: fields.notes(&[])?,
    };
    fields.end().map(|()| spec)
}

/// Creates the default group, which clients expect even in a project without ports. Does nothing if it exists
/// or the caller lacks permission.
async fn ensure_default_group(call: &Call<'_>, project: &str) -> Option<SecurityGroup> {
    let caller = Caller::admit(&call.context.request(()), Action::Write).ok()?;
    call.api.create_default_group(&caller, project).await.ok()
}

impl Resource for SecurityGroup {
    const SINGULAR: &'static str = "security_group";
    const PLURAL: &'static str = "security_groups";
    const NOT_FOUND: &'static str = "SecurityGroupNotFound";
    /// Rules by security group ID.
    type Related = BTreeMap<String, Vec<Rule>>;

    fn common(&self) -> Common<'_> {
        common!(self)
    }

    fn attributes(&self, rules: &Self::Related, is_operator: bool) -> Value {
        let rules = rules.get(&self.id).map(Vec::as_slice).unwrap_or_default();
        let rules: Vec<Value> = rules.iter().map(|rule| render_resource(rule, &(), is_operator)).collect();
        json!({ "name": self.name, "stateful": true, "shared": false, "security_group_rules": rules })
    }

    async fn load_related(call: &Call<'_>, items: &[Self]) -> Result<Self::Related, Fault> {
        let rules = match items {
            [] => Vec::new(),
            [only] => rules::list_all(call, &only.id).await?,
            _ => rules::list_all(call, "").await?,
        };
        let mut by_group = Self::Related::new();
        for rule in rules {
            by_group.entry(rule.security_group_id.clone()).or_default().push(rule);
        }
        Ok(by_group)
    }

    async fn page(call: &Call<'_>, page_token: String) -> Result<Page<Self>, Fault> {
        let request = ListSecurityGroupsRequest { page_token, ..ListSecurityGroupsRequest::default() };
        let page = call.api.list_security_groups(call.context.request(request)).await?.into_inner();
        let mut groups = page.security_groups;
        if !groups.iter().any(|group| group.name == DEFAULT_GROUP) {
            groups.extend(ensure_default_group(call, call.context.project()).await);
        }
        Ok((groups, page.next_page_token))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetSecurityGroupRequest { project: String::new(), security_group: id };
        Ok(call.api.get_security_group(call.context.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, project: String, fields: Fields) -> Result<Self, Fault> {
        let spec = parse_spec(fields)?;
        if spec.name.as_deref() == Some(DEFAULT_GROUP) {
            ensure_default_group(call, &project).await;
        }
        let spec = Some(spec);
        let request = CreateSecurityGroupRequest { project, spec, ..CreateSecurityGroupRequest::default() };
        Ok(call.api.create_security_group(call.context.request(request)).await?.into_inner())
    }

    async fn update(call: &Call<'_>, id: String, fields: Fields) -> Result<Self, Fault> {
        let spec = parse_spec(fields)?;
        if spec.name.as_deref() == Some(DEFAULT_GROUP) {
            ensure_default_group(call, call.context.project()).await;
        }
        let request = UpdateSecurityGroupRequest {
            project: String::new(),
            security_group: id,
            spec: Some(spec),
            expected_version: call.expected_version,
        };
        Ok(call.api.update_security_group(call.context.request(request)).await?.into_inner())
    }

    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        let request = DeleteSecurityGroupRequest {
            project: String::new(),
            security_group: id,
            expected_version: call.expected_version,
        };
        call.api.delete_security_group(call.context.request(request)).await?;
        Ok(())
    }
}
