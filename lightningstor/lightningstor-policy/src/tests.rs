//! Table-driven policy tests. A row gives only the elements under test; the others match everything.

mod conditions;
mod elements;
mod invalid;
mod public;
mod random;

use crate::{Context, Decision, Policy, Principal, Request};

/// The text of a policy for the bucket `photos`, with one statement that has these parts.
fn policy(version: &str, parts: &str) -> String {
    let defaults = [
        ("Effect", r#""Deny""#),
        ("Principal", r#""*""#),
        ("Action", r#""*""#),
        ("Resource", r#"["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"]"#),
    ];
    let is_missing =
        |name: &str| !parts.contains(&format!("\"{name}\":")) && !parts.contains(&format!("\"Not{name}\":"));
    let defaults = defaults.iter().filter(|(name, _)| is_missing(name));
    let defaults: String = defaults.map(|(name, value)| format!(r#", "{name}": {value}"#)).collect();
    format!(r#"{{"Version": "{version}", "Statement": [{{"Sid": "", {parts}{defaults}}}]}}"#)
}

/// `anonymous`, or `backup of 123456789012`.
fn principal(text: &str) -> Principal<'_> {
    match text.split_once(" of ") {
        Some((name, account)) => Principal::AccessKey { account, name },
        None => Principal::Anonymous,
    }
}

/// `s3:prefix=a & s3:max-keys=10`
fn context(text: &str) -> Context {
    text.split(" & ").filter_map(|pair| pair.split_once('=')).collect()
}

/// Checks each row of a `|`-separated table against its last column, and reports all failures.
fn check<const COLUMNS: usize>(table: &str, evaluate: impl Fn([&str; COLUMNS]) -> String) {
    let mut failures = Vec::new();
    for row in table.trim().lines().filter(|row| !row.is_empty()) {
        let columns: Vec<&str> = row.split(" | ").map(str::trim).collect();
        let columns: [&str; COLUMNS] = columns.try_into().unwrap_or_else(|_| panic!("{row}"));
        let actual = evaluate(columns);
        if actual != columns[COLUMNS - 1] {
            failures.push(format!("{row}\n    {actual}"));
        }
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

/// Returns `yes` if the policy's only statement, a Deny, matches the request.
fn statement_matches(policy: &str, request: &Request<'_>) -> String {
    let policy = Policy::parse(policy, "photos").unwrap_or_else(|error| panic!("{error}: {policy}"));
    if policy.decide(request) == Decision::Deny { "yes" } else { "no" }.to_owned()
}
