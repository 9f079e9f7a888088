//! Finds the owner for a new credential, and checks the owner of a presented one.

use std::{collections::HashMap, sync::PoisonError};

use metadata_store::{Snapshot, StoreError};
use photon_runtime::{
    TokenSource as _, UserRef,
    token::{bearer_token, credential_sha256},
};
use tonic::{Request, Status};

use super::{CacheState, Projects, Records, reject_unreadable, sessions::effective_roles};
use crate::{
    ownership::{OwnerState, Ownership, handover_key},
    records::{self, StoredToken},
    users::{self, Roles, User},
};

/// Bounds the states of credentials that were deleted while the records stayed the same.
const STATES_MAX: usize = 100_000;

impl Projects {
    /// Returns the user who owns what an authenticated request creates: that of its session, or the owner of
    /// its token.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` if the credential was revoked after the request began. Otherwise a logout during a slow
    /// request would yield a credential without an owner.
    pub fn creator<T>(&self, request: &Request<T>) -> Result<Option<UserRef>, Status> {
        let Some(sha256) = credential_sha256(request) else { return Ok(None) };
        if let Some(user) = self.user(&sha256) {
            return Ok(Some(user));
        }
        if let Some(stored) = self.stored_token(&sha256) {
            let owner = stored.owner.filter(|owner| self.owner_state(owner) != OwnerState::HandedOver);
            return Ok(owner.map(|owner| UserRef::new(owner.user_id, owner.user_name)));
        }
        if let Some(operators) = &self.0.operators {
            operators.identify(bearer_token(request).unwrap_or_default())?;
        }
        Ok(None)
    }

    /// Returns whether an owned credential works. It reads only the cache.
    pub fn owner_state(&self, ownership: &Ownership) -> OwnerState {
        match &*self.0.state.borrow() {
            CacheState::Embedded | CacheState::Empty => OwnerState::Suspended,
            CacheState::Loading => OwnerState::Unknown,
            CacheState::Records(records) => records.owner_state(ownership),
        }
    }

    pub(super) fn stored_token(&self, sha256_hex: &str) -> Option<StoredToken> {
        let CacheState::Records(records) = self.0.state.borrow().clone() else { return None };
        StoredToken::decode(records.cache.snapshot().get(&records::token(sha256_hex))?).ok()
    }
}

impl Records {
    /// Every S3 request calls this, so it decodes the user only once for each version of the records.
    pub(super) fn owner_state(&self, ownership: &Ownership) -> OwnerState {
        let Ok(snapshot) = self.loaded_snapshot() else { return OwnerState::Unknown };
        let mut guard = self.owner_states.lock().unwrap_or_else(PoisonError::into_inner);
        let (version, states) = &mut *guard;
        if *version != snapshot.version() || states.len() >= STATES_MAX {
            *version = snapshot.version();
            *states = HashMap::new();
        }
        if let Some(state) = states.get(&ownership.credential_id) {
            return *state;
        }
        let is_handed_over = snapshot.get(&handover_key(&ownership.credential_id)).is_some();
        let roles = enabled_roles(&snapshot, &ownership.user_id).unwrap_or_else(reject_unreadable);
        let state = OwnerState::new(ownership, is_handed_over, roles.as_ref());
        states.insert(ownership.credential_id.clone(), state);
        state
    }
}

fn enabled_roles(snapshot: &Snapshot, user_id: &str) -> Result<Option<Roles>, StoreError> {
    let user = snapshot.entity::<User>(&users::user_key(user_id))?;
    user.filter(|user| !user.is_disabled).map(|user| effective_roles(snapshot, &user)).transpose()
}
