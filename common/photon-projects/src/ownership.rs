//! Ties a token, access key or TSIG key to the user who created it.
//!
//! The credential's record holds an [`Ownership`], which never changes. Each use checks it against the user's
//! current roles, so disabling a user or taking a role is one commit, and needs no service to be running.
//!
//! A handover is a separate record beside the users. A restore in place keeps both, so it neither revives nor
//! suspends a credential.

use metadata_store::Entity;
use photon_runtime::{MemberRole, UserRef};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Grant, layout::HANDOVERS, users::Roles};

/// The owner of one credential.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Ownership {
    /// Identifies the credential. Unlike its name, this is never reused.
    pub credential_id: String,
    /// The user's permanent ID.
    pub user_id: String,
    /// The user's name, for lists that outlive the user.
    pub user_name: String,
    /// The role that the user must have for the credential to work.
    pub needs: Grant,
}

impl Ownership {
    /// The ownership of a new credential.
    pub fn new(user: UserRef, needs: Grant) -> Self {
        let credential_id = Uuid::now_v7().simple().to_string();
        Self { credential_id, user_id: user.id, user_name: user.name, needs }
    }
}

/// Whether an owned credential works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OwnerState {
    /// The user is enabled and has the role.
    Active,
    /// The user is disabled or deleted, or lacks the role.
    Suspended,
    /// An operator has handed the credential to its project.
    HandedOver,
    /// This process has not read the users yet.
    Unknown,
}

impl OwnerState {
    /// `roles` is `None` for a disabled or deleted user.
    pub(crate) fn new(ownership: &Ownership, is_handed_over: bool, roles: Option<&Roles>) -> Self {
        if is_handed_over {
            Self::HandedOver
        } else if roles.is_some_and(|roles| roles.cover(&ownership.needs)) {
            Self::Active
        } else {
            Self::Suspended
        }
    }

    /// Whether the credential must be accepted.
    pub fn is_valid(self) -> bool {
        matches!(self, Self::Active | Self::HandedOver)
    }

    /// The state's name in the APIs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Suspended => "suspended",
            Self::HandedOver => "handed_over",
            Self::Unknown => "unknown",
        }
    }
}

impl Roles {
    /// Whether these roles allow everything that `grant` does.
    pub fn cover(&self, grant: &Grant) -> bool {
        match grant {
            _ if self.is_operator => true,
            Grant::Admin => false,
            Grant::Editor { project } => self.projects.get(project) == Some(&MemberRole::Editor),
            Grant::Viewer { project } => self.projects.contains_key(project),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HandoverRecord {}

impl Entity for HandoverRecord {
    const KIND: &'static str = "Handover";
    const SCHEMA: u32 = 1;
}

pub(crate) fn handover_key(credential_id: &str) -> String {
    format!("{HANDOVERS}{credential_id}")
}
