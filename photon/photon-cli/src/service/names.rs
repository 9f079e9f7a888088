//! Resolves the API's ids to display names.

use std::collections::BTreeMap;

use super::name_or_id;

/// Maps resource IDs to names.
#[derive(Debug, Default)]
pub(crate) struct Names(BTreeMap<String, String>);

impl FromIterator<(String, String)> for Names {
    /// Collects `(id, name)` pairs, skipping empty names.
    fn from_iter<I: IntoIterator<Item = (String, String)>>(pairs: I) -> Self {
        // `collect` would compile a sort for each caller.
        let mut names = BTreeMap::new();
        names.extend(pairs.into_iter().filter(|(_, name)| !name.is_empty()));
        Self(names)
    }
}

impl Names {
    /// Returns the resource's name, or its ID if it has no known name.
    pub(crate) fn name_or_id(&self, id: &str) -> String {
        name_or_id(self.0.get(id).map_or("", String::as_str), id)
    }

    /// Returns the names of `ids`, separated by commas.
    pub(crate) fn join_names<'a>(&self, ids: impl IntoIterator<Item = &'a String>) -> String {
        ids.into_iter().map(|id| self.name_or_id(id)).collect::<Vec<_>>().join(", ")
    }
}
