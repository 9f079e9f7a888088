//! The text syntax of L7 policy rules, such as `path starts with /api`.

use fiberlb_proto::v1::{CompareType, PolicyRule, RuleType};

/// The error message for a condition that cannot be parsed.
const SYNTAX_ERROR: &str = "expected a condition such as 'host = shop.example.org', 'path starts with /api', 'header X-Beta = 1', \
                        'cookie theme = dark', 'type = jpg', 'certificate = true' or 'subject CN = ada'";

/// Each comparison operator, its negation and its type. The first entry of each type is used for output.
const COMPARISONS: [(&str, &str, CompareType); 9] = [
    ("=", "!=", CompareType::EqualTo),
    ("starts with", "does not start with", CompareType::StartsWith),
    ("ends with", "does not end with", CompareType::EndsWith),
    ("contains", "does not contain", CompareType::Contains),
    ("matches", "does not match", CompareType::Regex),
    ("==", "<>", CompareType::EqualTo),
    ("is", "is not", CompareType::EqualTo),
    ("begins with", "does not begin with", CompareType::StartsWith),
    ("~", "!~", CompareType::Regex),
];

/// Each rule keyword, its type, and whether a key (such as a header name) follows it.
const RULE_TYPES: [(&str, RuleType, bool); 9] = [
    ("host", RuleType::HostName, false),
    ("path", RuleType::Path, false),
    ("type", RuleType::FileType, false),
    ("header", RuleType::Header, true),
    ("cookie", RuleType::Cookie, true),
    // These three test the client certificate.
    ("certificate", RuleType::SslConnHasCert, false),
    ("verification", RuleType::SslVerifyResult, false),
    ("subject", RuleType::SslDnField, true),
    ("extension", RuleType::FileType, false),
];

/// Parses a condition.
pub fn condition(text: &str) -> Result<PolicyRule, String> {
    try_parse(text).ok_or_else(|| SYNTAX_ERROR.to_owned())
}

fn try_parse(text: &str) -> Option<PolicyRule> {
    let (keyword, rest) = text.trim().split_once(' ')?;
    let (_, kind, has_key) = RULE_TYPES.iter().find(|(part, ..)| part.eq_ignore_ascii_case(keyword))?;
    let (key, rest) = if *has_key { rest.trim_start().split_once(' ')? } else { ("", rest) };
    let rest = rest.trim_start();
    let value_after = |operator: &str| {
        let remainder =
            rest.get(operator.len()..).filter(|_| rest[..operator.len()].eq_ignore_ascii_case(operator))?;
        remainder.strip_prefix(' ').map(str::trim)
    };
    let mut operators = COMPARISONS.iter().flat_map(|(operator, negation, comparison)| {
        [(*negation, *comparison, true), (*operator, *comparison, false)]
    });
    let (value, comparison, invert) = operators
        .find_map(|(operator, comparison, invert)| Some((value_after(operator)?, comparison, invert)))?;
    (!value.is_empty()).then(|| PolicyRule {
        r#type: (*kind).into(),
        compare_type: comparison.into(),
        key: key.to_owned(),
        value: value.to_owned(),
        invert,
        ..PolicyRule::default()
    })
}

/// Formats a rule in the syntax that [`condition`] parses.
pub fn format_rule(rule: &PolicyRule) -> String {
    let part = RULE_TYPES.iter().find(|(_, kind, _)| *kind == rule.r#type()).map_or("?", |(part, ..)| *part);
    let compare_type = match rule.compare_type() {
        CompareType::Unspecified => CompareType::EqualTo,
        comparison => comparison,
    };
    let comparison = COMPARISONS.iter().find(|(.., comparison)| *comparison == compare_type);
    let comparison =
        comparison.map_or("?", |(operator, negation, _)| if rule.invert { *negation } else { *operator });
    let key = if rule.key.is_empty() { String::new() } else { format!(" {}", rule.key) };
    format!("{part}{key} {comparison} {}", rule.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_round_trip() {
        for text in [
            "host = shop.example.org",
            "host != shop.example.org",
            "path starts with /api",
            "path does not start with /api",
            "path contains a b",
            "path matches ^/v[0-9]+/",
            "type = jpg",
            "header X-Beta = 1",
            "header X-Beta does not contain = 1",
            "cookie theme does not match ^dark$",
            "certificate != true",
            "subject OU = sales",
        ] {
            assert_eq!(format_rule(&condition(text).unwrap()), text);
        }
        for (text, expected) in [
            (" HOST is not  a.example ", "host != a.example"),
            ("path ~ ^/a", "path matches ^/a"),
            ("cookie Theme == dark", "cookie Theme = dark"),
        ] {
            assert_eq!(format_rule(&condition(text).unwrap()), expected);
        }
        for invalid in [
            "",
            "host",
            "host a.example",
            "hostname = a",
            "header = 1",
            "path starts with",
            "path =",
            "host =a",
            "ü ü = ü",
        ] {
            assert!(condition(invalid).is_err(), "{invalid}");
        }
    }
}
