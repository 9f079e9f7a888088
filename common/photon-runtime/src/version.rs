//! The version and commit of the running program.
//!
//! The commit is compiled into the binaries only, and each `main` passes it here with `record_commit!`. It
//! comes from the build-time variable `PHOTON_COMMIT`, or else from the Git checkout.

use std::sync::OnceLock;

include!(concat!(env!("OUT_DIR"), "/git_head_log.rs"));

/// The release number, such as `0.2.0`.
pub const NUMBER: &str = env!("CARGO_PKG_VERSION");

const HASH_DIGITS: usize = 8;

static BUILD: OnceLock<Build> = OnceLock::new();

struct Build {
    commit: String,
    description: String,
}

/// The abbreviated commit that the program was built from, if it is known.
pub fn commit() -> Option<&'static str> {
    BUILD.get().map(|build| build.commit.as_str())
}

/// The text for `--version`, such as `0.2.0 (82387d1d)`.
pub fn description() -> &'static str {
    BUILD.get().map_or(NUMBER, |build| &build.description)
}

/// Records the commit of the calling binary, which must belong to this workspace.
#[doc(hidden)]
#[macro_export]
macro_rules! record_commit {
    () => {{
        // Evaluated by the compiler, so the log's names and messages stay out of the binary.
        let head = const { $crate::version::last_commit($crate::git_head_log!()) };
        $crate::version::record(option_env!("PHOTON_COMMIT"), head);
    }};
}

#[doc(hidden)]
pub fn record(variable: Option<&str>, head: Option<[u8; HASH_DIGITS]>) {
    let variable = variable.filter(|value| !value.is_empty());
    let head = head.as_ref().and_then(|digits| str::from_utf8(digits).ok());
    if let Some(commit) = variable.or(head).map(abbreviate) {
        let description = format!("{NUMBER} ({commit})");
        BUILD.get_or_init(|| Build { commit, description });
    }
}

/// Shortens the hash and keeps a suffix such as `-dirty`.
fn abbreviate(revision: &str) -> String {
    let digits = revision.bytes().take_while(u8::is_ascii_hexdigit).count();
    format!("{}{}", &revision[..digits.min(HASH_DIGITS)], &revision[digits..])
}

/// Returns the current commit of a reflog, whose lines start with the old and the new hash.
#[doc(hidden)]
pub const fn last_commit(log: &[u8]) -> Option<[u8; HASH_DIGITS]> {
    let mut index = log.trim_ascii_end().len();
    while index > 0 && log[index - 1] != b'\n' {
        index -= 1;
    }
    while index < log.len() && log[index] != b' ' {
        index += 1;
    }
    log.split_at(index).1.trim_ascii_start().first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_commit_reads_the_last_complete_hash() {
        let log = b"000000000 111111111 Ada\tclone\n111111111 23456789a Ada\tcommit: x\n";
        assert_eq!(last_commit(log), Some(*b"23456789"));
        for truncated in ["", "\n", "111111111", "111111111 234"] {
            assert_eq!(last_commit(truncated.as_bytes()), None);
        }
    }

    #[test]
    fn abbreviation_keeps_a_suffix() {
        assert_eq!(abbreviate("f51685106a89f3ed"), "f5168510");
        assert_eq!(abbreviate("f51685106a89f3ed-dirty"), "f5168510-dirty");
        assert_eq!(abbreviate("f516851"), "f516851");
    }
}
