//! Tests of policy matching.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::{
    handling::{ANONYMOUS, compile_regex},
    metadata::{
        handling::{
            Comparison::{self, Contains, EndsWith, EqualTo, Regex, StartsWith},
            PartRecord::{self, FileType, HasCertificate, HostName, Path, VerifyResult},
            RuleRecord,
        },
        records::Stamp,
    },
};

const POOL: Uuid = Uuid::from_u128(7);

fn rule(part: PartRecord, comparison: Comparison, value: &str) -> RuleRecord {
    RuleRecord {
        id: Uuid::nil(),
        is_enabled: true,
        part,
        comparison,
        value: value.to_owned(),
        is_inverted: false,
        notes: Default::default(),
        times_unix_ms: None,
    }
}

fn policy(action: ActionRecord, rules: Vec<RuleRecord>) -> PolicyRecord {
    PolicyRecord {
        id: Uuid::nil(),
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        action,
        rules,
        stamp: Stamp::default(),
        notes: Default::default(),
    }
}

fn to_pool(rules: Vec<RuleRecord>) -> PolicyRecord {
    policy(ActionRecord::RedirectToPool { pool: POOL }, rules)
}

fn policies(records: &[PolicyRecord]) -> Arc<Policies> {
    Policies::from_records(None, records, |_| true).unwrap()
}

fn header(name: &str) -> PartRecord {
    PartRecord::Header(name.to_owned())
}

fn cookie(name: &str) -> PartRecord {
    PartRecord::Cookie(name.to_owned())
}

/// Evaluates `policies` for a fixed sample request.
fn evaluate_sample(policies: &Policies) -> Option<PolicyDecision<'_>> {
    let headers: [(&str, &[u8]); 4] = [
        ("x-zone", b"eu, us-east"),
        ("COOKIE", b"lang=de; theme=dark"),
        ("X-Zone", b"asia"),
        ("User-Agent", b"curl/8.0"),
    ];
    policies.evaluate(
        "Shop.Example.org:8080",
        "/api/cat.v2/photo.JPG?size=.png",
        headers.into_iter(),
        &ANONYMOUS,
    )
}

#[test]
fn rules_match_as_in_octavia() {
    for (part, comparison, value, is_match) in [
        (HostName, EqualTo, "shop.example.ORG", true),
        (HostName, EqualTo, "shop.example.org:8080", true),
        (HostName, EqualTo, "shop.example.org:80", false),
        (HostName, EndsWith, ".example.org", true),
        (HostName, StartsWith, "example", false),
        (HostName, Regex, r"^SHOP\.", true),
        (Path, StartsWith, "/api", true),
        (Path, StartsWith, "/API", false),
        (Path, EndsWith, ".png", false),
        (Path, Contains, "cat.v2", true),
        (Path, EqualTo, "/api/cat.v2/photo.JPG", true),
        (Path, Regex, r"^/api/[^/]+/photo\.JPG$", true),
        (FileType, EqualTo, "JPG", true),
        (FileType, EqualTo, "v2/photo.JPG", false),
        (FileType, Regex, "^(?i:jpg|png)$", true),
        (header("X-ZONE"), EqualTo, "us-east", true),
        (header("x-zone"), EqualTo, "eu, us-east", true),
        (header("x-zone"), StartsWith, "as", true),
        (header("x-zone"), EqualTo, "us", false),
        (header("x-other"), Contains, "", false),
        (header("user-agent"), Contains, "curl", true),
        (cookie("theme"), EqualTo, "dark", true),
        (cookie("Theme"), EqualTo, "dark", false),
        (cookie("lang"), Regex, "^d[ek]$", true),
        (HasCertificate, EqualTo, "True", false),
        (VerifyResult, EqualTo, "0", true),
        (VerifyResult, EqualTo, "10", false),
        (PartRecord::SubjectField("CN".to_owned()), Contains, "", false),
    ] {
        let case = format!("{part:?} {comparison:?} {value}");
        let rule = rule(part, comparison, value);
        let inverted = RuleRecord { is_inverted: true, ..rule.clone() };
        for (rule, is_match) in [(rule, is_match), (inverted, !is_match)] {
            let expected = is_match.then_some(PolicyDecision::Pool(POOL));
            assert_eq!(evaluate_sample(&policies(&[to_pool(vec![rule])])), expected, "{case}");
        }
    }
}

#[test]
fn rejections_come_first_then_redirects_then_pools() {
    let match_all = || vec![rule(Path, StartsWith, "/")];
    let url =
        |url: &str| policy(ActionRecord::RedirectToUrl { url: url.to_owned(), status: 301 }, match_all());
    let non_matching =
        policy(ActionRecord::Reject, vec![rule(Path, StartsWith, "/admin"), rule(Path, EndsWith, "G")]);
    let reject = policy(ActionRecord::Reject, match_all());
    let mut records = vec![to_pool(match_all()), url("https://a/"), url("https://b/"), non_matching, reject];
    assert_eq!(
        evaluate_sample(&policies(&records)),
        Some(PolicyDecision::Respond(LocalResponse::forbidden()))
    );
    records[4].is_enabled = false;
    assert_eq!(
        evaluate_sample(&policies(&records)),
        Some(PolicyDecision::Respond(LocalResponse::redirect(301, "https://a/")))
    );
    records.drain(1..3);
    assert_eq!(evaluate_sample(&policies(&records)), Some(PolicyDecision::Pool(POOL)));
    records[0].rules[0].is_enabled = false;
    assert_eq!(evaluate_sample(&policies(&records)), None, "a policy without enabled rules matches nothing");
    assert!(
        Policies::from_records(None, &[to_pool(match_all())], |_| false).is_none(),
        "the pool is disabled"
    );
}

