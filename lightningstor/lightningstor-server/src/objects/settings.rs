//! Setters that enforce the constraints between bucket settings.

use lightningstor_policy::Policy;

use super::ObjectError;
use crate::{
    metadata::records::{BucketRecord, Versioning},
    rules::{
        acl::{Acl, Ownership},
        locks::BucketLock,
    },
};

/// Checks and changes of a bucket's record.
pub(crate) trait BucketSettings {
    fn set_ownership(&mut self, ownership: Option<Ownership>) -> Result<(), ObjectError>;
    /// Validates a new bucket or object ACL. Returns the ACL to store, or `None` if it is private to the
    /// bucket's project.
    fn accept_acl(&self, acl: Acl) -> Result<Option<Acl>, ObjectError>;
    fn set_versioning(&mut self, versioning: Versioning) -> Result<(), ObjectError>;
    fn lock_objects(&mut self, lock: BucketLock) -> Result<(), ObjectError>;
    fn set_policy(&mut self, policy: &Policy) -> Result<(), ObjectError>;
    /// Checks that uploads and delete markers destroy no data. A rule that keeps only a number of noncurrent
    /// versions would let a client push out the old ones.
    fn ensure_keeps_versions(&self) -> Result<(), ObjectError>;
}

impl BucketSettings for BucketRecord {
    fn set_ownership(&mut self, ownership: Option<Ownership>) -> Result<(), ObjectError> {
        if ownership.is_none() && self.acl.is_some() {
            return Err(ObjectError::HasAcl);
        }
        self.ownership = ownership;
        self.hides_ownership = false;
        Ok(())
    }

    fn accept_acl(&self, acl: Acl) -> Result<Option<Acl>, ObjectError> {
        if self.ownership.is_none() {
            return Err(ObjectError::AclsDisabled);
        }
        if self.public_access.blocks_acls() && acl.is_public() {
            return Err(ObjectError::PublicAcl);
        }
        Ok(Some(acl).filter(|acl| *acl != Acl::private(&self.project)))
    }

    fn set_versioning(&mut self, versioning: Versioning) -> Result<(), ObjectError> {
        if versioning == Versioning::Suspended && self.lock.is_some() {
            return Err(ObjectError::ObjectLockEnabled);
        }
        self.versioning = Some(versioning);
        Ok(())
    }

    fn lock_objects(&mut self, lock: BucketLock) -> Result<(), ObjectError> {
        if self.versioning != Some(Versioning::Enabled) {
            return Err(ObjectError::VersioningRequired);
        }
        self.has_retention_limit |= self.lock.is_none();
        self.lock = Some(lock);
        Ok(())
    }

    fn set_policy(&mut self, policy: &Policy) -> Result<(), ObjectError> {
        if self.public_access.blocks_policy() && policy.is_public() {
            return Err(ObjectError::PublicPolicy);
        }
        self.policy = Some(policy.text().to_owned());
        Ok(())
    }

    fn ensure_keeps_versions(&self) -> Result<(), ObjectError> {
        let mut rules = self.lifecycle.iter().filter(|rule| rule.is_enabled);
        let expires_at_once = rules.any(|rule| rule.noncurrent.is_some_and(|action| action.days == 0));
        match self.versioning == Some(Versioning::Enabled) && !expires_at_once {
            true => Ok(()),
            false => Err(ObjectError::VersionsNotKept),
        }
    }
}
