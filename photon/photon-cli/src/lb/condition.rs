//! Conditions of policies as people say them: `path starts with /api`.

use fiberlb_proto::v1::{CompareType, PolicyRule, RuleType};

/// What is expected where none is understood.
const EXPECTED: &str = "expected a condition such as 'host = shop.example.org', 'path starts with /api', 'header X-Beta = 1', \
                        'cookie theme = dark', 'type = jpg', 'certificate = true' or 'subject CN = ada'";

/// How comparisons are said, and what the opposite of each is. The first way is the one in which they are shown.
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

/// Parts of a request. Some have a name of their own behind the word.
const PARTS: [(&str, RuleType, bool); 9] = [
    ("host", RuleType::HostName, false),
    ("path", RuleType::Path, false),
    ("type", RuleType::FileType, false),
    ("header", RuleType::Header, true),
    ("cookie", RuleType::Cookie, true),
    // Of the client's certificate.
    ("certificate", RuleType::SslConnHasCert, false),
    ("verification", RuleType::SslVerifyResult, false),
    ("subject", RuleType::SslDnField, true),
    ("extension", RuleType::FileType, false),
];

/// Reads a condition.
///
/// # Errors
/// What is expected instead.
pub(super) fn condition(text: &str) -> Result<PolicyRule, String> {
    read(text).ok_or_else(|| EXPECTED.to_owned())
}

fn read(text: &str) -> Option<PolicyRule> {
    let (word, rest) = text.trim().split_once(' ')?;
    let (_, kind, is_named) = PARTS.iter().find(|(part, ..)| part.eq_ignore_ascii_case(word))?;
    let (key, rest) = if *is_named { rest.trim_start().split_once(' ')? } else { ("", rest) };
    let rest = rest.trim_start();
    let said = |words: &str| {
        let behind = rest.get(words.len()..).filter(|_| rest[..words.len()].eq_ignore_ascii_case(words))?;
        behind.strip_prefix(' ').map(str::trim)
    };
    let mut all = COMPARISONS.iter().flat_map(|(words, opposite, comparison)| {
        [(*opposite, *comparison, true), (*words, *comparison, false)]
    });
    let (value, comparison, invert) =
        all.find_map(|(words, comparison, invert)| Some((said(words)?, comparison, invert)))?;
    (!value.is_empty()).then(|| PolicyRule {
        r#type: (*kind).into(),
        compare_type: comparison.into(),
        key: key.to_owned(),
        value: value.to_owned(),
        invert,
        ..PolicyRule::default()
    })
}

/// A rule as it can be typed.
pub(super) fn words(rule: &PolicyRule) -> String {
    let part = PARTS.iter().find(|(_, kind, _)| *kind == rule.r#type()).map_or("?", |(part, ..)| *part);
    let wanted = match rule.compare_type() {
        CompareType::Unspecified => CompareType::EqualTo,
        comparison => comparison,
    };
    let comparison = COMPARISONS.iter().find(|(.., comparison)| *comparison == wanted);
    let comparison =
        comparison.map_or("?", |(words, opposite, _)| if rule.invert { *opposite } else { *words });
    let key = if rule.key.is_empty() { String::new() } else { format!(" {}", rule.key) };
    format!("{part}{key} {comparison} {}", rule.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_shown_as_they_are_typed() {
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
            assert_eq!(words(&condition(text).unwrap()), text);
        }
        for (text, shown) in [
            (" HOST is not  a.example ", "host != a.example"),
            ("path ~ ^/a", "path matches ^/a"),
            ("cookie Theme == dark", "cookie Theme = dark"),
        ] {
            assert_eq!(words(&condition(text).unwrap()), shown);
        }
        for wrong in [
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
            assert!(condition(wrong).is_err(), "{wrong}");
        }
    }
}
