//! Policies that are accepted, and those that could not work.

use fiberlb_proto::v1::PolicyRules;

use super::*;

fn path(value: &str) -> PolicyRule {
    let compare_type = CompareType::StartsWith.into();
    PolicyRule {
        r#type: RuleType::Path.into(),
        compare_type,
        value: value.to_owned(),
        ..PolicyRule::default()
    }
}

fn told(text: &str) -> Option<String> {
    Some(text.to_owned())
}

#[test]
fn action_follows_from_what_is_told() {
    let pool = Uuid::from_u128(7);
    let to_pool = PolicySpec { redirect_pool: told("api"), ..PolicySpec::default() };
    let made = policy(&to_pool, None, vec![WeightedPoolRecord { pool, weight: 1 }]).unwrap();
    assert_eq!((made.is_enabled, &made.action), (true, &ActionRecord::RedirectToPool { pool }));
    let renamed = PolicySpec { name: told("api"), ..PolicySpec::default() };
    let made = policy(&renamed, Some(made), Vec::new()).unwrap();
    assert_eq!(made.action, ActionRecord::RedirectToPool { pool });
    let url = PolicySpec {
        redirect_url: told("https://a/"),
        redirect_http_code: Some(301),
        ..PolicySpec::default()
    };
    let made = policy(&url, Some(made), Vec::new()).unwrap();
    let expected = |url: &str| ActionRecord::RedirectToUrl { url: url.to_owned(), status: 301 };
    assert_eq!(made.action, expected("https://a/"));
    let other = PolicySpec { redirect_url: told("https://{host}/b"), ..PolicySpec::default() };
    assert_eq!(policy(&other, Some(made), Vec::new()).unwrap().action, expected("https://{host}/b"));
}

#[test]
fn rules_keep_their_ids() {
    let wanted = |rules| {
        let action = PolicyAction::Reject.into();
        PolicySpec { action, rules: Some(PolicyRules { rules }), ..PolicySpec::default() }
    };
    let mut made = policy(&wanted(vec![path("/a"), path("/b")]), None, Vec::new()).unwrap();
    made.rules[1].id = Uuid::from_u128(7);
    let again = PolicyRule { id: Uuid::from_u128(7).to_string(), ..path("/c") };
    let changed = policy(&wanted(vec![again.clone(), path("/d")]), Some(made.clone()), Vec::new()).unwrap();
    let rules: Vec<_> = changed.rules.iter().map(|rule| (rule.id.as_u128(), rule.value.as_str())).collect();
    assert_eq!(rules, [(7, "/c"), (0, "/d")]);
    assert_eq!(policy(&PolicySpec::default(), Some(changed.clone()), Vec::new()).unwrap(), changed);
    assert!(policy(&wanted(vec![again]), None, Vec::new()).is_err());
}

#[test]
fn policy_that_could_not_work_is_refused() {
    let usual = || PolicySpec { action: PolicyAction::Reject.into(), ..PolicySpec::default() };
    let with = |rule| PolicySpec { rules: Some(PolicyRules { rules: vec![rule] }), ..usual() };
    let regex = |value: &str| PolicyRule { compare_type: CompareType::Regex.into(), ..path(value) };
    for (spec, field) in [
        (PolicySpec::default(), "action"),
        (PolicySpec { action: PolicyAction::RedirectToPool.into(), ..usual() }, "redirect_pool"),
        (PolicySpec { redirect_url: told("https://a/"), ..usual() }, "redirect_url"),
        (PolicySpec { redirect_http_code: Some(301), ..usual() }, "redirect_http_code"),
        (PolicySpec { redirect_url: told("/a"), ..PolicySpec::default() }, "redirect_url"),
        (
            PolicySpec { redirect_prefix: told("https://a\r\nX: 1"), ..PolicySpec::default() },
            "redirect_prefix",
        ),
        (
            PolicySpec {
                redirect_url: told("http://a"),
                redirect_http_code: Some(200),
                ..PolicySpec::default()
            },
            "redirect_http_code",
        ),
        (with(path("")), "rules[0].value"),
        (with(regex("(a")), "rules[0].value"),
        (with(PolicyRule { r#type: 0, ..path("a") }), "rules[0].type"),
        (with(PolicyRule { key: "a".to_owned(), ..path("a") }), "rules[0].key"),
        (with(PolicyRule { r#type: RuleType::Header.into(), ..path("a") }), "rules[0].key"),
        (with(PolicyRule { r#type: RuleType::FileType.into(), ..path("a") }), "rules[0].compare_type"),
        (
            with(PolicyRule { r#type: RuleType::SslConnHasCert.into(), ..path("true") }),
            "rules[0].compare_type",
        ),
        (with(PolicyRule { r#type: RuleType::SslDnField.into(), ..path("ada") }), "rules[0].key"),
    ] {
        let refused = policy(&spec, None, Vec::new()).unwrap_err().to_string();
        assert!(refused.starts_with(&format!("{field}: ")), "{refused}");
    }
}
