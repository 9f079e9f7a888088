//! Header rules and path prefix stripping, which `head` applies to requests. Does no I/O.

use std::sync::Arc;

use fiberlb_http::ResponseHead;

use crate::metadata::handling::{
    ActionRecord, HandlingRecord, HeaderRuleRecord, PolicyRecord, RewriteRecord,
};

/// Compares header names as CGI does, so that a client cannot evade a rule for `X-User` with `X_User`.
pub(crate) fn is_same_header(name: &[u8], other: &str) -> bool {
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    name.len() == other.len() && name.iter().copied().map(fold).eq(other.bytes().map(fold))
}

/// Merges two rule lists. A rule in `new` replaces the rules in `base` for the same header.
pub(crate) fn override_rules(base: &[HeaderRuleRecord], new: &[HeaderRuleRecord]) -> Vec<HeaderRuleRecord> {
    let retained =
        base.iter().filter(|old| !new.iter().any(|rule| is_same_header(old.name.as_bytes(), &rule.name)));
    retained.chain(new).cloned().collect()
}

/// Returns a listener's policies, with the listener's rewrite merged into each policy's.
pub(super) fn merge_into_policies(listener: &HandlingRecord) -> Vec<PolicyRecord> {
    let base = &listener.rewrite;
    let mut policies = listener.policies.clone();
    for policy in &mut policies {
        if let ActionRecord::Forward { rewrite, .. } = &mut policy.action {
            rewrite.request_headers = override_rules(&base.request_headers, &rewrite.request_headers);
            rewrite.response_headers = override_rules(&base.response_headers, &rewrite.response_headers);
            if rewrite.strip_path_prefix.is_empty() {
                rewrite.strip_path_prefix.clone_from(&base.strip_path_prefix);
            }
        }
    }
    policies
}

impl RewriteRecord {
    /// Returns a shareable copy, or `None` if the rewrite changes nothing.
    pub(super) fn shared(&self) -> Option<Arc<Self>> {
        (*self != Self::default()).then(|| Arc::new(self.clone()))
    }

    /// Removes headers from a response, and appends their replacements to `added`.
    pub(crate) fn response_head(&self, response: &mut ResponseHead<'_>, added: &mut String) {
        for HeaderRuleRecord { name, value } in &self.response_headers {
            response.leave_out(name);
            if let Some(value) = value.as_ref().filter(|_| !response.is_interim()) {
                added.extend([name, ": ", value, "\r\n"]);
            }
        }
    }

    /// The rest of a normalized target that starts with the prefix. Only whole segments are stripped.
    pub(super) fn strip<'a>(&self, target: &'a str) -> Option<&'a str> {
        if self.strip_path_prefix.is_empty() {
            return None;
        }
        let rest = target.strip_prefix(&*super::normalize::canonical_escapes(&self.strip_path_prefix))?;
        (rest.is_empty() || rest.starts_with(['/', '?'])).then_some(rest)
    }
}
