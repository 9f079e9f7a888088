//! Edits the request head that a member gets: its path, forwarding headers and header rules. Pure. Only a
//! head that changes is copied.

use std::{borrow::Cow, io::IoSlice, net::SocketAddr};

use fiberlb_http::Request;

use super::{Grant, Handling, forwarding::is_forwarding_header, normalize, rewrite::is_same_header};
use crate::metadata::handling::{HeaderRuleRecord, RewriteRecord};

/// Typical size of the added headers.
const ADDED_BYTES: usize = 256;

/// The settings and connection details that apply to one request.
#[derive(Debug)]
pub(crate) struct HeadEdits<'a> {
    pub(crate) handling: &'a Handling,
    pub(crate) rewrite: Option<&'a RewriteRecord>,
    pub(crate) grant: Option<&'a Grant>,
    pub(crate) peer: SocketAddr,
    pub(crate) is_tls: bool,
    pub(crate) port: u16,
}

impl HeadEdits<'_> {
    /// Rewrites `head`, which the member would otherwise get for `request`. `None`: it is unchanged.
    pub(crate) fn apply(&self, request: &Request<'_>, head: &[IoSlice<'_>]) -> Option<Vec<u8>> {
        let target = match self.handling.normalizes_path {
            true => normalize::normalized(request.target),
            false => Cow::Borrowed(request.target),
        };
        let stripped = self.rewrite.and_then(|rewrite| rewrite.strip(&target));
        let rules = self.rewrite.map_or(&[][..], |rewrite| &rewrite.request_headers);
        let replaces = self.handling.replaces_forwarded;
        let edits_headers = replaces || !rules.is_empty() || self.handling.access_rules.is_some();
        if !edits_headers && stripped.is_none() && matches!(target, Cow::Borrowed(_)) {
            return None;
        }
        let mut original = Vec::with_capacity(head.iter().map(|slice| slice.len()).sum());
        head.iter().for_each(|slice| original.extend_from_slice(slice));
        let mut output = Vec::with_capacity(original.len() + ADDED_BYTES);
        let slash = if stripped.is_some_and(|rest| !rest.starts_with('/')) { "/" } else { "" };
        for part in [request.method, " ", slash, stripped.unwrap_or(&target)] {
            output.extend_from_slice(part.as_bytes());
        }
        let is_granted = |name: &[u8]| self.grant.is_some_and(|grant| grant.sets(name));
        let is_overridden = |name: &[u8]| {
            rules.iter().any(|rule| is_same_header(name, &rule.name))
                || self.handling.is_reserved(name)
                || is_granted(name)
        };
        // Copy from the HTTP version onwards, excluding the final empty line.
        let mut rest = &original[request.method.len() + 1 + request.target.len()..original.len() - 2];
        while let Some(end) = memchr::memchr(b'\n', rest) {
            let line = &rest[..=end];
            rest = &rest[end + 1..];
            let name = memchr::memchr(b':', line).map(|colon| &line[..colon]).unwrap_or_default();
            if !(is_overridden(name) || (replaces && is_forwarding_header(name))) {
                output.extend_from_slice(line);
            }
        }
        if replaces {
            let prefix = stripped.map_or("", |rest| &target[..target.len() - rest.len()]);
            self.forwarding_headers(request, prefix, |name, value| {
                if !is_overridden(name.as_bytes()) {
                    append_header(&mut output, name, value);
                }
            });
        }
        for HeaderRuleRecord { name, value } in rules {
            let Some(value) = value.as_ref().filter(|_| !is_granted(name.as_bytes())) else { continue };
            let expanded = value.contains('{').then(|| {
                let client = self.handling.client(self.peer, request).ip().to_canonical();
                value.replace("{client_ip}", &client.to_string()).replace("{host}", request.host)
            });
            append_header(&mut output, name, expanded.as_ref().unwrap_or(value).as_bytes());
        }
        for (name, value) in self.grant.iter().flat_map(|grant| &grant.request_headers) {
            append_header(&mut output, name, value);
        }
        output.extend_from_slice(b"\r\n");
        Some(output)
    }
}

pub(super) fn append_header(output: &mut Vec<u8>, name: &str, value: &[u8]) {
    for part in [name.as_bytes(), b": ", value, b"\r\n"] {
        output.extend_from_slice(part);
    }
}