#[test]
fn redirects_preserve_host_path_and_query() {
    let response_for =
        |action| match evaluate_sample(&policies(&[policy(action, vec![rule(Path, StartsWith, "/")])])) {
            Some(PolicyDecision::Respond(response)) => response,
            other => panic!("{other:?}"),
        };
    let prefix =
        |prefix: &str| response_for(ActionRecord::RedirectPrefix { prefix: prefix.to_owned(), status: 308 });
    let rest = "/api/cat.v2/photo.JPG?size=.png";
    for (configured, expected) in [
        ("https://a.example/", format!("https://a.example{rest}")),
        ("https://a.example/old", format!("https://a.example/old{rest}")),
        ("https://{host}:8443", format!("https://Shop.Example.org:8443{rest}")),
    ] {
        assert_eq!(prefix(configured), LocalResponse::redirect(308, &expected));
    }
    let url = ActionRecord::RedirectToUrl { url: "https://{host}/new".to_owned(), status: 302 };
    assert_eq!(response_for(url.clone()), LocalResponse::redirect(302, "https://Shop.Example.org/new"));
    let policies = policies(&[policy(url, vec![rule(Path, EqualTo, "/")])]);
    assert_eq!(
        policies.evaluate("", "/", [].into_iter(), &ANONYMOUS),
        Some(PolicyDecision::Respond(LocalResponse::without_host()))
    );
}

#[test]
fn unchanged_policies_are_not_recompiled() {
    let records = [to_pool(vec![rule(Path, Regex, "a")])];
    let previous = policies(&records);
    assert!(Arc::ptr_eq(&previous, &Policies::from_records(Some(&previous), &records, |_| true).unwrap()));
    let other = [to_pool(vec![rule(Path, Regex, "b")])];
    assert!(!Arc::ptr_eq(&previous, &Policies::from_records(Some(&previous), &other, |_| true).unwrap()));
}

#[test]
fn invalid_or_expensive_regexes_are_rejected() {
    for (text, expected) in
        [("(a", "unclosed group"), (r"(a)\1", "backreferences"), ("(a{99}){99}", "too complex")]
    {
        let error = compile_regex(text, false).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
    compile_regex(r"^/(v[0-9]+|latest)/[\w.-]{1,64}$", true).unwrap();
}

/// Compares the result with a naive reference implementation.
#[test]
fn first_fully_matching_policy_wins() {
    for seed in 0..300 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut random_text = |length: usize| -> String {
            (0..length).map(|_| ['a', 'b', '/'][random.random_range(0..3)]).collect()
        };
        let rules: Vec<Vec<(usize, String)>> = (0..8)
            .map(|policy| {
                (0..1 + policy % 3).map(|rule| ((policy + rule) % 4, random_text(1 + rule))).collect()
            })
            .collect();
        let path = format!("/{}", random_text(5));
        let comparisons = [EqualTo, StartsWith, EndsWith, Contains];
        let matches = |(kind, value): &(usize, String)| match kind {
            0 => path == *value,
            1 => path.starts_with(value),
            2 => path.ends_with(value),
            _ => path.contains(value),
        };
        let expected = rules.iter().position(|rules| rules.iter().all(matches));
        let records: Vec<PolicyRecord> = rules
            .iter()
            .enumerate()
            .map(|(number, rules)| {
                let rules = rules.iter().map(|(kind, value)| rule(Path, comparisons[*kind], value));
                let pool = Uuid::from_u128(number as u128);
                policy(ActionRecord::RedirectToPool { pool }, rules.collect())
            })
            .collect();
        let policies = policies(&records);
        let decision = policies.evaluate("a", &path, [].into_iter(), &ANONYMOUS);
        let expected = expected.map(|number| PolicyDecision::Pool(Uuid::from_u128(number as u128)));
        assert_eq!(decision, expected, "seed {seed}: {path} in {rules:?}");
    }
}

#[test]
fn routes_and_rejections_use_the_normalized_path() {
    let policies = policies(&[
        to_pool(vec![rule(Path, StartsWith, "/api/")]),
        policy(ActionRecord::Reject, vec![rule(Path, StartsWith, "/api/private")]),
    ]);
    for (target, expected) in [
        ("/api/../private", None),
        ("/api/%2e%2e/private", None),
        ("/x/../%61pi/a", Some(PolicyDecision::Pool(POOL))),
        ("/a%2fb/../api/%2fprivate", Some(PolicyDecision::Respond(LocalResponse::forbidden()))),
    ] {
        assert_eq!(policies.evaluate("a", target, [].into_iter(), &ANONYMOUS), expected, "{target}");
    }
}
