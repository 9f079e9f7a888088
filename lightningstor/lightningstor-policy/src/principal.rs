//! A statement's principals ("AWS JSON policy elements: Principal" in the IAM user guide).

use crate::{
    error::{PolicyError, PolicyErrorKind},
    json::Json,
    request::Principal,
};

/// Principal types. `Service` and `Federated` never match a caller, but policies may name them.
const KINDS: [&str; 3] = ["AWS", "Service", "Federated"];

#[derive(Debug, Clone)]
pub(crate) struct Principals {
    is_negated: bool,
    patterns: Vec<PrincipalPattern>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum PrincipalPattern {
    Wildcard,
    Account(String),
    AccessKey { account: String, name: String },
}

impl Principals {
    pub(crate) fn parse(json: &Json, is_negated: bool) -> Result<Self, PolicyError> {
        if let Json::Text(text) = json {
            let wildcard = (text == "*").then_some(PrincipalPattern::Wildcard);
            let wildcard = wildcard
                .ok_or(PolicyErrorKind::Type("\"*\" or an object such as {\"AWS\": \"123456789012\"}"))?;
            return Ok(Self { is_negated, patterns: vec![wildcard] });
        }
        let kinds = json.object()?.deny_unknown_keys(&KINDS)?;
        for kind in ["Service", "Federated"] {
            kinds.optional(kind, |json| json.parse_nonempty(Json::text))?;
        }
        let patterns = kinds.optional("AWS", |json| json.parse_nonempty(PrincipalPattern::parse))?;
        if kinds.entries().next().is_none() {
            return Err(PolicyErrorKind::Empty.into());
        }
        Ok(Self { is_negated, patterns: patterns.unwrap_or_default() })
    }

    pub(crate) fn matches(&self, principal: &Principal<'_>) -> bool {
        // As in S3, an account in `NotPrincipal` means only its root user. Listing one key and its account
        // therefore exempts only that key.
        let applies = |pattern: &&PrincipalPattern| {
            !self.is_negated || !matches!(pattern, PrincipalPattern::Account(_))
        };
        self.patterns.iter().filter(applies).any(|pattern| pattern.matches(principal)) != self.is_negated
    }

    pub(crate) fn matches_everyone(&self) -> bool {
        !self.is_negated && self.patterns.contains(&PrincipalPattern::Wildcard)
    }
}

impl PrincipalPattern {
    fn parse(json: &Json) -> Result<Self, PolicyError> {
        let text = json.text()?;
        Ok(Self::from_text(text).ok_or_else(|| PolicyErrorKind::Principal { found: text.to_owned() })?)
    }

    fn from_text(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::Wildcard);
        }
        let (account, user) = match text.strip_prefix("arn:aws:iam::") {
            Some(rest) => rest.split_once(':')?,
            None => (text, "root"),
        };
        let account = Some(account).filter(|account| is_account(account))?.to_owned();
        match user.strip_prefix("user/") {
            Some(name) if !name.is_empty() && !name.contains(['*', '?']) => {
                Some(Self::AccessKey { account, name: name.to_owned() })
            }
            None if user == "root" => Some(Self::Account(account)),
            _ => None,
        }
    }

    fn matches(&self, principal: &Principal<'_>) -> bool {
        match (self, principal) {
            (Self::Wildcard, _) => true,
            (Self::Account(expected_account), Principal::AccessKey { account, .. }) => {
                expected_account == account
            }
            (
                Self::AccessKey { account: expected_account, name: expected_name },
                Principal::AccessKey { account, name },
            ) => expected_account == account && expected_name == name,
            (_, Principal::Anonymous) => false,
        }
    }
}

fn is_account(text: &str) -> bool {
    text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit())
}
