//! The list of signed headers, and the headers that it must include.

use crate::{AuthError, Fault, Request};

/// List-valued headers, for which repeated lines are equivalent to one comma-separated line.
const LIST_HEADERS: [&str; 3] =
    ["x-amz-object-attributes", "x-amz-optional-object-attributes", "x-amz-trailer"];

/// Lowercase header names, sorted and separated by semicolons: `host;x-amz-date`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SignedHeaders<'a>(&'a str);

impl<'a> SignedHeaders<'a> {
    /// `text` must already be in canonical form.
    pub(crate) const fn new(text: &'a str) -> Self {
        Self(text)
    }

    pub(crate) fn parse(text: &'a str) -> Result<Self, Fault> {
        let lower = !text.bytes().any(|byte| byte.is_ascii_uppercase());
        let sorted = text.split(';').is_sorted_by(|name, next| name < next);
        if lower && sorted { Ok(Self(text)) } else { Err(Fault::SignedHeaders { found: text.to_owned() }) }
    }

    pub(crate) fn as_str(self) -> &'a str {
        self.0
    }

    pub(crate) fn names(self) -> impl Iterator<Item = &'a str> {
        self.0.split(';')
    }

    pub(crate) fn contains(self, name: &str) -> bool {
        self.names().any(|signed| signed.eq_ignore_ascii_case(name))
    }

    /// Checks that all headers that affect the request's meaning are signed: `x-amz-*`, `Host` and
    /// `Content-MD5`.
    ///
    /// Signing joins a header's lines with commas. An attacker could split a value at a comma without
    /// invalidating the signature, and code that reads the first line would see only the first half. A
    /// single-valued header must therefore have only one line.
    pub(crate) fn check_coverage(self, request: &Request<'_>) -> Result<(), AuthError> {
        let required_names = || {
            let names = request.headers.iter().map(|(name, _)| *name).filter(|name| must_be_signed(name));
            names.chain(["host"])
        };
        let is_split = |name: &&str| !is_list(name) && request.values(name).nth(1).is_some();
        if let Some(name) = sorted_names(required_names().filter(is_split)).into_iter().next() {
            return Err(AuthError::NotOne { name });
        }
        let names = sorted_names(required_names().filter(|name| !self.contains(name)));
        if names.is_empty() { Ok(()) } else { Err(AuthError::Unsigned { names }) }
    }
}

/// Whether a header affects the request's meaning.
fn must_be_signed(name: &str) -> bool {
    let is_amz = name.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("x-amz-"));
    is_amz || name.eq_ignore_ascii_case("host") || name.eq_ignore_ascii_case("content-md5")
}

fn is_list(name: &str) -> bool {
    LIST_HEADERS.iter().any(|list| list.eq_ignore_ascii_case(name))
}

/// Lowercases, sorts and deduplicates header names for an error.
fn sorted_names<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut names: Vec<String> = names.map(str::to_ascii_lowercase).collect();
    names.sort_unstable();
    names.dedup();
    names
}
