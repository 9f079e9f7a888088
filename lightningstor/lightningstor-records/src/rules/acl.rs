//! Access control lists of buckets and objects ("Access control list (ACL) overview" in the S3 user guide).
//! Pure.
//!
//! An ACL only adds to the rights of callers outside the bucket's project. A project's canonical user ID is
//! its id.

use prost::Message;
use serde::{Deserialize, Serialize};

pub const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
pub const AUTHENTICATED_USERS: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";
/// This group has no members in LightningSTOR.
const LOG_DELIVERY: &str = "http://acs.amazonaws.com/groups/s3/LogDelivery";
pub const GROUPS: [&str; 3] = [ALL_USERS, AUTHENTICATED_USERS, LOG_DELIVERY];

pub const READ: &str = "READ";
pub const WRITE: &str = "WRITE";
pub const READ_ACP: &str = "READ_ACP";
pub const WRITE_ACP: &str = "WRITE_ACP";
pub const FULL_CONTROL: &str = "FULL_CONTROL";

/// The header that grants each permission.
pub const GRANT_HEADERS: [(&str, &str); 5] = [
    ("x-amz-grant-read", READ),
    ("x-amz-grant-write", WRITE),
    ("x-amz-grant-read-acp", READ_ACP),
    ("x-amz-grant-write-acp", WRITE_ACP),
    ("x-amz-grant-full-control", FULL_CONTROL),
];

/// The Object Ownership settings that enable ACLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ownership {
    /// The uploader owns an object, unless it has the ACL `bucket-owner-full-control`.
    BucketOwnerPreferred,
    /// The uploader always owns the object.
    ObjectWriter,
}

#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct Acl {
    /// A project's id.
    #[prost(string, tag = "1")]
    pub owner: String,
    #[prost(message, repeated, tag = "2")]
    pub grants: Vec<Grant>,
}

#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct Grant {
    /// A project's id or account number, or one of [`GROUPS`].
    #[prost(string, tag = "1")]
    pub grantee: String,
    #[prost(string, tag = "2")]
    pub permission: String,
}

impl Grant {
    pub fn is_public(&self) -> bool {
        matches!(self.grantee.as_str(), ALL_USERS | AUTHENTICATED_USERS)
    }

    pub fn new(grantee: &str, permission: &str) -> Self {
        Self { grantee: grantee.to_owned(), permission: permission.to_owned() }
    }
}

impl Acl {
    pub fn private(owner: &str) -> Self {
        Self { owner: owner.to_owned(), grants: vec![Grant::new(owner, FULL_CONTROL)] }
    }

    /// The canned ACL of this name, if there is one.
    pub fn canned(name: &str, owner: &str, bucket_owner: &str) -> Option<Self> {
        let (grantee, permissions): (_, &[_]) = match name {
            "private" | "aws-exec-read" => (owner, &[]),
            "public-read" => (ALL_USERS, &[READ]),
            "public-read-write" => (ALL_USERS, &[READ, WRITE]),
            "authenticated-read" => (AUTHENTICATED_USERS, &[READ]),
            "bucket-owner-read" => (bucket_owner, &[READ]),
            "bucket-owner-full-control" => (bucket_owner, &[FULL_CONTROL]),
            "log-delivery-write" => (LOG_DELIVERY, &[WRITE, READ_ACP]),
            _ => return None,
        };
        let mut acl = Self::private(owner);
        if grantee != owner {
            acl.grants.extend(permissions.iter().map(|permission| Grant::new(grantee, permission)));
        }
        Some(acl)
    }

    pub fn is_public(&self) -> bool {
        self.grants.iter().any(Grant::is_public)
    }

    /// Whether a caller, who may be anonymous, has a permission. The owner can always read and change the
    /// ACL. `caller` is a project's ID and account number.
    pub fn allows(&self, caller: Option<[&str; 2]>, permission: &str, ignores_public: bool) -> bool {
        let is_caller = |grantee: &str| match grantee {
            ALL_USERS => !ignores_public,
            AUTHENTICATED_USERS => !ignores_public && caller.is_some(),
            id => caller.is_some_and(|caller| caller.contains(&id)),
        };
        let is_granted = |grant: &Grant| {
            [permission, FULL_CONTROL].contains(&grant.permission.as_str()) && is_caller(&grant.grantee)
        };
        self.grants.iter().any(is_granted)
            || (matches!(permission, READ_ACP | WRITE_ACP) && is_caller(&self.owner))
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::select};

    use super::*;

    const PERMISSIONS: &[&str] = &[READ, WRITE, READ_ACP, WRITE_ACP, FULL_CONTROL];
    const GRANTEES: &[&str] = &[ALL_USERS, AUTHENTICATED_USERS, LOG_DELIVERY, "default", "friend", ""];

    proptest! {
        #[test]
        fn unlisted_callers_need_a_public_grant(
            grants in prop::collection::vec((select(GRANTEES), select(PERMISSIONS)), 0..5),
            permission in select(PERMISSIONS),
        ) {
            let grants = grants.into_iter().map(|(grantee, permission)| Grant::new(grantee, permission));
            let acl = Acl { owner: "default".to_owned(), grants: grants.collect() };
            for caller in [None, Some(["other", "200000000002"])] {
                prop_assert!(!acl.allows(caller, permission, true));
                prop_assert!(!acl.allows(caller, permission, false) || acl.is_public());
            }
        }
    }
}
