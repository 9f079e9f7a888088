//! Rows whose JSON contains each field twice: under its S3 name, and in snake case like all other commands'
//! output.

use photon_runtime::output::Row;
use serde::{Serialize, Serializer, ser::Error as _};

/// A row with fields in PascalCase.
#[derive(Debug)]
pub(super) struct DualCaseFields<R>(pub(super) R);

impl<R: Serialize> Serialize for DualCaseFields<R> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let row = serde_json::to_value(&self.0).map_err(S::Error::custom)?;
        let fields = row.as_object().into_iter().flatten();
        serializer
            .collect_map(fields.flat_map(|(name, value)| [(name.clone(), value), (snake_case(name), value)]))
    }
}

impl<R: Row> Row for DualCaseFields<R> {
    const COLUMNS: &'static [&'static str] = R::COLUMNS;

    fn cells(&self) -> Vec<String> {
        self.0.cells()
    }
}

/// `LastModified` is `last_modified`, and `ETag` is `etag`.
fn snake_case(name: &str) -> String {
    let letters = name.char_indices().flat_map(|(index, letter)| {
        [(index > 1 && letter.is_uppercase()).then_some('_'), Some(letter.to_ascii_lowercase())]
    });
    letters.flatten().collect()
}
