//! The project type, the built-in projects and account numbers.

use crate::records::ProjectRecord;

/// The id and name of the default project, which always exists.
pub const DEFAULT_PROJECT: &str = "default";
/// The default project's account number, used in policies. It has no leading zero, which spreadsheets and
/// YAML would strip.
pub const DEFAULT_ACCOUNT: &str = "100000000001";

/// The ID of the project that owns the cloud's own buckets and keys. It is not a UUIDv7, as generated IDs
/// are.
pub const SYSTEM_PROJECT: &str = photon_runtime::SYSTEM_PROJECT;
/// The system project's account number.
pub const SYSTEM_ACCOUNT: &str = "100000000000";

/// The start and length of the range of 12-digit account numbers for other projects.
const ACCOUNT_RANGE: (u64, u64) = (100_000_000_002, 899_999_999_998);

/// A project: a group of resources that its members share and other projects cannot see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Project {
    /// The project's id, which never changes and is never reused.
    pub id: String,
    /// The display name, which may change.
    pub name: String,
    /// The 12-digit account number for compatibility APIs, as in ARNs. It never changes and is never reused.
    pub account: String,
}

impl Default for Project {
    /// Returns the default project.
    fn default() -> Self {
        Self {
            id: DEFAULT_PROJECT.to_owned(),
            name: DEFAULT_PROJECT.to_owned(),
            account: DEFAULT_ACCOUNT.to_owned(),
        }
    }
}

impl Project {
    /// The system project. No other project's name can contain parentheses.
    pub fn system() -> Self {
        Self {
            id: SYSTEM_PROJECT.to_owned(),
            name: "(system)".to_owned(),
            account: SYSTEM_ACCOUNT.to_owned(),
        }
    }

    pub(crate) fn new(id: &str, record: ProjectRecord) -> Self {
        Self { id: id.to_owned(), name: record.name, account: record.account }
    }
}

/// Picks an account number for a new project. A collision is only detected when its record is created.
pub(crate) fn new_account_number(random: u64) -> String {
    let (first, count) = ACCOUNT_RANGE;
    (first + random % count).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn account_numbers_have_12_digits_and_differ_from_default() {
        for random in [0, 1, ACCOUNT_RANGE.1 - 1, ACCOUNT_RANGE.1, u64::MAX] {
            let account = new_account_number(random);
            assert!(
                account.len() == 12 && !account.starts_with('0') && account != DEFAULT_ACCOUNT,
                "{account}"
            );
        }
        assert_eq!(new_account_number(ACCOUNT_RANGE.1 - 1), "999999999999");
    }
}
