//! The `Condition` element ("IAM JSON policy elements: Condition" in the IAM user guide).

use crate::{
    error::{PolicyError, PolicyErrorKind, WithPath as _},
    evaluation::Evaluation,
    json::Json,
    key,
    operator::{Comparison, Operator, SetQualifier},
    policy::Version,
    value::Value,
};

/// One operator applied to one key. Any of the values must match, or none if the operator is negated.
#[derive(Debug, Clone)]
pub(crate) struct Condition {
    /// The condition key, in lower case.
    pub(crate) key: String,
    pub(crate) operator: Operator,
    pub(crate) values: Vec<Value>,
}

impl Condition {
    /// Parses a `Condition` element into conditions that must all hold.
    pub(crate) fn parse_all(json: &Json, version: Version) -> Result<Vec<Self>, PolicyError> {
        let mut conditions = Vec::new();
        for (name, keys) in json.object()?.entries() {
            let operator = Operator::parse(name).ok_or(PolicyErrorKind::Operator).at(name)?;
            for (key, values) in keys.object().at(name)?.entries() {
                conditions.push(Self::parse(operator, key, values, version).at(key).at(name)?);
            }
        }
        Ok(conditions)
    }

    fn parse(operator: Operator, key: &str, values: &Json, version: Version) -> Result<Self, PolicyError> {
        let key = key::parse(key).ok_or(PolicyErrorKind::Key)?;
        let parse_value = |json: &Json| Ok(Value::parse(json.value()?, operator.comparison, version)?);
        Ok(Self { key, operator, values: values.parse_each(parse_value)? })
    }

    pub(crate) fn holds(&self, evaluation: &Evaluation<'_>) -> bool {
        let mut actual = evaluation.request.values(&self.key);
        if let Comparison::Absence = self.operator.comparison {
            actual = vec![actual.is_empty().to_string()].into();
        }
        let satisfies = |actual: &String| {
            self.values.iter().any(|value| value.matches(actual, evaluation)) != self.operator.is_negated
        };
        // For an absent key, `all` is true and `any` is false, which is what AWS documents for each case.
        match self.operator.set {
            _ if actual.is_empty() && self.operator.if_exists => true,
            Some(SetQualifier::All) => actual.iter().all(satisfies),
            Some(SetQualifier::Any) => actual.iter().any(satisfies),
            None if self.operator.is_negated => actual.iter().all(satisfies),
            None => actual.iter().any(satisfies),
        }
    }
}
