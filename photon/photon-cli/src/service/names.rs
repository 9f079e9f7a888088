//! Resolves the API's ids to display names.

use std::collections::BTreeMap;

use super::called;

/// Names by ids.
#[derive(Debug, Default)]
pub(crate) struct Names(BTreeMap<String, String>);

impl FromIterator<(String, String)> for Names {
    /// Of ids with names, which may be empty.
    fn from_iter<I: IntoIterator<Item = (String, String)>>(all: I) -> Self {
        // `collect` would compile a sort for each caller.
        let mut names = BTreeMap::new();
        names.extend(all.into_iter().filter(|(_, name)| !name.is_empty()));
        Self(names)
    }
}

impl Names {
    /// The name of one; its id, if it has none.
    pub(crate) fn of(&self, id: &str) -> String {
        called(self.0.get(id).map_or("", String::as_str), id)
    }

    /// The names of several.
    pub(crate) fn all<'a>(&self, ids: impl IntoIterator<Item = &'a String>) -> String {
        ids.into_iter().map(|id| self.of(id)).collect::<Vec<_>>().join(", ")
    }
}
