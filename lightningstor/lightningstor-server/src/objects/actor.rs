//! The caller on whose behalf a bucket is used. Events name it, and commits enforce its restrictions.
//!
//! A bucket's settings can change after a request is authorized. Every commit compares the bucket, so the
//! restrictions are checked again whenever the bucket is reloaded.

use std::net::IpAddr;

use super::{BucketSettings as _, ObjectError};
use crate::{catalog::Bucket, metadata::records::Versioning, s3::Identity};

/// The caller of an operation. The default is the service itself.
#[derive(Debug, Clone, Default)]
pub(crate) struct Actor {
    pub(crate) cause: Cause,
    pub(crate) identity: Identity,
    pub(crate) address: Option<IpAddr>,
}

/// The kind of operation that changes an object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Cause {
    #[default]
    Service,
    /// An S3 request that no other variant describes.
    Request,
    Form,
    Copy,
    Multipart,
    Lifecycle,
    Rollback,
}

impl Bucket {
    /// Returns this bucket for the use of a task of the service.
    pub(crate) fn for_cause(mut self, cause: Cause) -> Self {
        self.actor.cause = cause;
        self
    }

    /// Checks that the actor may replace or delete an object under the bucket's present settings.
    pub(crate) fn check_actor(&self) -> Result<(), ObjectError> {
        if self.actor.cause == Cause::Rollback && self.record.versioning != Some(Versioning::Enabled) {
            return Err(ObjectError::RollbackNeedsVersioning);
        }
        if self.actor.identity.is_append_only() { self.record.ensure_keeps_versions() } else { Ok(()) }
    }

    /// Returns `reloaded` for the same actor. A lifecycle run loses the bucket when its rules change.
    pub(super) fn continue_with(&self, reloaded: Option<Self>) -> Result<Self, ObjectError> {
        let same = reloaded.filter(|reloaded| reloaded.record.id == self.record.id);
        let reloaded = same.ok_or_else(|| ObjectError::NoBucket(self.name.clone()))?;
        if self.actor.cause == Cause::Lifecycle && reloaded.record.lifecycle != self.record.lifecycle {
            return Err(ObjectError::PreconditionFailed);
        }
        Ok(Self { actor: self.actor.clone(), ..reloaded })
    }
}
