//! The stored form of an entry: one line of tab-separated fields, none of which has a control character.
//!
//! Later versions may append fields, which this one keeps and ignores.

use std::fmt;

use photon_join_proto::cloud::AuditEntry;
use photon_runtime::audit::{Entry, Outcome};

const TEXT_BYTES_MAX: usize = 4_096;
/// What the index needs for a record besides its text.
const OVERHEAD_BYTES: usize = 160;

/// Identifies an entry, and orders entries by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) unix_us: u64,
    pub(super) nonce: u32,
}

/// The text fields, in their stored order.
#[derive(Debug, Clone, Copy)]
pub(super) enum Field {
    Project,
    User,
    UserId,
    Service,
    Action,
    Code,
    Outcome,
    Api,
    ProjectName,
    Resource,
    Address,
    Node,
}

const FIELD_COUNT: usize = Field::Node as usize + 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) key: Key,
    /// The start of the retention period, by the steady clock of the entry's node.
    pub(super) stored_unix_s: u64,
    pub(super) is_operator: bool,
    pub(super) outcome: Outcome,
    text: Box<str>,
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:08x}", self.unix_us, self.nonce)
    }
}

impl Key {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (unix_us, nonce) = text.split_once('-')?;
        Some(Self { unix_us: unix_us.parse().ok()?, nonce: u32::from_str_radix(nonce, 16).ok()? })
    }
}

impl Record {
    pub(super) fn new(mut entry: Entry, project_name: &str, node: &str, stored_unix_s: u64) -> Self {
        entry.sanitize();
        let Entry { project, user, user_id, service, action, code, outcome, api, resource, address, .. } =
            &entry;
        let fields: [&str; FIELD_COUNT] = [
            project,
            user,
            user_id,
            service,
            action,
            code,
            outcome.name(),
            api,
            project_name,
            resource,
            address,
            node,
        ];
        Self {
            key: Key { unix_us: entry.unix_us, nonce: entry.nonce },
            stored_unix_s,
            is_operator: entry.is_operator,
            outcome: entry.outcome,
            text: fields.join("\t").into(),
        }
    }

    /// Parses the output of [`Display`](fmt::Display).
    pub(super) fn parse(line: &str) -> Option<Self> {
        let mut parts = line.splitn(4, '\t');
        let key = Key::parse(parts.next()?)?;
        let stored_unix_s = parts.next()?.parse().ok()?;
        let is_operator = parts.next()?.parse().ok()?;
        let text = parts.next().filter(|text| text.len() <= TEXT_BYTES_MAX)?;
        if text.contains(|character: char| character.is_control() && character != '\t') {
            return None;
        }
        let mut fields = text.split('\t').skip(Field::Outcome as usize);
        let outcome = parse_outcome(fields.next()?).unwrap_or_default();
        fields.nth(Field::Node as usize - Field::Outcome as usize - 1)?;
        Some(Self { key, stored_unix_s, is_operator, outcome, text: text.into() })
    }

    pub(super) fn field(&self, field: Field) -> &str {
        self.text.split('\t').nth(field as usize).unwrap_or_default()
    }

    /// The action, and the kinds of changes that it has combined.
    pub(super) fn actions(&self) -> impl Iterator<Item = &str> {
        let changes = self.field(Field::Resource).split(" change=").skip(1);
        let changes = changes.filter_map(|rest| rest.split(' ').next());
        std::iter::once(self.field(Field::Action)).chain(changes)
    }

    /// Whether the entry belongs to the project with this ID. Faster than comparing [`Field::Project`].
    pub(super) fn is_in(&self, project: &str) -> bool {
        self.text.strip_prefix(project).is_some_and(|rest| rest.starts_with('\t'))
    }

    /// The fields that a caller may see. Members see neither nodes nor the addresses of operators.
    pub(super) fn visible_text(&self, is_member: bool) -> &str {
        let hidden_from = match (is_member, self.is_operator) {
            (false, _) => return &self.text,
            (true, true) => Field::Address,
            (true, false) => Field::Node,
        };
        let end = self.text.match_indices('\t').nth(hidden_from as usize - 1);
        &self.text[..end.map_or(0, |(offset, _)| offset)]
    }

    pub(super) fn is_finished(&self) -> bool {
        !self.field(Field::Code).is_empty()
    }

    /// The approximate memory that the record takes in the index.
    pub(super) fn bytes(&self) -> usize {
        self.text.len() + OVERHEAD_BYTES
    }

    pub(super) fn to_proto(&self, is_member: bool) -> AuditEntry {
        let fields: Vec<_> = self.visible_text(is_member).split('\t').collect();
        let field = |field: Field| fields.get(field as usize).copied().unwrap_or_default().to_owned();
        AuditEntry {
            id: self.key.to_string(),
            time_unix_ms: self.key.unix_us / 1_000,
            user: field(Field::User),
            user_id: field(Field::UserId),
            is_operator: self.is_operator,
            address: field(Field::Address),
            service: field(Field::Service),
            api: field(Field::Api),
            action: field(Field::Action),
            project_id: field(Field::Project),
            project_name: field(Field::ProjectName),
            resource: field(Field::Resource),
            outcome: field(Field::Outcome),
            code: field(Field::Code),
            node: field(Field::Node),
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\t{}\t{}\t{}", self.key, self.stored_unix_s, self.is_operator, self.text)
    }
}

pub(super) fn parse_outcome(name: &str) -> Option<Outcome> {
    Outcome::ALL.iter().copied().find(|outcome| outcome.name().eq_ignore_ascii_case(name))
}
