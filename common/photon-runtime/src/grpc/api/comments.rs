//! Extracts documentation comments from protobuf descriptors, and the annotations in them.
//!
//! A field's comment starts with `Required.` if every call rejects a request without the field. An RPC's
//! comment ends with `Example:` and a JSON request in backticks. The annotations only describe the server:
//! nothing is validated against them.

use std::collections::HashMap;

use prost_reflect::{DescriptorPool, FieldDescriptor, FileDescriptor, MethodDescriptor};
use serde_json::{Deserializer, Value};

const REQUIRED_PREFIX: &str = "Required.";
const EXAMPLE_PREFIX: &str = "Example: `";

/// The field numbers of `syntax` and `package` in `FileDescriptorProto`. A file's comment precedes the first
/// of these statements.
const FILE_COMMENT_PATHS: [&[i32]; 2] = [&[12], &[2]];

/// Leading comments, keyed by file name and `SourceCodeInfo.Location.path`.
#[derive(Debug)]
pub(super) struct Comments(HashMap<(String, Vec<i32>), String>);

/// The comment of an RPC.
#[derive(Debug, PartialEq)]
pub(super) struct CallComment {
    pub(super) description: String,
    /// The messages of the example request. Only a client-streaming call has more than one.
    pub(super) example: Vec<Value>,
}

impl CallComment {
    /// Splits off the example. A malformed one stays in the description.
    fn parse(comment: &str) -> Self {
        let parts = comment.strip_suffix('`').and_then(|text| text.rsplit_once(EXAMPLE_PREFIX));
        let parsed = parts.and_then(|(description, json)| {
            let example: Result<Vec<Value>, _> = Deserializer::from_str(json).into_iter().collect();
            Some(Self { description: description.trim_end().to_owned(), example: example.ok()? })
        });
        parsed.unwrap_or_else(|| Self { description: comment.to_owned(), example: Vec::new() })
    }
}

impl Comments {
    pub(super) fn new(pool: &DescriptorPool) -> Self {
        let mut comments = HashMap::new();
        for file in pool.files() {
            let locations =
                file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
            for location in locations {
                if let Some(comment) = &location.leading_comments {
                    comments.insert((file.name().to_owned(), location.path.clone()), unwrap_lines(comment));
                }
            }
        }
        Self(comments)
    }

    /// Returns the comment on the element at `path`, or an empty string.
    pub(super) fn for_element(&self, file: &FileDescriptor, path: &[i32]) -> String {
        self.0.get(&(file.name().to_owned(), path.to_vec())).cloned().unwrap_or_default()
    }

    pub(super) fn for_call(&self, call: &MethodDescriptor) -> CallComment {
        CallComment::parse(&self.for_element(&call.parent_file(), call.path()))
    }

    pub(super) fn is_required(&self, field: &FieldDescriptor) -> bool {
        self.for_element(&field.parent_file(), field.path()).starts_with(REQUIRED_PREFIX)
    }

    /// Returns the file-level comment.
    pub(super) fn for_file(&self, file: &FileDescriptor) -> String {
        FILE_COMMENT_PATHS.map(|path| self.for_element(file, path)).join("\n\n").trim().to_owned()
    }
}

/// Joins the lines of each paragraph, leaving wrapping to the viewer.
fn unwrap_lines(text: &str) -> String {
    let paragraphs = text.split("\n\n").map(|lines| lines.split_whitespace().collect::<Vec<_>>().join(" "));
    paragraphs.collect::<Vec<_>>().join("\n\n").trim().to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn example_is_split_from_description() {
        let comment = CallComment::parse("Adds a `Zone`.\n\nExample: `{\"name\": \"a\"} {}`");

        assert_eq!(comment.description, "Adds a `Zone`.");
        assert_eq!(comment.example, [json!({ "name": "a" }), json!({})]);
    }

    #[test]
    fn comment_without_valid_example_is_unchanged() {
        for text in ["", "Adds a `Zone`", "Adds a zone. Example: `{name}`", "Example: `{}` is empty."] {
            let expected = CallComment { description: text.to_owned(), example: Vec::new() };
            assert_eq!(CallComment::parse(text), expected);
        }
    }

    #[test]
    fn joins_lines_and_keeps_paragraphs() {
        assert_eq!(unwrap_lines(" What it\n is.\n\n And why.\n"), "What it is.\n\nAnd why.");
    }
}
