//! Table and JSON output for policies. JSON uses the API's field names.

use fiberlb_proto::v1::{Policy, PolicyAction, PolicyRule, Pool, WeightedPool};
use photon_runtime::output::Row;
use serde::Serialize;

use crate::lb::{condition::format_rule, name_or_id, rewrite::RewriteRow};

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
    redirect_pool_id: String,
    redirect_url: String,
    redirect_prefix: String,
    redirect_http_code: u32,
    rules: Vec<RuleRow>,
    weighted_pools: Vec<WeightRow>,
    rewrite: Option<RewriteRow>,
    whole_site: bool,
    /// The rules as text, for the table only.
    #[serde(skip)]
    conditions: String,
    #[serde(skip)]
    outcome: String,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

#[derive(Debug, Serialize)]
struct WeightRow {
    pool: String,
    weight: u32,
}

impl PolicyRow {
    /// Describes a forwarding action with the names of its pools.
    pub(super) fn name_pools(&mut self, pools: &[Pool]) {
        let name =
            |id: &str| name_or_id(pools.iter().find(|pool| pool.id == id).map_or("", |pool| &pool.name), id);
        let shares: Vec<_> = self
            .weighted_pools
            .iter()
            .map(|share| format!("{}={}", name(&share.pool), share.weight))
            .collect();
        let target = match shares.len() {
            _ if self.redirect_pool_id.is_empty() => return,
            0 | 1 => format!("pool {}", name(&self.redirect_pool_id)),
            _ => format!("split {}", shares.join(",")),
        };
        self.outcome = self
            .rewrite
            .iter()
            .flat_map(RewriteRow::summary)
            .fold(target, |text, change| format!("{text}, {change}"));
    }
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
        let conditions: Vec<String> = policy.rules.iter().map(format_rule).collect();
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
            weighted_pools: policy
                .weighted_pools
                .into_iter()
                .map(|WeightedPool { pool, weight }| WeightRow { pool, weight })
                .collect(),
            rewrite: policy.rewrite.map(RewriteRow::from),
            whole_site: policy.whole_site,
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
            name_or_id(&self.name, &self.id),
            self.conditions.clone(),
            self.outcome.clone(),
            if self.admin_state_up { "on" } else { "off" }.to_owned(),
        ]
    }
}
