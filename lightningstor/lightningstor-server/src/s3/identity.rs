//! The authenticated identity, stored in a request's extensions after signature verification.

use std::sync::Arc;

use lightningstor_policy::Principal;
use lightningstor_sigv4::AuthType;
use time::OffsetDateTime;

use crate::metadata::records::{KeyScope, Owner};

/// Who sends a request: the owner of an access key, or nobody that is known. Clones are of the same one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Identity(Option<Arc<Signature>>);

/// What is known from a valid signature.
#[derive(Debug)]
pub(crate) struct Signature {
    /// Whose access key it is.
    pub(crate) owner: Arc<Owner>,
    /// Whether it may change nothing.
    pub(crate) is_read_only: bool,
    /// It belongs to an operator's session.
    pub(crate) is_operator: bool,
    pub(crate) scope: Option<Arc<KeyScope>>,
    pub(crate) access_key: String,
    pub(crate) auth_type: AuthType,
    pub(crate) at: OffsetDateTime,
    /// How the payload is protected, as S3 calls it: a hash, or `UNSIGNED-PAYLOAD`.
    pub(crate) payload: String,
}

impl From<Signature> for Identity {
    fn from(signature: Signature) -> Self {
        Self(Some(Arc::new(signature)))
    }
}

impl Identity {
    /// Somebody who has an access key of this project.
    #[cfg(test)]
    pub(crate) fn of_project(project: &str) -> Self {
        Self::of_key(project, false)
    }

    /// The same with a key that may only read, if it is one.
    #[cfg(test)]
    pub(crate) fn of_key(project: &str, is_read_only: bool) -> Self {
        let signature = Signature {
            owner: Arc::new(project.into()),
            is_read_only,
            is_operator: false,
            scope: None,
            access_key: "PK1".to_owned(),
            auth_type: AuthType::Header,
            at: OffsetDateTime::now_utc(),
            payload: "UNSIGNED-PAYLOAD".to_owned(),
        };
        signature.into()
    }

    pub(crate) fn signature(&self) -> Option<&Signature> {
        self.0.as_deref()
    }

    /// Whether the access key may change nothing.
    pub(crate) fn is_read_only(&self) -> bool {
        self.signature().is_some_and(|signature| signature.is_read_only)
    }

    /// The bucket and the prefix that the access key is limited to.
    pub(crate) fn bucket_scope(&self) -> Option<(&str, &str)> {
        let scope = self.signature()?.scope.as_ref()?;
        Some((scope.bucket.as_deref()?, &scope.prefix))
    }

    /// Whose access key has signed the request.
    pub(crate) fn owner(&self) -> Option<&Owner> {
        Some(&self.signature()?.owner)
    }

    /// The same, by the project's id.
    pub(crate) fn project(&self) -> Option<&str> {
        Some(&self.owner()?.project)
    }

    /// As policies name them.
    pub(crate) fn principal(&self) -> Principal<'_> {
        match self.signature() {
            Some(Signature { owner, access_key, .. }) => {
                Principal::AccessKey { account: &owner.account.0, name: access_key }
            }
            None => Principal::Anonymous,
        }
    }
}
