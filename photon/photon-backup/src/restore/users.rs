//! Keeps a restore from undoing changes to users.
//!
//! A restore in place keeps the current users, roles, passwords and sessions. A rebuild has only those of the
//! backup, and cannot know which sessions have ended since, so it ends them all.

use anyhow::Result;
use photon_projects::{
    layout::{self, control},
    users::User,
};

use super::records::{Records, edit, read};
use crate::backup::stores::{Stores, describe};

/// Updates the records that an interrupted restore has saved, with the changes that were made since.
pub(super) async fn refresh(saved: &mut Records, live: &Stores<'_>) -> Result<()> {
    for (namespace, prefix) in
        [(layout::NAMESPACE, layout::IDENTITY), (control::NAMESPACE, control::IDENTITY)]
    {
        // A namespace may be gone, or be empty because a restarted service has created it again.
        if describe(&live.flaredb, namespace).await?.is_none() {
            continue;
        }
        let current = read(live, prefix).await?;
        if !current.is_empty() {
            saved.retain(|key, _| !key.starts_with(prefix));
            saved.extend(current);
        }
    }
    Ok(())
}

pub(super) async fn end_sessions(restored: &Stores<'_>) -> Result<()> {
    edit(restored, layout::USERS, |_, user: &mut User| user.sessions.clear()).await
}
