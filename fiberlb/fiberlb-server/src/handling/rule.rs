//! Rules, ready to be compared with requests.

use memchr::memmem::Finder;
use regex::bytes::{Regex, RegexBuilder};

use super::{
    identity::VERIFIED,
    view::{View, canonical_host, host_name},
};
use crate::metadata::handling::{Comparison, PartRecord, RuleRecord};

/// Most that a compiled expression takes, and the most steps that it takes for each byte of a request.
const REGEX_BYTES_MAX: usize = 32 << 10;
/// Memory for what each worker has found out about an expression.
const REGEX_CACHE_BYTES: usize = 64 << 10;

/// What headers and cookies rules look at, by their names.
#[derive(Debug, Default)]
pub(super) struct Names {
    pub(super) headers: Vec<String>,
    pub(super) cookies: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Rule {
    part: Part,
    test: Test,
    is_inverted: bool,
}

#[derive(Debug)]
enum Part {
    HostName,
    /// With its port.
    Host,
    Path,
    FileType,
    /// By its place among the names.
    Header(usize),
    /// As above.
    Cookie(usize),
    HasCertificate,
    VerifyResult,
    /// By its name.
    SubjectField(String),
}

#[derive(Debug)]
enum Test {
    Equal(Vec<u8>),
    Start(Vec<u8>),
    End(Vec<u8>),
    Within(Box<Finder<'static>>),
    Regex(Regex),
}

impl Rule {
    /// Compiles a rule, and adds to `names` what it looks at. `spelling` converts a literal path to the form that it is compared with.
    ///
    /// # Errors
    /// What is wrong with its regular expression.
    pub(super) fn new(
        record: &RuleRecord,
        names: &mut Names,
        spelling: fn(&str) -> String,
    ) -> Result<Self, String> {
        let is_host = record.part == PartRecord::HostName;
        let part = match &record.part {
            PartRecord::HostName if record.comparison != Comparison::Regex && has_port(&record.value) => {
                Part::Host
            }
            PartRecord::HostName => Part::HostName,
            PartRecord::Path => Part::Path,
            PartRecord::FileType => Part::FileType,
            PartRecord::Header(name) => Part::Header(place(&mut names.headers, name.to_ascii_lowercase())),
            PartRecord::Cookie(name) => Part::Cookie(place(&mut names.cookies, name.clone())),
            PartRecord::HasCertificate => Part::HasCertificate,
            PartRecord::VerifyResult => Part::VerifyResult,
            PartRecord::SubjectField(name) => Part::SubjectField(name.clone()),
        };
        let is_one_word = is_host || record.part == PartRecord::HasCertificate;
        let value = match record.comparison {
            Comparison::EqualTo | Comparison::EndsWith if is_host => canonical_host(&record.value),
            _ if is_one_word => record.value.to_ascii_lowercase(),
            _ if matches!(part, Part::Path | Part::FileType) => spelling(&record.value),
            _ => record.value.clone(),
        };
        let test = match record.comparison {
            Comparison::EqualTo => Test::Equal(value.into_bytes()),
            Comparison::StartsWith => Test::Start(value.into_bytes()),
            Comparison::EndsWith => Test::End(value.into_bytes()),
            Comparison::Contains => Test::Within(Finder::new(value.as_bytes()).into_owned().into()),
            // In lower case `\W` would mean something else.
            Comparison::Regex => Test::Regex(regex(&record.value, is_host)?),
        };
        Ok(Self { part, test, is_inverted: record.is_inverted })
    }

    pub(super) fn matches(&self, request: &View<'_>) -> bool {
        let holds = |value: &[u8]| self.test.holds(value);
        let identity = request.identity;
        let is_match = match &self.part {
            Part::HostName => holds(request.host_name().as_bytes()),
            Part::Host => holds(request.host.as_bytes()),
            Part::Path => holds(request.path.as_bytes()),
            Part::FileType => request.file_type().is_some_and(|file_type| holds(file_type.as_bytes())),
            Part::Header(place) => {
                View::values(&request.headers, *place).any(|value| self.test.holds_for_list(value))
            }
            Part::Cookie(place) => View::values(&request.cookies, *place).any(holds),
            Part::HasCertificate => holds(identity.has_certificate.to_string().as_bytes()),
            Part::VerifyResult => holds(VERIFIED.as_bytes()),
            Part::SubjectField(name) => identity.field(name).is_some_and(|value| holds(value.as_bytes())),
        };
        is_match != self.is_inverted
    }
}

impl Test {
    fn holds(&self, value: &[u8]) -> bool {
        match self {
            Self::Equal(wanted) => value == wanted,
            Self::Start(wanted) => value.starts_with(wanted),
            Self::End(wanted) => value.ends_with(wanted),
            Self::Within(wanted) => wanted.find(value).is_some(),
            Self::Regex(wanted) => wanted.is_match(value),
        }
    }

    /// Whether it holds for all of a header, or for one value of a list.
    fn holds_for_list(&self, value: &[u8]) -> bool {
        let mut values = value.split(|byte| *byte == b',');
        self.holds(value) || (value.contains(&b',') && values.any(|value| self.holds(value.trim_ascii())))
    }
}

/// Where a name is. A new one is behind the others.
fn place(names: &mut Vec<String>, name: String) -> usize {
    names.iter().position(|known| *known == name).unwrap_or_else(|| {
        names.push(name);
        names.len() - 1
    })
}

fn has_port(host: &str) -> bool {
    host_name(host).len() < host.len()
}

/// Compiles a regular expression.
///
/// # Errors
/// What is wrong with it.
pub(crate) fn regex(text: &str, ignores_case: bool) -> Result<Regex, String> {
    let built = RegexBuilder::new(text)
        // What is sent is no Unicode, and its classes would be thousands of bytes each.
        .unicode(false)
        .case_insensitive(ignores_case)
        .size_limit(REGEX_BYTES_MAX)
        .dfa_size_limit(REGEX_CACHE_BYTES)
        .build();
    built.map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => "it is too complex".to_owned(),
        // A drawing of where it is wrong comes first.
        error => {
            error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
        }
    })
}
