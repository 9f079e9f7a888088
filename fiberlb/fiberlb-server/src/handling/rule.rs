//! Compiled L7 rules.

use memchr::memmem::Finder;
use regex::bytes::{Regex, RegexBuilder};

use super::{
    identity::VERIFIED,
    view::{View, canonical_host, host_name},
};
use crate::metadata::handling::{Comparison, PartRecord, RuleRecord};

/// The size limit of a compiled regex, which also bounds the work per byte of a request.
const REGEX_BYTES_MAX: usize = 32 << 10;
/// The size of each worker's lazy DFA cache for one regex.
const REGEX_CACHE_BYTES: usize = 64 << 10;

/// The names of the headers and cookies that rules refer to.
#[derive(Debug, Default)]
pub(super) struct ReferencedNames {
    pub(super) headers: Vec<String>,
    pub(super) cookies: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Rule {
    part: Part,
    matcher: Matcher,
    is_inverted: bool,
}

#[derive(Debug)]
enum Part {
    HostName,
    /// The host including its port.
    Host,
    Path,
    FileType,
    /// An index into the referenced header names.
    Header(usize),
    /// An index into the referenced cookie names.
    Cookie(usize),
    HasCertificate,
    VerifyResult,
    /// The name of an attribute in the client certificate's subject.
    SubjectField(String),
}

#[derive(Debug)]
enum Matcher {
    Equal(Vec<u8>),
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Substring(Box<Finder<'static>>),
    Regex(Regex),
}

impl Rule {
    /// Compiles a rule, and registers its header or cookie in `names`. `transform` converts a literal path to
    /// the form in which it is compared. Fails if the rule's regex is invalid.
    pub(super) fn new(
        record: &RuleRecord,
        names: &mut ReferencedNames,
        transform: fn(&str) -> String,
    ) -> Result<Self, String> {
        let is_host = record.part == PartRecord::HostName;
        let part = match &record.part {
            PartRecord::HostName if record.comparison != Comparison::Regex && has_port(&record.value) => {
                Part::Host
            }
            PartRecord::HostName => Part::HostName,
            PartRecord::Path => Part::Path,
            PartRecord::FileType => Part::FileType,
            PartRecord::Header(name) => Part::Header(intern(&mut names.headers, name.to_ascii_lowercase())),
            PartRecord::Cookie(name) => Part::Cookie(intern(&mut names.cookies, name.clone())),
            PartRecord::HasCertificate => Part::HasCertificate,
            PartRecord::VerifyResult => Part::VerifyResult,
            PartRecord::SubjectField(name) => Part::SubjectField(name.clone()),
        };
        let ignores_case = is_host || record.part == PartRecord::HasCertificate;
        let value = match record.comparison {
            Comparison::EqualTo | Comparison::EndsWith if is_host => canonical_host(&record.value),
            _ if ignores_case => record.value.to_ascii_lowercase(),
            _ if matches!(part, Part::Path | Part::FileType) => transform(&record.value),
            _ => record.value.clone(),
        };
        let matcher = match record.comparison {
            Comparison::EqualTo => Matcher::Equal(value.into_bytes()),
            Comparison::StartsWith => Matcher::Prefix(value.into_bytes()),
            Comparison::EndsWith => Matcher::Suffix(value.into_bytes()),
            Comparison::Contains => Matcher::Substring(Finder::new(value.as_bytes()).into_owned().into()),
            // Use the original value: lowercasing would turn `\W` into `\w`.
            Comparison::Regex => Matcher::Regex(compile_regex(&record.value, is_host)?),
        };
        Ok(Self { part, matcher, is_inverted: record.is_inverted })
    }

    pub(super) fn matches(&self, request: &View<'_>) -> bool {
        let matches = |value: &[u8]| self.matcher.matches(value);
        let identity = request.identity;
        let is_match = match &self.part {
            Part::HostName => matches(request.host_name().as_bytes()),
            Part::Host => matches(request.host.as_bytes()),
            Part::Path => matches(request.path.as_bytes()),
            Part::FileType => request.file_type().is_some_and(|file_type| matches(file_type.as_bytes())),
            Part::Header(index) => {
                View::values(&request.headers, *index).any(|value| self.matcher.matches_list(value))
            }
            Part::Cookie(index) => View::values(&request.cookies, *index).any(matches),
            Part::HasCertificate => matches(identity.has_certificate.to_string().as_bytes()),
            Part::VerifyResult => matches(VERIFIED.as_bytes()),
            Part::SubjectField(name) => {
                identity.subject_field(name).is_some_and(|value| matches(value.as_bytes()))
            }
        };
        is_match != self.is_inverted
    }
}

impl Matcher {
    fn matches(&self, value: &[u8]) -> bool {
        match self {
            Self::Equal(pattern) => value == pattern,
            Self::Prefix(pattern) => value.starts_with(pattern),
            Self::Suffix(pattern) => value.ends_with(pattern),
            Self::Substring(pattern) => pattern.find(value).is_some(),
            Self::Regex(pattern) => pattern.is_match(value),
        }
    }

    /// True if the whole header value matches, or any of its comma-separated elements.
    fn matches_list(&self, value: &[u8]) -> bool {
        let mut values = value.split(|byte| *byte == b',');
        self.matches(value) || (value.contains(&b',') && values.any(|value| self.matches(value.trim_ascii())))
    }
}

/// Returns the index of `name`, appending it if it is new.
fn intern(names: &mut Vec<String>, name: String) -> usize {
    names.iter().position(|existing| *existing == name).unwrap_or_else(|| {
        names.push(name);
        names.len() - 1
    })
}

fn has_port(host: &str) -> bool {
    host_name(host).len() < host.len()
}

/// Compiles a regular expression within the size limits. The error is a one-line message for users.
pub(crate) fn compile_regex(text: &str, ignores_case: bool) -> Result<Regex, String> {
    let result = RegexBuilder::new(text)
        // Requests are bytes, not Unicode, and each Unicode class would take thousands of bytes.
        .unicode(false)
        .case_insensitive(ignores_case)
        .size_limit(REGEX_BYTES_MAX)
        .dfa_size_limit(REGEX_CACHE_BYTES)
        .build();
    result.map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => "it is too complex".to_owned(),
        // Keep only the last line. The earlier ones are a diagram of the error's position.
        error => {
            error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
        }
    })
}
