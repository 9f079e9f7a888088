//! Extracts documentation comments from protobuf descriptors.

use std::collections::HashMap;

use prost_reflect::{DescriptorPool, FileDescriptor};

/// The field numbers of `syntax` and `package` in `FileDescriptorProto`. A file's comment precedes the first
/// of these statements.
const FILE_COMMENT_PATHS: [&[i32]; 2] = [&[12], &[2]];

/// Leading comments, keyed by file name and `SourceCodeInfo.Location.path`.
#[derive(Debug)]
pub(super) struct Comments(HashMap<(String, Vec<i32>), String>);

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
    use super::*;

    #[test]
    fn joins_lines_and_keeps_paragraphs() {
        assert_eq!(unwrap_lines(" What it\n is.\n\n And why.\n"), "What it is.\n\nAnd why.");
    }
}
