//! Applies header rules and strips path prefixes. Pure. Only requests with a rewrite have their head copied.

use std::{io::IoSlice, net::IpAddr, sync::Arc};

use fiberlb_http::{Request, ResponseHead};

use crate::metadata::handling::{
    ActionRecord, HandlingRecord, HeaderRuleRecord, PolicyRecord, RewriteRecord,
};

/// Compares header names as CGI does, so that a client cannot evade a rule for `X-User` with `X_User`.
pub(crate) fn is_same_header(name: &[u8], other: &str) -> bool {
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    name.len() == other.len() && name.iter().copied().map(fold).eq(other.bytes().map(fold))
}

/// `new`, and the rules of `base` for other headers.
pub(crate) fn override_rules(base: &[HeaderRuleRecord], new: &[HeaderRuleRecord]) -> Vec<HeaderRuleRecord> {
    let kept =
        base.iter().filter(|old| !new.iter().any(|rule| is_same_header(old.name.as_bytes(), &rule.name)));
    kept.chain(new).cloned().collect()
}

/// A listener's policies, with its own rewrite merged into theirs.
pub(super) fn inherited(listener: &HandlingRecord) -> Vec<PolicyRecord> {
    let (base, mut policies) = (&listener.rewrite, listener.policies.clone());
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
    /// `None` if it changes nothing.
    pub(super) fn shared(&self) -> Option<Arc<Self>> {
        (*self != Self::default()).then(|| Arc::new(self.clone()))
    }

    /// Rewrites `head`, which is what the member would otherwise get for `request`. `None`: it stays as it is.
    pub(crate) fn request_head(
        &self,
        request: &Request<'_>,
        client: IpAddr,
        head: &[IoSlice<'_>],
    ) -> Option<Vec<u8>> {
        if self.request_headers.is_empty() && self.strip_path_prefix.is_empty() {
            return None;
        }
        let mut original = Vec::with_capacity(head.iter().map(|slice| slice.len()).sum());
        head.iter().for_each(|slice| original.extend_from_slice(slice));
        let mut output = Vec::with_capacity(original.len() * 2);
        let [slash, target] = self.stripped(request.target);
        append(&mut output, [request.method, " ", slash, target]);
        // From the version on, without the empty line.
        let rest = &original[request.method.len() + 1 + request.target.len()..original.len() - 2];
        for line in rest.split_inclusive(|byte| *byte == b'\n') {
            let name = memchr::memchr(b':', line).map(|colon| &line[..colon]).unwrap_or_default();
            if !self.request_headers.iter().any(|rule| is_same_header(name, &rule.name)) {
                output.extend_from_slice(line);
            }
        }
        for HeaderRuleRecord { name, value } in &self.request_headers {
            let Some(value) = value else { continue };
            let expanded = value.contains('{').then(|| {
                value
                    .replace("{client_ip}", &client.to_canonical().to_string())
                    .replace("{host}", request.host)
            });
            append(&mut output, [name, ": ", expanded.as_ref().unwrap_or(value), "\r\n"]);
        }
        output.extend_from_slice(b"\r\n");
        Some(output)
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

    /// The target without the prefix, in two parts. Only whole segments are stripped.
    fn stripped<'a>(&self, target: &'a str) -> [&'a str; 2] {
        match target.strip_prefix(&self.strip_path_prefix) {
            Some(rest) if rest.starts_with('/') => ["", rest],
            Some(rest) if rest.is_empty() || rest.starts_with('?') => ["/", rest],
            _ => ["", target],
        }
    }
}

fn append(output: &mut Vec<u8>, parts: [&str; 4]) {
    parts.iter().for_each(|part| output.extend_from_slice(part.as_bytes()));
}
