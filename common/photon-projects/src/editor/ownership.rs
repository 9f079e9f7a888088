//! Reads the state of owned credentials from the database, and hands them to their projects.

use super::{Change, CountedKind, Editor, users::Attempts};
use crate::{
    EditError, layout,
    ownership::{HandoverRecord, OwnerState, Ownership, handover_key},
    users::{self, Group, Roles, User},
};

/// A handover outlives its credential, because a restore may bring that back.
const HANDOVERS: CountedKind =
    CountedKind { label: "handover", count_key: layout::HANDOVER_COUNT, limit: 50_000 };

impl Editor {
    /// Like [`Projects::owner_state`](crate::Projects::owner_state), without the delay of a cache.
    pub async fn owner_state(&self, ownership: &Ownership) -> Result<OwnerState, EditError> {
        let handover = self.read::<HandoverRecord>(&handover_key(&ownership.credential_id)).await?;
        let roles = self.enabled_roles(&ownership.user_id).await?;
        Ok(OwnerState::new(ownership, handover.is_some(), roles.as_ref()))
    }

    /// Makes a credential independent of the user who created it. Idempotent.
    pub async fn hand_over(&self, credential_id: &str) -> Result<(), EditError> {
        let key = handover_key(credential_id);
        let mut attempts = Attempts::default();
        while self.read::<HandoverRecord>(&key).await?.is_none() {
            let mut change = Change::default();
            self.increment_count(&HANDOVERS, &mut change).await?;
            change.create(key.clone(), &HandoverRecord {})?;
            attempts.commit(self, change).await?;
        }
        Ok(())
    }

    async fn enabled_roles(&self, user_id: &str) -> Result<Option<Roles>, EditError> {
        let entry = self.read::<User>(&users::user_key(user_id)).await?;
        let Some((_, user)) = entry.filter(|(_, user)| !user.is_disabled) else { return Ok(None) };
        let mut roles = user.roles;
        for name in &user.groups {
            if let Some((_, group)) = self.read::<Group>(&users::group_key(name)).await? {
                roles.merge(group.roles);
            }
        }
        Ok(Some(roles))
    }
}
