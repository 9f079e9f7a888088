//! Finds conditions that make a policy non-public by requiring fixed values of restricted keys ("The meaning of public" in the S3 user
//! guide).

use crate::{condition::Condition, operator::Set, value::Value};

/// In lower case. `s3:` keys are those of access points, which have policies of their own.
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
    /// Whether it holds for certain callers alone.
    pub(crate) fn fixes_caller(&self) -> bool {
        let operator = &self.operator;
        let needs_key = !operator.is_negated && !operator.if_exists && operator.set != Some(Set::All);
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
