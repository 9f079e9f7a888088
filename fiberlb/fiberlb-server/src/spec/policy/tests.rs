//! Tests of policy validation.

use fiberlb_proto::v1::PolicyRules;

use super::*;

fn path_rule(value: &str) -> PolicyRule {
    let compare_type = CompareType::StartsWith.into();
    PolicyRule {
        r#type: RuleType::Path.into(),
        compare_type,
        value: value.to_owned(),
        ..PolicyRule::default()
    }
}

fn some(text: &str) -> Option<String> {
    Some(text.to_owned())
}

#[test]
fn action_is_inferred_from_fields() {
    let pool = Uuid::from_u128(7);
    let to_pool = PolicySpec { redirect_pool: some("api"), ..PolicySpec::default() };
    let record = policy(&to_pool, None, vec![WeightedPoolRecord { pool, weight: 1 }]).unwrap();
    assert_eq!((record.is_enabled, &record.action), (true, &ActionRecord::RedirectToPool { pool }));
    let renamed = PolicySpec { name: some("api"), ..PolicySpec::default() };
    let record = policy(&renamed, Some(record), Vec::new()).unwrap();
    assert_eq!(record.action, ActionRecord::RedirectToPool { pool });
    let url = PolicySpec {
        redirect_url: some("https://a/"),
        redirect_http_code: Some(301),
        ..PolicySpec::default()
    };
    let record = policy(&url, Some(record), Vec::new()).unwrap();
    let expected = |url: &str| ActionRecord::RedirectToUrl { url: url.to_owned(), status: 301 };
    assert_eq!(record.action, expected("https://a/"));
    let other = PolicySpec { redirect_url: some("https://{host}/b"), ..PolicySpec::default() };
    assert_eq!(policy(&other, Some(record), Vec::new()).unwrap().action, expected("https://{host}/b"));
}

#[test]
fn rules_keep_their_ids() {
    let spec_with = |rules| {
        let action = PolicyAction::Reject.into();
        PolicySpec { action, rules: Some(PolicyRules { rules }), ..PolicySpec::default() }
    };
    let mut record = policy(&spec_with(vec![path_rule("/a"), path_rule("/b")]), None, Vec::new()).unwrap();
    record.rules[1].id = Uuid::from_u128(7);
    let existing = PolicyRule { id: Uuid::from_u128(7).to_string(), ..path_rule("/c") };
    let updated =
        policy(&spec_with(vec![existing.clone(), path_rule("/d")]), Some(record.clone()), Vec::new())
            .unwrap();
    let rules: Vec<_> = updated.rules.iter().map(|rule| (rule.id.as_u128(), rule.value.as_str())).collect();
    assert_eq!(rules, [(7, "/c"), (0, "/d")]);
    assert_eq!(policy(&PolicySpec::default(), Some(updated.clone()), Vec::new()).unwrap(), updated);
    assert!(policy(&spec_with(vec![existing]), None, Vec::new()).is_err());
}

#[test]
fn invalid_policy_error_names_the_field() {
    let reject_spec = || PolicySpec { action: PolicyAction::Reject.into(), ..PolicySpec::default() };
    let with_rule = |rule| PolicySpec { rules: Some(PolicyRules { rules: vec![rule] }), ..reject_spec() };
    let regex = |value: &str| PolicyRule { compare_type: CompareType::Regex.into(), ..path_rule(value) };
    for (spec, field) in [
        (PolicySpec::default(), "action"),
        (PolicySpec { action: PolicyAction::RedirectToPool.into(), ..reject_spec() }, "redirect_pool"),
        (PolicySpec { redirect_url: some("https://a/"), ..reject_spec() }, "redirect_url"),
        (PolicySpec { redirect_http_code: Some(301), ..reject_spec() }, "redirect_http_code"),
        (PolicySpec { redirect_url: some("/a"), ..PolicySpec::default() }, "redirect_url"),
        (
            PolicySpec { redirect_prefix: some("https://a\r\nX: 1"), ..PolicySpec::default() },
            "redirect_prefix",
        ),
        (
            PolicySpec {
                redirect_url: some("http://a"),
                redirect_http_code: Some(200),
                ..PolicySpec::default()
            },
            "redirect_http_code",
        ),
        (with_rule(path_rule("")), "rules[0].value"),
        (with_rule(regex("(a")), "rules[0].value"),
        (with_rule(PolicyRule { r#type: 0, ..path_rule("a") }), "rules[0].type"),
        (with_rule(PolicyRule { key: "a".to_owned(), ..path_rule("a") }), "rules[0].key"),
        (with_rule(PolicyRule { r#type: RuleType::Header.into(), ..path_rule("a") }), "rules[0].key"),
        (
            with_rule(PolicyRule { r#type: RuleType::FileType.into(), ..path_rule("a") }),
            "rules[0].compare_type",
        ),
        (
            with_rule(PolicyRule { r#type: RuleType::SslConnHasCert.into(), ..path_rule("true") }),
            "rules[0].compare_type",
        ),
        (with_rule(PolicyRule { r#type: RuleType::SslDnField.into(), ..path_rule("ada") }), "rules[0].key"),
    ] {
        let error = policy(&spec, None, Vec::new()).unwrap_err().to_string();
        assert!(error.starts_with(&format!("{field}: ")), "{error}");
    }
}
