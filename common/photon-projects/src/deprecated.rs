//! Deprecated aliases for names from earlier releases.

use serde_json::Value;

use crate::openstack::{Dialect, Fields};

/// The former name of [`crate::openstack::RequestContext`].
#[deprecated(note = "use `RequestContext`")]
pub use crate::openstack::RequestContext as Visit;

/// The former name of [`crate::keystone::KeystoneError`].
#[deprecated(note = "use `KeystoneError`")]
pub type Refusal = crate::keystone::KeystoneError;

/// The former name of [`crate::JoinTokenSpec`].
#[deprecated(note = "use `JoinTokenSpec`")]
pub type Ticket = crate::JoinTokenSpec;

/// The former name of [`crate::JoiningNode`].
#[deprecated(note = "use `JoiningNode`")]
pub type Newcomer = crate::JoiningNode;

/// The former name of [`crate::openstack::version_document`].
#[deprecated(note = "use `version_document`")]
pub fn of_version(id: &str, status: &str, url: &str) -> Value {
    crate::openstack::version_document(id, status, url)
}

/// The former name of [`crate::openstack::limit_to_quota`].
#[deprecated(note = "use `limit_to_quota`")]
pub fn shown_limit(limit: u64) -> i64 {
    crate::openstack::limit_to_quota(limit)
}

/// The former name of [`crate::openstack::quota_to_limit`].
#[deprecated(note = "use `quota_to_limit`")]
pub fn told_limit(quota: i64) -> u64 {
    crate::openstack::quota_to_limit(quota)
}

impl<D: Dialect> Fields<D> {
    /// The former name of [`Self::non_empty_text`].
    #[deprecated(note = "use `non_empty_text`")]
    pub fn said(&mut self, name: &str) -> Result<Option<String>, D> {
        self.non_empty_text(name)
    }

    /// The former name of [`Self::required_text`].
    #[deprecated(note = "use `required_text`")]
    pub fn needed(&mut self, name: &str) -> Result<String, D> {
        self.required_text(name)
    }

    /// The former name of [`Self::ensure_present`].
    #[deprecated(note = "use `ensure_present`")]
    pub fn is_told(&self, name: &str) -> Result<(), D> {
        self.ensure_present(name)
    }
}
