//! Condition values, parsed once into the type that their operator compares.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use time::{Date, OffsetDateTime, Time, format_description::well_known::Iso8601};

use crate::{
    error::PolicyErrorKind,
    evaluation::Evaluation,
    network::Network,
    operator::{Comparison, Order},
    policy::Version,
    template::Template,
    wildcard::Case,
};

#[derive(Debug, Clone)]
pub(crate) enum Value {
    Text(Template, Case),
    Arn(Template),
    Number(f64, Order),
    Date(OffsetDateTime, Order),
    Bool(bool),
    Binary(Vec<u8>),
    Address(Network),
}

impl Value {
    pub(crate) fn parse(
        text: &str,
        comparison: Comparison,
        version: Version,
    ) -> Result<Self, PolicyErrorKind> {
        let invalid = |expected| move || PolicyErrorKind::Value { found: text.to_owned(), expected };
        Ok(match comparison {
            Comparison::Text => Self::Text(Template::plain(text, version)?, Case::Sensitive),
            Comparison::TextIgnoreCase => Self::Text(Template::plain(text, version)?, Case::Insensitive),
            Comparison::Pattern => Self::Text(Template::pattern(text, version)?, Case::Sensitive),
            Comparison::Arn => {
                let arn = Some(text).filter(|text| is_arn(text));
                let arn = arn.ok_or_else(invalid("an ARN of six parts such as \"arn:aws:s3:::photos\""))?;
                Self::Arn(Template::pattern(arn, version)?)
            }
            Comparison::Number(order) => {
                Self::Number(parse_number(text).ok_or_else(invalid("a number"))?, order)
            }
            Comparison::Date(order) => Self::Date(
                parse_date(text).ok_or_else(invalid("a date such as \"2030-12-31T23:59:59Z\""))?,
                order,
            ),
            Comparison::Bool | Comparison::Absence => {
                Self::Bool(parse_bool(text).ok_or_else(invalid("\"true\" or \"false\""))?)
            }
            Comparison::Binary => Self::Binary(STANDARD.decode(text).ok().ok_or_else(invalid("Base64"))?),
            Comparison::Address => {
                let network = Network::parse(text);
                Self::Address(
                    network.ok_or_else(invalid("an IP address or a range such as \"192.0.2.0/24\""))?,
                )
            }
        })
    }

    /// Whether a request value matches this one. An unparsable value never does.
    pub(crate) fn matches(&self, actual: &str, evaluation: &Evaluation<'_>) -> bool {
        match self {
            Self::Text(template, case) => template.matches(actual, *case, evaluation),
            Self::Arn(template) => template.matches_arn(actual, evaluation),
            Self::Binary(expected) => actual.as_bytes() == expected,
            // Charge for parsing: the request value can be long, and be compared with thousands of values.
            _ if !evaluation.budget.consume(actual.len()) => false,
            Self::Number(expected, order) => {
                parse_number(actual).and_then(|actual| actual.partial_cmp(expected)).is_some_and(order)
            }
            Self::Date(expected, order) => {
                parse_date(actual).is_some_and(|actual| order(actual.cmp(expected)))
            }
            Self::Bool(expected) => parse_bool(actual) == Some(*expected),
            Self::Address(expected) => actual.parse().is_ok_and(|address| expected.contains(address)),
        }
    }
}

/// Text with a variable is accepted, because the variable may supply the colons.
fn is_arn(text: &str) -> bool {
    text.contains("${") || text.starts_with("arn:") && text.matches(':').count() >= 5
}

fn parse_number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// ISO 8601 with or without a time, or seconds since 1970.
fn parse_date(text: &str) -> Option<OffsetDateTime> {
    if let Ok(seconds) = text.parse() {
        return OffsetDateTime::from_unix_timestamp(seconds).ok();
    }
    let day =
        || Date::parse(text, &Iso8601::DATE).ok().map(|day| OffsetDateTime::new_utc(day, Time::MIDNIGHT));
    OffsetDateTime::parse(text, &Iso8601::DEFAULT).ok().or_else(day)
}

fn parse_bool(text: &str) -> Option<bool> {
    text.to_ascii_lowercase().parse().ok()
}
