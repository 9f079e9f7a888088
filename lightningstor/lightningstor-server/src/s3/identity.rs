//! The authenticated identity, stored in a request's extensions after signature verification.

use std::sync::Arc;

use lightningstor_policy::Principal;
use lightningstor_sigv4::AuthType;
use time::OffsetDateTime;

use crate::metadata::records::{KeyScope, Owner};

/// The sender of a request: the owner of an access key, or anonymous. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Identity(Option<Arc<Signature>>);

/// The properties of a verified signature and its access key.
#[derive(Debug)]
pub(crate) struct Signature {
    /// The owner of the access key.
    pub(crate) owner: Arc<Owner>,
    pub(crate) is_read_only: bool,
    /// Whether the key belongs to an operator's session.
    pub(crate) is_operator: bool,
    pub(crate) scope: Option<Arc<KeyScope>>,
    pub(crate) access_key: String,
    pub(crate) version: SignatureVersion,
    pub(crate) auth_type: AuthType,
    /// Version 2 has no signing time. It gets the earliest possible one, so that limits on the age hold.
    pub(crate) signed_at: OffsetDateTime,
    /// The payload's `x-amz-content-sha256` value, such as a hash or `UNSIGNED-PAYLOAD`.
    pub(crate) payload: String,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum SignatureVersion {
    V2,
    V4,
}

impl SignatureVersion {
    /// The value of the `s3:signatureversion` condition key.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::V2 => "AWS",
            Self::V4 => "AWS4-HMAC-SHA256",
        }
    }
}

impl From<Signature> for Identity {
    fn from(signature: Signature) -> Self {
        Self(Some(Arc::new(signature)))
    }
}

impl Identity {
    /// An identity with a read-write access key of `project`.
    #[cfg(test)]
    pub(crate) fn for_project(project: &str) -> Self {
        Self::with_key(project, false)
    }

    /// An identity with an append-only key of the default project.
    #[cfg(test)]
    pub(crate) fn append_only(bucket: &str) -> Self {
        let scope = KeyScope { bucket: Some(bucket.to_owned()), is_append_only: true, ..KeyScope::default() };
        Self::with_scope(photon_projects::DEFAULT_PROJECT, false, Some(scope))
    }

    /// An identity with an access key of `project`, optionally read-only.
    #[cfg(test)]
    pub(crate) fn with_key(project: &str, is_read_only: bool) -> Self {
        Self::with_scope(project, is_read_only, None)
    }

    #[cfg(test)]
    fn with_scope(project: &str, is_read_only: bool, scope: Option<KeyScope>) -> Self {
        let signature = Signature {
            owner: Arc::new(project.into()),
            is_read_only,
            is_operator: false,
            scope: scope.map(Arc::new),
            access_key: "PK1".to_owned(),
            version: SignatureVersion::V4,
            auth_type: AuthType::Header,
            signed_at: OffsetDateTime::now_utc(),
            payload: "UNSIGNED-PAYLOAD".to_owned(),
        };
        signature.into()
    }

    pub(crate) fn signature(&self) -> Option<&Signature> {
        self.0.as_deref()
    }

    /// Whether the access key is read-only.
    pub(crate) fn is_read_only(&self) -> bool {
        self.signature().is_some_and(|signature| signature.is_read_only)
    }

    /// Whether the access key must never destroy a version.
    pub(crate) fn is_append_only(&self) -> bool {
        let scope = self.signature().and_then(|signature| signature.scope.as_ref());
        scope.is_some_and(|scope| scope.is_append_only)
    }

    /// The scope of an access key that is limited to some buckets.
    pub(crate) fn bucket_scope(&self) -> Option<&KeyScope> {
        self.signature()?.scope.as_deref().filter(|scope| scope.bucket.is_some())
    }

    /// The owner of the access key that signed the request.
    pub(crate) fn owner(&self) -> Option<&Owner> {
        Some(&self.signature()?.owner)
    }

    /// The ID of the project that owns the access key.
    pub(crate) fn project(&self) -> Option<&str> {
        Some(&self.owner()?.project)
    }

    /// The principal for policy evaluation.
    pub(crate) fn principal(&self) -> Principal<'_> {
        match self.signature() {
            Some(Signature { owner, access_key, .. }) => {
                Principal::AccessKey { account: &owner.account.0, name: access_key }
            }
            None => Principal::Anonymous,
        }
    }
}
