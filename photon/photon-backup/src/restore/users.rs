//! Keeps a restore from undoing changes to users.
//!
//! A restore in place keeps the current users, roles, passwords and sessions. A rebuild has only those of the
//! backup, and cannot know which sessions have ended since, so it ends them all.

use anyhow::Result;
use photon_projects::{NAMESPACE, users};
use serde_json::json;

use super::records::{Records, edit, read};
use crate::backup::stores::{Stores, describe};

/// The password hashes and the OIDC provider.
const SECRETS: &str = "/control/identity/";

/// Updates the records that an interrupted restore has saved, with the changes that were made since.
pub(super) async fn refresh(saved: &mut Records, live: &Stores<'_>) -> Result<()> {
    for (namespace, prefix) in [(NAMESPACE, users::PREFIX), (photon_cluster::CONTROL_NAMESPACE, SECRETS)] {
        // A namespace may be gone, or be empty because a restarted service has created it again.
        if describe(&live.flaredb, namespace).await?.is_none() {
            continue;
        }
        let current = read(live, prefix, Some).await?;
        if !current.is_empty() {
            saved.retain(|key, _| !key.starts_with(prefix));
            saved.extend(current);
        }
    }
    Ok(())
}

pub(super) async fn end_sessions(restored: &Stores<'_>) -> Result<()> {
    edit(restored, users::SESSIONS, Records::clear).await?;
    let clear =
        |users: &mut Records| users.values_mut().for_each(|user| user["record"]["sessions"] = json!([]));
    edit(restored, users::USERS, clear).await
}
