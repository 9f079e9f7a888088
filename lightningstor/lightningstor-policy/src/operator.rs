//! Operators of conditions ("IAM JSON policy elements: Condition operators" in the IAM user guide).

use std::cmp::Ordering;

/// A condition operator with its prefix and suffix, such as `ForAnyValue:StringNotLikeIfExists`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Operator {
    pub(crate) set: Option<SetQualifier>,
    pub(crate) comparison: Comparison,
    pub(crate) is_negated: bool,
    /// Whether the condition holds when the key is absent.
    pub(crate) if_exists: bool,
}

/// The `ForAllValues` or `ForAnyValue` prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SetQualifier {
    All,
    Any,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Comparison {
    Text,
    TextIgnoreCase,
    Pattern,
    Number(Order),
    Date(Order),
    Bool,
    Binary,
    Address,
    Arn,
    /// Whether the key is absent.
    Absence,
}

/// The required ordering of the request's value relative to the policy's.
pub(crate) type Order = fn(Ordering) -> bool;

/// Each operator's name, its comparison, and whether it is negated.
const OPERATORS: [(&str, Comparison, bool); 27] = [
    ("StringEquals", Comparison::Text, false),
    ("StringNotEquals", Comparison::Text, true),
    ("StringEqualsIgnoreCase", Comparison::TextIgnoreCase, false),
    ("StringNotEqualsIgnoreCase", Comparison::TextIgnoreCase, true),
    ("StringLike", Comparison::Pattern, false),
    ("StringNotLike", Comparison::Pattern, true),
    ("NumericEquals", Comparison::Number(Ordering::is_eq), false),
    ("NumericNotEquals", Comparison::Number(Ordering::is_eq), true),
    ("NumericLessThan", Comparison::Number(Ordering::is_lt), false),
    ("NumericLessThanEquals", Comparison::Number(Ordering::is_le), false),
    ("NumericGreaterThan", Comparison::Number(Ordering::is_gt), false),
    ("NumericGreaterThanEquals", Comparison::Number(Ordering::is_ge), false),
    ("DateEquals", Comparison::Date(Ordering::is_eq), false),
    ("DateNotEquals", Comparison::Date(Ordering::is_eq), true),
    ("DateLessThan", Comparison::Date(Ordering::is_lt), false),
    ("DateLessThanEquals", Comparison::Date(Ordering::is_le), false),
    ("DateGreaterThan", Comparison::Date(Ordering::is_gt), false),
    ("DateGreaterThanEquals", Comparison::Date(Ordering::is_ge), false),
    ("Bool", Comparison::Bool, false),
    ("BinaryEquals", Comparison::Binary, false),
    ("IpAddress", Comparison::Address, false),
    ("NotIpAddress", Comparison::Address, true),
    ("ArnEquals", Comparison::Arn, false),
    ("ArnLike", Comparison::Arn, false),
    ("ArnNotEquals", Comparison::Arn, true),
    ("ArnNotLike", Comparison::Arn, true),
    ("Null", Comparison::Absence, false),
];

impl Operator {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (set, name) = match text.split_once(':') {
            None => (None, text),
            Some(("ForAllValues", name)) => (Some(SetQualifier::All), name),
            Some(("ForAnyValue", name)) => (Some(SetQualifier::Any), name),
            Some(_) => return None,
        };
        let base_name = name.strip_suffix("IfExists");
        let (_, comparison, is_negated) =
            *OPERATORS.iter().find(|(known, ..)| *known == base_name.unwrap_or(name))?;
        let is_null_if_exists = base_name.is_some() && matches!(comparison, Comparison::Absence);
        (!is_null_if_exists).then_some(Self { set, comparison, is_negated, if_exists: base_name.is_some() })
    }
}
