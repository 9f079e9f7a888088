//! Tests with random and adversarial policies.

use proptest::{prelude::*, sample::select, strategy::ValueTree as _, test_runner::TestRunner};

use super::*;

/// A mix of valid and invalid policy values.
const VALUES: [&str; 30] = [
    "*",
    "",
    "?a*",
    "Allow",
    "Deny",
    "2012-10-17",
    "2008-10-17",
    "123456789012",
    "arn:aws:iam::123456789012:user/backup",
    "arn:aws:s3:::photos",
    "arn:aws:s3:::photos/*",
    "arn:aws:s3:::photos/${aws:username}/*",
    "s3:*",
    "s3:GetObject",
    "s3:List*",
    "true",
    "10",
    "192.0.2.0/24",
    "::/0",
    "${aws:username, 'ü'}",
    "${*}${?}${$}",
    "${",
    "2030-01-02",
    "Y2F0",
    "\u{0}\"\\",
    "+999999-01-01",
    "-9223372036854775808",
    "1e999",
    "256.0.0.1/8",
    "ü",
];

const OPERATORS: [&str; 12] = [
    "StringEquals",
    "StringNotLike",
    "StringEqualsIgnoreCase",
    "NumericLessThan",
    "DateGreaterThan",
    "Bool",
    "BinaryEquals",
    "NotIpAddress",
    "ArnLike",
    "Null",
    "ForAllValues:StringLikeIfExists",
    "ForAnyValue:ArnNotLike",
];

const KEYS: [&str; 5] =
    ["aws:SourceIp", "s3:prefix", "aws:username", "s3:ExistingObjectTag/ü", "aws:CurrentTime"];

fn value() -> impl Strategy<Value = String> + Clone {
    prop_oneof![9 => select(&VALUES[..]).prop_map(str::to_owned), 1 => any::<String>()]
}

/// One value or a list, as JSON.
fn json_values(from: impl Strategy<Value = String> + Clone) -> impl Strategy<Value = String> {
    prop_oneof![
        from.clone().prop_map(|value| serde_json::to_string(&value).unwrap()),
        prop::collection::vec(from, 1..3).prop_map(|values| serde_json::to_string(&values).unwrap()),
    ]
}

fn one_of(values: &'static [&'static str]) -> impl Strategy<Value = String> + Clone {
    select(values).prop_map(str::to_owned)
}

/// Generates policy documents, many of which are valid.
fn text() -> impl Strategy<Value = String> {
    let condition = (select(&OPERATORS[..]), select(&KEYS[..]), json_values(value()))
        .prop_map(|(operator, key, values)| format!(r#"{{"{operator}": {{"{key}": {values}}}}}"#));
    let parts = (
        one_of(&["Allow", "Deny"]),
        json_values(one_of(&["*", "123456789012", "arn:aws:iam::123456789012:user/backup"])),
        json_values(one_of(&["*", "s3:*", "s3:Get*"])),
        json_values(one_of(&["arn:aws:s3:::photos/*", "arn:aws:s3:::photos/${aws:username}/?*"])),
        condition,
    );
    parts.prop_map(|(effect, principal, action, resource, condition)| {
        let first_elements = format!(r#""Effect": "{effect}", "Principal": {{"AWS": {principal}}}"#);
        let last_elements =
            format!(r#""Action": {action}, "Resource": {resource}, "Condition": {condition}"#);
        format!(r#"{{"Version": "2012-10-17", "Statement": [{{{first_elements}, {last_elements}}}]}}"#)
    })
}

proptest! {
    #[test]
    fn reparsed_policy_gives_same_decision(
        text in text(), name in value(), key in value(), values in prop::collection::vec((select(&KEYS[..]), value()), 0..4),
    ) {
        let Ok(policy) = Policy::parse(&text, "photos") else { return Ok(()) };
        prop_assert_eq!(policy.text(), &text);
        let reparsed = Policy::parse(policy.text(), "photos").unwrap();
        let context = Context::from_iter(values);
        let principal = Principal::AccessKey { account: "123456789012", name: &name };
        let request = Request { principal, action: "s3:GetObject", bucket: "photos", key: Some(&key), context: &context };
        prop_assert_eq!(policy.decide(&request), reparsed.decide(&request));
        prop_assert_eq!(policy.is_public(), reparsed.is_public());
    }

    #[test]
    fn arbitrary_text_is_rejected_without_panic(text in any::<String>()) {
        prop_assert!(Policy::parse(&text, "photos").is_err());
    }
}

#[test]
fn generator_yields_enough_valid_policies() {
    let mut runner = TestRunner::deterministic();
    let texts = (0..1_000).map(|_| text().new_tree(&mut runner).unwrap().current());
    let valid_count = texts.filter(|text| Policy::parse(text, "photos").is_ok()).count();
    assert!(valid_count > 200, "{valid_count}");
}

/// Substitutes one long header into many patterns, each matched against another long header.
#[test]
fn exhausted_step_budget_denies_request() {
    let patterns = vec!["*${aws:UserAgent}b"; 500];
    let condition =
        format!(r#"{{"StringLike": {{"aws:Referer": {}}}}}"#, serde_json::to_string(&patterns).unwrap());
    let policy = policy("2012-10-17", &format!(r#""Effect": "Allow", "Condition": {condition}"#));
    let policy = Policy::parse(&policy, "photos").unwrap();
    let decide = |length| {
        let context =
            Context::from_iter(["aws:UserAgent", "aws:Referer"].map(|key| (key, "a".repeat(length))));
        let principal = Principal::Anonymous;
        policy.decide(&Request {
            principal,
            action: "s3:GetObject",
            bucket: "photos",
            key: Some("a"),
            context: &context,
        })
    };
    assert_eq!(decide(1_000), Decision::Silent);
    assert_eq!(decide(100_000), Decision::Deny);
}
