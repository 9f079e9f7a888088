//! The CLI's importers of virtual machines, and stand-ins for the CLI modules that they use.

pub(crate) mod import;

pub(crate) mod failure {
    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    pub(crate) struct Misuse(pub(crate) String);
}

mod parse {
    pub(super) fn format_size(bytes: u64) -> String {
        bytes.to_string()
    }

    pub(super) fn slugify(_text: &str) -> String {
        "guest".to_owned()
    }
}
