//! `/security-groups`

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
    resource::{Call, Page, Resource, whole},
    rules,
    views::{Common, common},
};
use crate::api::Caller;

/// The group of ports for which none is named. Each project has one.
const USUAL: &str = "default";

/// Reads what a client wants of a security group. Its rules are created by themselves.
fn wanted(mut fields: Fields) -> Result<SecurityGroupSpec, Fault> {
    let spec = SecurityGroupSpec {
        name: fields.text("name")?,
        description: fields.text("description")?,
        notes: fields.notes(&[])?,
    };
    fields.end().map(|()| spec)
}

/// Makes the group that ports come into for which none is named, since clients expect it in each project, also before there are any. If it is
/// there already, or the caller may not, nothing happens.
async fn make_usual(call: &Call<'_>, project: &str) -> Option<SecurityGroup> {
    let caller = Caller::admit(&call.visit.request(()), Action::Write).ok()?;
    call.api.create_usual_group(&caller, project).await.ok()
}

impl Resource for SecurityGroup {
    const ONE: &'static str = "security_group";
    const ALL: &'static str = "security_groups";
    const MISSING: &'static str = "SecurityGroupNotFound";
    /// The rules of groups, by the ids of these.
    type Around = BTreeMap<String, Vec<Rule>>;

    fn common(&self) -> Common<'_> {
        common!(self)
    }

    fn own(&self, rules: &Self::Around, is_operator: bool) -> Value {
        let rules = rules.get(&self.id).map(Vec::as_slice).unwrap_or_default();
        let rules: Vec<Value> = rules.iter().map(|rule| whole(rule, &(), is_operator)).collect();
        json!({ "name": self.name, "stateful": true, "shared": false, "security_group_rules": rules })
    }

    async fn around(call: &Call<'_>, items: &[Self]) -> Result<Self::Around, Fault> {
        let rules = match items {
            [] => Vec::new(),
            [only] => rules::all(call, &only.id).await?,
            _ => rules::all(call, "").await?,
        };
        let mut by_group = Self::Around::new();
        for rule in rules {
            by_group.entry(rule.security_group_id.clone()).or_default().push(rule);
        }
        Ok(by_group)
    }

    async fn page(call: &Call<'_>, page_token: String) -> Result<Page<Self>, Fault> {
        let request = ListSecurityGroupsRequest { page_token, ..ListSecurityGroupsRequest::default() };
        let page = call.api.list_security_groups(call.visit.request(request)).await?.into_inner();
        let mut groups = page.security_groups;
        if !groups.iter().any(|group| group.name == USUAL) {
            groups.extend(make_usual(call, call.visit.project()).await);
        }
        Ok((groups, page.next_page_token))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetSecurityGroupRequest { project: String::new(), security_group: id };
        Ok(call.api.get_security_group(call.visit.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, project: String, fields: Fields) -> Result<Self, Fault> {
        let spec = wanted(fields)?;
        if spec.name.as_deref() == Some(USUAL) {
            make_usual(call, &project).await;
        }
        let spec = Some(spec);
        let request = CreateSecurityGroupRequest { project, spec, ..CreateSecurityGroupRequest::default() };
        Ok(call.api.create_security_group(call.visit.request(request)).await?.into_inner())
    }

    async fn update(call: &Call<'_>, id: String, fields: Fields) -> Result<Self, Fault> {
        let spec = wanted(fields)?;
        if spec.name.as_deref() == Some(USUAL) {
            make_usual(call, call.visit.project()).await;
        }
        let request = UpdateSecurityGroupRequest {
            project: String::new(),
            security_group: id,
            spec: Some(spec),
            expected_version: call.expected,
        };
        Ok(call.api.update_security_group(call.visit.request(request)).await?.into_inner())
    }

    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        let request = DeleteSecurityGroupRequest {
            project: String::new(),
            security_group: id,
            expected_version: call.expected,
        };
        call.api.delete_security_group(call.visit.request(request)).await?;
        Ok(())
    }
}
