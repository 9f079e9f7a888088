//! A project, as everybody but the database knows it.

use crate::records::ProjectRecord;

/// Id and name of the project that is always there.
pub const DEFAULT_PROJECT: &str = "default";
/// Its number, by which policies name it. It begins with no 0, which spreadsheets and YAML would take away.
pub const DEFAULT_ACCOUNT: &str = "100000000001";

/// The ID of the project that owns the cloud's own buckets and keys. It is not a UUIDv7, as generated IDs are.
pub const SYSTEM_PROJECT: &str = photon_runtime::SYSTEM_PROJECT;
/// The system project's account number.
pub const SYSTEM_ACCOUNT: &str = "100000000000";

/// The first and the number of those that other projects may have: 12 digits each.
const ACCOUNTS: (u64, u64) = (100_000_000_002, 899_999_999_998);

/// A project: what people use together, and others do not see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Project {
    /// It never changes and is never used again.
    pub id: String,
    /// What people call it. It may change.
    pub name: String,
    /// Its number where other clouds' words are used, as in ARNs: 12 digits that never change and are never used again.
    pub account: String,
}

impl Default for Project {
    /// The one that is always there.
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
    pub(crate) fn system() -> Self {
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

/// A number for a new project. Whether somebody has it already is known by its record alone.
pub(crate) fn account(random: u64) -> String {
    let (first, count) = ACCOUNTS;
    (first + random % count).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_have_12_digits_and_never_that_of_the_first_project() {
        for random in [0, 1, ACCOUNTS.1 - 1, ACCOUNTS.1, u64::MAX] {
            let account = account(random);
            assert!(
                account.len() == 12 && !account.starts_with('0') && account != DEFAULT_ACCOUNT,
                "{account}"
            );
        }
        assert_eq!(account(ACCOUNTS.1 - 1), "999999999999");
    }
}
