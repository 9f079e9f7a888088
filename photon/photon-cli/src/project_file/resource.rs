//! A resource in the file's terms, whether a file declares it or the cloud has it.

use std::{collections::BTreeMap, fmt, path::PathBuf};

use photon_runtime::operator::nearest;
use serde_json::{Value, json};

use super::{
    content::Data,
    field::Field,
    json::Json as _,
    kinds::{self, Kind},
};
use crate::failure::Misuse;

const LISTED_NAMES_MAX: usize = 30;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id {
    pub(super) kind: &'static str,
    /// The name of the resource that contains this one, or empty.
    pub(super) parent: String,
    pub(super) name: String,
}

impl Id {
    pub(super) fn new(kind: &'static str, name: &str) -> Self {
        Self::child(kind, "", name)
    }

    pub(super) fn child(kind: &'static str, parent: &str, name: &str) -> Self {
        Self { kind, parent: parent.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match kinds::find(self.kind).filter(|kind| !kind.parent.is_empty()) {
            Some(kind) => write!(f, "{}.{}.{}.{}", kind.parent, self.parent, kind.key, self.name),
            None => write!(f, "{}.{}", self.kind, self.name),
        }
    }
}

pub(super) type Resources = BTreeMap<Id, Resource>;

#[derive(Clone)]
pub(super) struct Resource {
    pub(super) kind: &'static Kind,
    pub(super) id: Id,
    /// An object by key. A missing key is left out of the file, or unknown in the cloud.
    pub(super) values: Value,
    pub(super) data: BTreeMap<&'static str, Data>,
    pub(super) line: usize,
    pub(super) key_lines: BTreeMap<&'static str, usize>,
    /// A default part of its parent, which the file does not mention.
    pub(super) is_implied: bool,
}

impl Resource {
    pub(super) fn new(kind: &'static Kind, parent: &str, name: &str) -> Self {
        Self {
            kind,
            id: Id::child(kind.name, parent, name),
            values: json!({}),
            data: BTreeMap::new(),
            line: 0,
            key_lines: BTreeMap::new(),
            is_implied: false,
        }
    }

    /// Returns a resource that this one's shorthand stands for. Its mistakes are reported at this one's lines.
    pub(super) fn derive(&self, kind: &'static Kind, parent: &str, name: &str, values: Value) -> Self {
        Self { values, line: self.line, key_lines: self.key_lines.clone(), ..Self::new(kind, parent, name) }
    }

    pub(super) fn take(&mut self, key: &str) -> Value {
        self.values.as_object_mut().and_then(|values| values.remove(key)).unwrap_or_default()
    }

    pub(super) fn line_of(&self, key: &str) -> usize {
        self.key_lines.get(key).copied().unwrap_or(self.line)
    }

    pub(super) fn parent(&self) -> Option<Id> {
        (!self.kind.parent.is_empty()).then(|| Id::new(self.kind.parent, &self.id.parent))
    }

    pub(super) fn default(&self, field: &Field) -> Value {
        (self.kind.default)(self, field.key).unwrap_or_else(|| field.default_value(self.kind))
    }

    /// Returns the resources that this one needs, each with the key that names it.
    pub(super) fn references(&self) -> Vec<(&'static str, Id)> {
        let mut references = (self.kind.references)(self);
        references.extend(self.parent().map(|parent| ("", parent)));
        for field in self.kind.fields.iter().filter(|field| !field.target.is_empty()) {
            let value = &self.values[field.key];
            for name in value.texts().into_iter().chain([value.text()]) {
                references.push((field.key, Id::new(field.target, name)));
            }
        }
        references.retain(|(_, id)| !id.name.is_empty());
        references
    }
}

/// Returns the resources of a kind inside `parent`, which is empty for a top-level kind.
pub(super) fn of_kind<'a>(resources: &'a Resources, kind: &'static str, parent: &str) -> Vec<&'a Resource> {
    let following = resources.range(Id::child(kind, parent, "")..).map(|(_, resource)| resource);
    following.take_while(|resource| resource.id.kind == kind && resource.id.parent == parent).collect()
}

pub(super) struct ProjectFile {
    pub(super) path: PathBuf,
    /// The name that the file declares for itself.
    pub(super) name: String,
    pub(super) resources: Resources,
}

impl ProjectFile {
    pub(super) fn location(&self, line: usize) -> String {
        format!("{}:{}", self.path.display(), line.max(1))
    }

    pub(super) fn refuse(&self, mut mistakes: Mistakes) -> Result<(), Misuse> {
        mistakes.sort();
        mistakes.dedup();
        let lines: Vec<_> =
            mistakes.iter().map(|(line, message)| format!("{}: {message}", self.location(*line))).collect();
        if lines.is_empty() { Ok(()) } else { Err(Misuse(lines.join("\n"))) }
    }
}

/// Messages with their line numbers.
pub(super) type Mistakes = Vec<(usize, String)>;

/// Returns the end of a message about an unknown name.
pub(super) fn suggestion(name: &str, known: &[&str]) -> String {
    match nearest(&name.to_ascii_lowercase(), known.iter().copied()) {
        Some(nearest) => format!("; did you mean {nearest:?}?"),
        None if (1..=LISTED_NAMES_MAX).contains(&known.len()) => format!("; expected {}", known.join(", ")),
        None => String::new(),
    }
}
