//! Finds conditions that make a policy non-public by requiring fixed values of restricted keys ("The meaning
//! of public" in the S3 user guide).

use crate::{condition::Condition, operator::SetQualifier, value::Value};

/// Keys that identify the caller, in lower case. The `s3:` keys refer to access points, which have their own
/// policies.
const KEYS: [&str; 12] = [
    "aws:principalaccount",
    "aws:principalarn",
    "aws:principalorgid",
    "aws:sourceaccount",
    "aws:sourcearn",
    "aws:sourceip",
    "aws:sourceowner",
    "aws:sourcevpc",
    "aws:sourcevpce",
    "aws:userid",
    "s3:dataaccesspointaccount",
    "s3:dataaccesspointarn",
];

impl Condition {
    /// Whether the condition holds only for specific callers.
    pub(crate) fn restricts_caller(&self) -> bool {
        let operator = &self.operator;
        let needs_key =
            !operator.is_negated && !operator.if_exists && operator.set != Some(SetQualifier::All);
        needs_key && KEYS.contains(&self.key.as_str()) && self.values.iter().all(Value::is_fixed)
    }
}

impl Value {
    fn is_fixed(&self) -> bool {
        match self {
            Self::Text(template, _) | Self::Arn(template) => template.is_fixed(),
            Self::Address(network) => !network.is_broad(),
            _ => false,
        }
    }
}
