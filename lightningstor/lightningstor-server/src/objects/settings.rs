//! Settings of a bucket that exclude each other.

use lightningstor_policy::Policy;

use super::ObjectError;
use crate::{
    acl::{Acl, Ownership},
    locks::BucketLock,
    metadata::records::{BucketRecord, Versioning},
};

impl BucketRecord {
    pub(crate) fn set_ownership(&mut self, ownership: Option<Ownership>) -> Result<(), ObjectError> {
        if ownership.is_none() && self.acl.is_some() {
            return Err(ObjectError::HasAcl);
        }
        (self.ownership, self.hides_ownership) = (ownership, false);
        Ok(())
    }

    /// Checks a new ACL for the bucket or one of its objects. Returns what is stored: nothing, if it concerns only the bucket's project.
    pub(crate) fn accept_acl(&self, acl: Acl) -> Result<Option<Acl>, ObjectError> {
        if self.ownership.is_none() {
            return Err(ObjectError::AclsDisabled);
        }
        if self.public_access.blocks_acls() && acl.is_public() {
            return Err(ObjectError::PublicAcl);
        }
        Ok(Some(acl).filter(|acl| *acl != Acl::private(&self.project)))
    }

    pub(crate) fn set_versioning(&mut self, versioning: Versioning) -> Result<(), ObjectError> {
        if versioning == Versioning::Suspended && self.lock.is_some() {
            return Err(ObjectError::Locks);
        }
        self.versioning = Some(versioning);
        Ok(())
    }

    pub(crate) fn lock_objects(&mut self, lock: BucketLock) -> Result<(), ObjectError> {
        if self.versioning != Some(Versioning::Enabled) {
            return Err(ObjectError::NoVersions);
        }
        self.has_retention_limit |= self.lock.is_none();
        self.lock = Some(lock);
        Ok(())
    }

    pub(crate) fn set_policy(&mut self, policy: &Policy) -> Result<(), ObjectError> {
        if self.public_access.blocks_policy() && policy.is_public() {
            return Err(ObjectError::PublicPolicy);
        }
        self.policy = Some(policy.text().to_owned());
        Ok(())
    }
}
