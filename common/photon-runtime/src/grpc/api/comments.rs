//! Extracts documentation comments from protobuf descriptors.

use std::collections::HashMap;

use prost_reflect::{DescriptorPool, FileDescriptor};

/// The number of `syntax` in a `FileDescriptorProto`, and that of `package`: a comment on the file stands above the first.
const FILE: [&[i32]; 2] = [&[12], &[2]];

/// The comment above each thing that has one, by the file and the place in it (`SourceCodeInfo.Location.path`).
#[derive(Debug)]
pub(super) struct Comments(HashMap<(String, Vec<i32>), String>);

impl Comments {
    pub(super) fn new(pool: &DescriptorPool) -> Self {
        let mut comments = HashMap::new();
        for file in pool.files() {
            let places = file.file_descriptor_proto().source_code_info.iter().flat_map(|told| &told.location);
            for place in places {
                if let Some(words) = &place.leading_comments {
                    comments.insert((file.name().to_owned(), place.path.clone()), paragraphs(words));
                }
            }
        }
        Self(comments)
    }

    /// What is said about something; nothing if nothing is.
    pub(super) fn about(&self, file: &FileDescriptor, path: &[i32]) -> String {
        self.0.get(&(file.name().to_owned(), path.to_vec())).cloned().unwrap_or_default()
    }

    /// What a file says about itself.
    pub(super) fn about_file(&self, file: &FileDescriptor) -> String {
        FILE.map(|path| self.about(file, path)).join("\n\n").trim().to_owned()
    }
}

/// Lines end where a reader's window does.
fn paragraphs(text: &str) -> String {
    let paragraphs = text.split("\n\n").map(|lines| lines.split_whitespace().collect::<Vec<_>>().join(" "));
    paragraphs.collect::<Vec<_>>().join("\n\n").trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_joined_and_paragraphs_are_not() {
        assert_eq!(paragraphs(" What it\n is.\n\n And why.\n"), "What it is.\n\nAnd why.");
    }
}
