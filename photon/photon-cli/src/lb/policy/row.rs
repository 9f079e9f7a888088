//! Policies as rows of tables and as JSON with the API's own names.

use fiberlb_proto::v1::{Policy, PolicyAction, PolicyRule};
use photon_runtime::output::Row;
use serde::Serialize;

use crate::lb::{called, condition::words};

#[derive(Debug, Serialize)]
struct RuleRow {
    id: String,
    r#type: &'static str,
    compare_type: &'static str,
    key: String,
    value: String,
    invert: bool,
    admin_state_up: bool,
}

impl From<PolicyRule> for RuleRow {
    fn from(rule: PolicyRule) -> Self {
        Self {
            r#type: rule.r#type().as_str_name().trim_start_matches("RULE_TYPE_"),
            compare_type: rule.compare_type().as_str_name().trim_start_matches("COMPARE_TYPE_"),
            admin_state_up: rule.admin_state_up.unwrap_or(true),
            id: rule.id,
            key: rule.key,
            value: rule.value,
            invert: rule.invert,
        }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct PolicyRow {
    id: String,
    project_id: String,
    listener_id: String,
    name: String,
    description: String,
    admin_state_up: bool,
    position: u32,
    action: &'static str,
    pub(super) redirect_pool_id: String,
    redirect_url: String,
    redirect_prefix: String,
    redirect_http_code: u32,
    rules: Vec<RuleRow>,
    /// For people.
    #[serde(skip)]
    conditions: String,
    #[serde(skip)]
    pub(super) outcome: String,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

impl From<Policy> for PolicyRow {
    fn from(policy: Policy) -> Self {
        let outcome = match policy.action() {
            PolicyAction::Unspecified => String::new(),
            PolicyAction::Reject => "403".to_owned(),
            PolicyAction::RedirectToPool => format!("pool {}", policy.redirect_pool_id),
            PolicyAction::RedirectToUrl => format!("{} {}", policy.redirect_http_code, policy.redirect_url),
            PolicyAction::RedirectPrefix => {
                let prefix = policy.redirect_prefix.trim_end_matches('/');
                format!("{} {prefix}/…", policy.redirect_http_code)
            }
        };
        let conditions: Vec<String> = policy.rules.iter().map(words).collect();
        Self {
            action: policy.action().as_str_name().trim_start_matches("POLICY_ACTION_"),
            conditions: conditions.join(" and "),
            outcome,
            id: policy.id,
            project_id: policy.project_id,
            listener_id: policy.listener_id,
            name: policy.name,
            description: policy.description,
            admin_state_up: policy.admin_state_up,
            position: policy.position,
            redirect_pool_id: policy.redirect_pool_id,
            redirect_url: policy.redirect_url,
            redirect_prefix: policy.redirect_prefix,
            redirect_http_code: policy.redirect_http_code,
            rules: policy.rules.into_iter().map(RuleRow::from).collect(),
            version: policy.version,
            created_unix_ms: policy.created_unix_ms,
            updated_unix_ms: policy.updated_unix_ms,
            updated_by: policy.updated_by,
        }
    }
}

impl Row for PolicyRow {
    const COLUMNS: &'static [&'static str] = &["POSITION", "POLICY", "IF", "THEN", "STATE"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.position.to_string(),
            called(&self.name, &self.id),
            self.conditions.clone(),
            self.outcome.clone(),
            if self.admin_state_up { "on" } else { "off" }.to_owned(),
        ]
    }
}
