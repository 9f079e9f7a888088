//! The list of signed headers, and the headers that it must include.

use crate::{AuthError, Fault, Request};

/// Headers that hold lists, so that their lines mean the same one by one as joined.
const LISTS: [&str; 3] = ["x-amz-object-attributes", "x-amz-optional-object-attributes", "x-amz-trailer"];

/// Names in lower case, sorted, with semicolons between: `host;x-amz-date`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SignedHeaders<'a>(&'a str);

impl<'a> SignedHeaders<'a> {
    /// `text` is in this form already.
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

    /// Checks that everything which arrived and changes what a request means was signed: `x-amz-*`, `Host`, `Content-MD5`.
    ///
    /// A signature joins the lines of one header with commas. Who splits a value at its comma would leave the signature
    /// valid and give the first half to a reader that looks no further, so what means one thing must be one line.
    pub(crate) fn cover(self, request: &Request<'_>) -> Result<(), AuthError> {
        let arrived = || {
            let names = request.headers.iter().map(|(name, _)| *name).filter(|name| matters(name));
            names.chain(["host"])
        };
        let is_split = |name: &&str| !is_list(name) && request.values(name).nth(1).is_some();
        if let Some(name) = in_order(arrived().filter(is_split)).into_iter().next() {
            return Err(AuthError::NotOne { name });
        }
        let names = in_order(arrived().filter(|name| !self.contains(name)));
        if names.is_empty() { Ok(()) } else { Err(AuthError::Unsigned { names }) }
    }
}

/// Whether a header changes what a request means.
fn matters(name: &str) -> bool {
    let amazon = name.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("x-amz-"));
    amazon || name.eq_ignore_ascii_case("host") || name.eq_ignore_ascii_case("content-md5")
}

fn is_list(name: &str) -> bool {
    LISTS.iter().any(|list| list.eq_ignore_ascii_case(name))
}

/// Names as errors have them: in lower case, each once.
fn in_order<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut names: Vec<String> = names.map(str::to_ascii_lowercase).collect();
    names.sort_unstable();
    names.dedup();
    names
}
