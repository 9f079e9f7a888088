//! Selects a page of entries. A query scans the index from the newest entry, and stops when its page is full.

use std::ops::Range;

use photon_join_proto::cloud::{AuditEntry, ListAuditEntriesRequest};
use photon_runtime::{advice::invalid_request, audit::Outcome};
use regex::{Regex, RegexBuilder};
use tonic::Status;

use super::{
    index::Index,
    record::{Field, Key, Record, parse_outcome},
};

const PAGE_SIZE_DEFAULT: usize = 100;
const PAGE_SIZE_MAX: usize = 2_000;
/// Clients accept messages of 4 MiB, and CSV may double a text.
const PAGE_BYTES_MAX: usize = 1_800 << 10;
const WORDS_MAX: usize = 8;
const TEXT_BYTES_MAX: usize = 256;

/// The entries that a caller may see and has asked for.
#[derive(Debug, Clone)]
pub(super) enum Scope {
    All,
    /// An operator's view of the project with this ID.
    Project(String),
    /// An operator's view of a project that may have been deleted, by ID or name.
    FormerProject(String),
    /// A member's view of the project with this ID.
    Member(String),
}

#[derive(Debug)]
pub(super) struct Query {
    scope: Scope,
    keys: Range<Key>,
    user: String,
    service: String,
    action: Option<Regex>,
    outcome: Option<Outcome>,
    words: Vec<Regex>,
    page_size: usize,
}

#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) entries: Vec<AuditEntry>,
    pub(super) next_page_token: String,
}

/// Returns a matcher for a literal text in any case.
fn matcher(text: &str) -> Result<Regex, Status> {
    let built = RegexBuilder::new(&regex::escape(text)).case_insensitive(true).build();
    built.map_err(|error| Status::invalid_argument(error.to_string()))
}

impl Query {
    pub(super) fn new(request: &ListAuditEntriesRequest, scope: Scope) -> Result<Self, Status> {
        let ListAuditEntriesRequest { user, service, action, outcome, search, page_token, .. } = request;
        let invalid = |field: &str, defect: &str| invalid_request(field, format!("{field} {defect}"));
        for (name, text) in [("user", user), ("service", service), ("action", action), ("search", search)] {
            if text.len() > TEXT_BYTES_MAX {
                return Err(invalid(name, &format!("is longer than {TEXT_BYTES_MAX} bytes")));
            }
        }
        if search.split_whitespace().count() > WORDS_MAX {
            return Err(invalid("search", &format!("has more than {WORDS_MAX} words")));
        }
        let known_outcome = parse_outcome(outcome.trim());
        if known_outcome.is_none() && !outcome.is_empty() {
            return Err(invalid("outcome", "must be ok, denied, refused, failed or unknown"));
        }
        let first_key_at = |unix_ms: u64| Key { unix_us: unix_ms.saturating_mul(1_000), nonce: 0 };
        let mut end = first_key_at(if request.until_unix_ms == 0 { u64::MAX } else { request.until_unix_ms });
        if !page_token.is_empty() {
            end = end
                .min(Key::parse(page_token).ok_or_else(|| invalid("page_token", "is not from this call"))?);
        }
        let action = action.trim();
        Ok(Self {
            scope,
            keys: first_key_at(request.since_unix_ms)..end,
            user: user.trim().to_owned(),
            service: service.trim().to_owned(),
            action: (!action.is_empty()).then(|| matcher(action)).transpose()?,
            outcome: known_outcome,
            words: search.split_whitespace().map(matcher).collect::<Result<_, _>>()?,
            page_size: match request.page_size as usize {
                0 => PAGE_SIZE_DEFAULT,
                size => size.min(PAGE_SIZE_MAX),
            },
        })
    }

    pub(super) fn run(&self, index: &Index) -> Page {
        let mut matches = index.newest_first(self.keys.clone()).filter(|record| self.matches(record));
        let mut entries = Vec::new();
        let mut bytes = 0;
        while entries.len() < self.page_size && bytes < PAGE_BYTES_MAX {
            let Some(record) = matches.next() else { break };
            bytes += record.bytes();
            entries.push(record.to_proto(self.is_member()));
        }
        let last = entries.last().filter(|_| matches.next().is_some());
        Page { next_page_token: last.map(|entry| entry.id.clone()).unwrap_or_default(), entries }
    }

    fn is_member(&self) -> bool {
        matches!(self.scope, Scope::Member(_))
    }

    fn matches(&self, record: &Record) -> bool {
        let is_in_scope = match &self.scope {
            Scope::All => true,
            Scope::Project(id) | Scope::Member(id) => record.is_in(id),
            Scope::FormerProject(project) => {
                record.is_in(project) || record.field(Field::ProjectName) == project
            }
        };
        let has = |field, expected: &str| record.field(field).eq_ignore_ascii_case(expected);
        let has_words = |text| self.words.iter().all(|word| word.is_match(text));
        is_in_scope
            && self.outcome.is_none_or(|outcome| outcome == record.outcome)
            && has_words(record.visible_text(false))
            && (self.user.is_empty() || has(Field::User, &self.user) || has(Field::UserId, &self.user))
            && (self.service.is_empty() || has(Field::Service, &self.service))
            && self.action.as_ref().is_none_or(|action| record.actions().any(|name| action.is_match(name)))
            // A search must not reveal the hidden fields. Cutting them off is slower, so it comes last.
            && (!self.is_member() || has_words(record.visible_text(true)))
    }
}
