//! Which requests match which policies.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::{
    handling::{NOBODY, regex},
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
    Policies::next(None, records, |_| true).unwrap()
}

fn header(name: &str) -> PartRecord {
    PartRecord::Header(name.to_owned())
}

fn cookie(name: &str) -> PartRecord {
    PartRecord::Cookie(name.to_owned())
}

/// What the requests of these tests have.
fn way(policies: &Policies) -> Option<Way<'_>> {
    let headers: [(&str, &[u8]); 4] = [
        ("x-zone", b"eu, us-east"),
        ("COOKIE", b"lang=de; theme=dark"),
        ("X-Zone", b"asia"),
        ("User-Agent", b"curl/8.0"),
    ];
    policies.way("Shop.Example.org:8080", "/api/cat.v2/photo.JPG?size=.png", headers.into_iter(), &NOBODY)
}

#[test]
fn rules_compare_what_octavia_says() {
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
        let shown = format!("{part:?} {comparison:?} {value}");
        let rule = rule(part, comparison, value);
        let inverted = RuleRecord { is_inverted: true, ..rule.clone() };
        for (rule, is_match) in [(rule, is_match), (inverted, !is_match)] {
            let expected = is_match.then_some(Way::Pool(POOL));
            assert_eq!(way(&policies(&[to_pool(vec![rule])])), expected, "{shown}");
        }
    }
}

#[test]
fn rejections_come_first_then_redirects_then_pools() {
    let all = || vec![rule(Path, StartsWith, "/")];
    let url = |url: &str| policy(ActionRecord::RedirectToUrl { url: url.to_owned(), status: 301 }, all());
    let none =
        policy(ActionRecord::Reject, vec![rule(Path, StartsWith, "/admin"), rule(Path, EndsWith, "G")]);
    let reject = policy(ActionRecord::Reject, all());
    let mut records = vec![to_pool(all()), url("https://a/"), url("https://b/"), none, reject];
    assert_eq!(way(&policies(&records)), Some(Way::Notice(LocalResponse::forbidden())));
    records[4].is_enabled = false;
    assert_eq!(way(&policies(&records)), Some(Way::Notice(LocalResponse::redirect(301, "https://a/"))));
    records.drain(1..3);
    assert_eq!(way(&policies(&records)), Some(Way::Pool(POOL)));
    records[0].rules[0].is_enabled = false;
    assert_eq!(way(&policies(&records)), None, "without rules it matches nothing");
    assert!(Policies::next(None, &[to_pool(all())], |_| false).is_none(), "the pool is disabled");
}

#[test]
fn redirects_keep_what_was_asked_for() {
    let to = |action| match way(&policies(&[policy(action, vec![rule(Path, StartsWith, "/")])])) {
        Some(Way::Notice(notice)) => notice,
        other => panic!("{other:?}"),
    };
    let prefix = |prefix: &str| to(ActionRecord::RedirectPrefix { prefix: prefix.to_owned(), status: 308 });
    let rest = "/api/cat.v2/photo.JPG?size=.png";
    for (wanted, expected) in [
        ("https://a.example/", format!("https://a.example{rest}")),
        ("https://a.example/old", format!("https://a.example/old{rest}")),
        ("https://{host}:8443", format!("https://Shop.Example.org:8443{rest}")),
    ] {
        assert_eq!(prefix(wanted), LocalResponse::redirect(308, &expected));
    }
    let url = ActionRecord::RedirectToUrl { url: "https://{host}/new".to_owned(), status: 302 };
    assert_eq!(to(url.clone()), LocalResponse::redirect(302, "https://Shop.Example.org/new"));
    let policies = policies(&[policy(url, vec![rule(Path, EqualTo, "/")])]);
    assert_eq!(
        policies.way("", "/", [].into_iter(), &NOBODY),
        Some(Way::Notice(LocalResponse::without_host()))
    );
}

#[test]
fn policies_that_stay_are_not_compiled_again() {
    let records = [to_pool(vec![rule(Path, Regex, "a")])];
    let before = policies(&records);
    assert!(Arc::ptr_eq(&before, &Policies::next(Some(&before), &records, |_| true).unwrap()));
    let other = [to_pool(vec![rule(Path, Regex, "b")])];
    assert!(!Arc::ptr_eq(&before, &Policies::next(Some(&before), &other, |_| true).unwrap()));
}

#[test]
fn expressions_that_cost_too_much_are_refused() {
    for (text, why) in
        [("(a", "unclosed group"), (r"(a)\1", "backreferences"), ("(a{99}){99}", "too complex")]
    {
        let refused = regex(text, false).unwrap_err();
        assert!(refused.contains(why), "{text}: {refused}");
    }
    regex(r"^/(v[0-9]+|latest)/[\w.-]{1,64}$", true).unwrap();
}

/// Beside a search that is too simple to be wrong.
#[test]
fn first_policy_all_of_whose_rules_match_decides() {
    for seed in 0..300 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut word = |length: usize| -> String {
            (0..length).map(|_| ['a', 'b', '/'][random.random_range(0..3)]).collect()
        };
        let rules: Vec<Vec<(usize, String)>> = (0..8)
            .map(|policy| (0..1 + policy % 3).map(|rule| ((policy + rule) % 4, word(1 + rule))).collect())
            .collect();
        let path = format!("/{}", word(5));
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
        let found = policies.way("a", &path, [].into_iter(), &NOBODY);
        let expected = expected.map(|number| Way::Pool(Uuid::from_u128(number as u128)));
        assert_eq!(found, expected, "seed {seed}: {path} in {rules:?}");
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
        ("/x/../%61pi/a", Some(Way::Pool(POOL))),
        ("/a%2fb/../api/%2fprivate", Some(Way::Notice(LocalResponse::forbidden()))),
    ] {
        assert_eq!(policies.way("a", target, [].into_iter(), &NOBODY), expected, "{target}");
    }
}
