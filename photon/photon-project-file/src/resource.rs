//! A resource in the file's terms, whether a file declares it or the cloud has it.

use std::{collections::BTreeMap, fmt, path::PathBuf};

use photon_client::failure::Misuse;
use photon_runtime::operator::nearest;
use serde_json::{Value, json};

use crate::{
    content::Data,
    field::Field,
    json::Json as _,
    kinds::{self, Kind},
};

const LISTED_NAMES_MAX: usize = 30;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    pub(crate) kind: &'static str,
    /// The name of the resource that contains this one, or empty.
    pub(crate) parent: String,
    pub(crate) name: String,
}

impl Id {
    pub(crate) fn new(kind: &'static str, name: &str) -> Self {
        Self::child(kind, "", name)
    }

    pub(crate) fn child(kind: &'static str, parent: &str, name: &str) -> Self {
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

pub(crate) type Resources = BTreeMap<Id, Resource>;

#[derive(Clone)]
pub(crate) struct Resource {
    pub(crate) kind: &'static Kind,
    pub(crate) id: Id,
    /// An object by key. A missing key is left out of the file, or unknown in the cloud.
    pub(crate) values: Value,
    pub(crate) data: BTreeMap<&'static str, Data>,
    pub(crate) line: usize,
    pub(crate) key_lines: BTreeMap<&'static str, usize>,
    /// A default part of its parent, which the file does not mention.
    pub(crate) is_implied: bool,
    /// The name that the file says the resource had before, or empty.
    pub(crate) renamed_from: String,
}

impl Resource {
    pub(crate) fn new(kind: &'static Kind, parent: &str, name: &str) -> Self {
        Self {
            kind,
            id: Id::child(kind.name, parent, name),
            values: json!({}),
            data: BTreeMap::new(),
            line: 0,
            key_lines: BTreeMap::new(),
            is_implied: false,
            renamed_from: String::new(),
        }
    }

    /// Returns a resource that this one's shorthand stands for. Its mistakes are reported at this one's lines.
    pub(crate) fn derive(&self, kind: &'static Kind, parent: &str, name: &str, values: Value) -> Self {
        Self { values, line: self.line, key_lines: self.key_lines.clone(), ..Self::new(kind, parent, name) }
    }

    pub(crate) fn take(&mut self, key: &str) -> Value {
        self.values.as_object_mut().and_then(|values| values.remove(key)).unwrap_or_default()
    }

    pub(crate) fn line_of(&self, key: &str) -> usize {
        self.key_lines.get(key).copied().unwrap_or(self.line)
    }

    pub(crate) fn parent(&self) -> Option<Id> {
        (!self.kind.parent.is_empty()).then(|| Id::new(self.kind.parent, &self.id.parent))
    }

    pub(crate) fn default(&self, field: &Field) -> Value {
        (self.kind.default)(self, field.key).unwrap_or_else(|| field.default_value(self.kind))
    }

    /// Returns the resources that this one needs, each with the key that names it.
    pub(crate) fn references(&self) -> Vec<(&'static str, Id)> {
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
pub(crate) fn of_kind<'a>(resources: &'a Resources, kind: &'static str, parent: &str) -> Vec<&'a Resource> {
    let following = resources.range(Id::child(kind, parent, "")..).map(|(_, resource)| resource);
    following.take_while(|resource| resource.id.kind == kind && resource.id.parent == parent).collect()
}

/// A parsed project file.
pub struct ProjectFile {
    pub(crate) path: PathBuf,
    /// The name that the file declares for itself.
    pub(crate) name: String,
    /// The name that the file says it had before, or empty.
    pub(crate) renamed_from: String,
    pub(crate) resources: Resources,
}

/// Shows no values, since they may be secret.
impl fmt::Debug for ProjectFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProjectFile").field("path", &self.path).finish_non_exhaustive()
    }
}

impl ProjectFile {
    /// Whether a record that names this file as its owner means this one.
    pub(crate) fn is_named(&self, name: &str) -> bool {
        !name.is_empty() && (name == self.name || name == self.renamed_from)
    }

    pub(crate) fn location(&self, line: usize) -> String {
        format!("{}:{}", self.path.display(), line.max(1))
    }

    pub(crate) fn refuse(&self, mut mistakes: Mistakes) -> Result<(), Misuse> {
        mistakes.sort();
        mistakes.dedup();
        let lines: Vec<_> =
            mistakes.iter().map(|(line, message)| format!("{}: {message}", self.location(*line))).collect();
        if lines.is_empty() { Ok(()) } else { Err(Misuse(lines.join("\n"))) }
    }
}

/// Messages with their line numbers.
pub(crate) type Mistakes = Vec<(usize, String)>;

/// Returns the end of a message about an unknown name.
pub(crate) fn suggestion(name: &str, known: &[&str]) -> String {
    match nearest(&name.to_ascii_lowercase(), known.iter().copied()) {
        Some(nearest) => format!("; did you mean {nearest:?}?"),
        None if (1..=LISTED_NAMES_MAX).contains(&known.len()) => format!("; expected {}", known.join(", ")),
        None => String::new(),
    }
}
