//! Why `photon up` refused to start a store, or to continue with it.
//!
//! A stopped process cannot report its own cause. So `photon up` leaves it in the node's data directory, where
//! the probes on that node find it.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::ProcessRow;

/// A store whose directory is lost, or holds another database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{problem}. {fix}")]
#[non_exhaustive]
pub struct RefusedStore {
    /// The cause.
    pub problem: String,
    /// The ways out.
    pub fix: String,
}

impl RefusedStore {
    /// Creates a refusal.
    pub fn new(problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { problem: problem.into(), fix: fix.into() }
    }

    /// Returns the file for the refusal of `flaredb` or `chainfire`, which holds it as JSON.
    pub fn file(data_dir: &Path, store: &str) -> PathBuf {
        data_dir.join("ends").join(format!("{store}.refused"))
    }

    fn read(data_dir: &Path, store: &str) -> Option<Self> {
        serde_json::from_slice(&fs::read(Self::file(data_dir, store)).ok()?).ok()
    }
}

/// Adds the refusals to the rows of stores of which no member answers. The data directory is derived from `ca`,
/// the path of the CA certificate, so nothing is found for a remote cloud.
pub(super) fn explain(rows: &mut [ProcessRow], ca: &Path) {
    let Some(data_dir) = ca.ancestors().nth(2) else { return };
    for store in ["flaredb", "chainfire"] {
        let members: Vec<_> = rows.iter_mut().filter(|row| row.service() == store).collect();
        if members.iter().any(|row| row.has_answered()) {
            continue;
        }
        let Some(refusal) = RefusedStore::read(data_dir, store) else { continue };
        for row in members {
            row.why = format!("at the node's last start, {}", refusal.problem);
            row.refusal = Some(refusal.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problems::quorum::tests::rows;

    #[test]
    fn refusal_explains_only_its_own_silent_store() {
        let dir = tempfile::tempdir().unwrap();
        let file = RefusedStore::file(dir.path(), "chainfire");
        fs::create_dir(file.parent().unwrap()).unwrap();
        fs::write(file, serde_json::to_vec(&RefusedStore::new("it is lost", "mount it")).unwrap()).unwrap();
        let reasons = |chainfire| {
            let mut rows = [rows("flaredb", "v"), rows("chainfire", chainfire)].concat();
            explain(&mut rows, &dir.path().join("pki/ca.crt"));
            rows.into_iter().map(|row| row.why).collect::<Vec<_>>()
        };

        assert_eq!(reasons("v"), ["", "at the node's last start, it is lost"]);
        assert_eq!(reasons("vV"), ["", "", ""]);
    }
}
