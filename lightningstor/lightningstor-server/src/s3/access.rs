//! Authorization. Every request is checked before it runs, and again for each other object that it names. The codec can reach a bucket
//! only through this module.
//!
//! The access keys of a bucket's project may do everything that its policy does not deny. Everybody else, with or without a key, may
//! do what the policy or an ACL allows. The policy itself can always be changed by the project's keys, so that nobody locks themselves out.
//! A key that may only read changes nothing, and a scoped key stays in its scope, whatever a policy allows.

mod actions;
mod condition_keys;
mod scope;

use async_trait::async_trait;
use http::{Extensions, header::CONTENT_LENGTH};
use lightningstor_policy::{Decision, Request};
use photon_projects::SYSTEM_PROJECT;
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Result,
    access::S3AccessContext,
    auth::{S3Auth, SecretKey},
    path::S3Path,
};

use self::actions::Needed;
pub(super) use self::actions::has_grants;
pub(super) use self::condition_keys::{Asked, SaidOfLock};
use crate::{
    acl::{self, Acl},
    budgets::RequestPermit,
    catalog::Bucket,
    metadata::{
        head::{Head, VersionId},
        records::Owner,
    },
    objects::{ObjectError, Objects},
    s3::{Identity, XML_BYTES_MAX},
    system,
    tags::Tags,
};

/// Decides. Clones know the same buckets.
#[derive(Debug, Clone)]
pub(super) struct Access(pub(super) Objects);

/// What somebody wants to do.
#[derive(Debug, Clone, Copy)]
pub(super) struct AccessRequest<'a> {
    /// As policies call it.
    pub(super) action: &'static str,
    pub(super) key: Option<&'a str>,
    pub(super) version: Option<&'a str>,
}

/// The bucket that a request was let into, put into its extensions.
#[derive(Debug, Clone)]
struct Admitted(Bucket);

/// The bucket of a request that is carried out.
pub(super) fn admitted<T>(request: &S3Request<T>) -> S3Result<Bucket> {
    let bucket = request.extensions.get::<Admitted>().map(|Admitted(bucket)| bucket.clone());
    bucket.ok_or_else(denied)
}

/// Whose key has signed a request, for what is of no bucket.
pub(super) fn owner<T>(request: &S3Request<T>) -> S3Result<&Owner> {
    let identity = request.extensions.get::<Identity>();
    identity.and_then(Identity::owner).ok_or_else(denied)
}

pub(super) fn denied() -> S3Error {
    S3Error::with_message(S3ErrorCode::AccessDenied, "Access Denied")
}

impl Access {
    /// Lets a request in, or refuses it, before any of it is carried out.
    pub(super) async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result {
        let extensions = request.extensions_mut();
        let (identity, origin) = (extensions.get::<Identity>().cloned(), extensions.get().copied());
        let asked = Asked {
            identity: identity.unwrap_or_default(),
            origin,
            uri: request.uri(),
            headers: request.headers(),
            tags: None,
            lock: None,
        };
        let operation = request.s3_op().name();
        let length =
            request.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        if !matches!(operation, "PutObject" | "UploadPart") && length > Some(XML_BYTES_MAX) {
            return Err(S3Error::new(S3ErrorCode::MaxMessageLengthExceeded));
        }
        let admitted = self.admit(&asked, operation, request.s3_path()).await?;
        if let Some(bucket) = admitted {
            request.extensions_mut().insert(Admitted(bucket));
        }
        Ok(())
    }

    /// Takes a request slot of the signer's project or, for an anonymous request, of the bucket's.
    pub(super) async fn take_slot(&self, extensions: &Extensions) -> S3Result<Option<RequestPermit>> {
        let signature = extensions.get::<Identity>().and_then(Identity::signature);
        let project = match (signature, extensions.get::<Admitted>()) {
            (Some(signature), _) if !signature.is_operator => &signature.owner.project,
            (None, Some(Admitted(bucket))) => &bucket.record.project,
            _ => return Ok(None),
        };
        if project == SYSTEM_PROJECT {
            return Ok(None);
        }
        let permit = self.0.budgets.admit_request(project, signature.is_none()).await;
        Ok(Some(permit.map_err(ObjectError::from)?))
    }

    /// Lets somebody do something, or refuses it.
    pub(super) async fn check_one(
        &self,
        asked: &Asked<'_>,
        bucket: &Bucket,
        wanted: AccessRequest<'_>,
    ) -> S3Result {
        scope::check_resource(asked, &bucket.name, wanted.key)?;
        scope::check_action(asked, wanted.action)?;
        if self.allows(asked, bucket, wanted).await? { Ok(()) } else { Err(denied()) }
    }

    /// Authorizes an operation again for the head that it uses. The object may have been replaced since its ACL admitted the request.
    pub(super) async fn confirm<T>(
        &self,
        request: &S3Request<T>,
        bucket: &Bucket,
        (operation, key, version): (&str, &str, Option<&str>),
        head: &Head,
    ) -> S3Result {
        if bucket.record.ownership.is_none() {
            return Ok(());
        }
        let Needed::Actions(action) = actions::needed(operation, version.is_some()) else {
            return Err(denied());
        };
        let asked = Asked::of(request);
        let decided =
            Box::pin(self.decide(&asked, bucket, AccessRequest { action, key: Some(key), version })).await?;
        let by_acl = || {
            actions::object_permission(action)
                .is_some_and(|permission| is_granted(&asked, bucket, head.details.acl.as_ref(), permission))
        };
        decided.unwrap_or_else(by_acl).then_some(()).ok_or_else(denied)
    }

    /// The bucket of an object that is copied, if it may be read.
    pub(super) async fn source(
        &self,
        asked: &Asked<'_>,
        (bucket, key, version): (&str, &str, Option<&str>),
    ) -> S3Result<Bucket> {
        scope::check_resource(asked, bucket, Some(key))?;
        let bucket = self.find(asked, bucket).await?;
        asked.expects("x-amz-source-expected-bucket-owner", &bucket.record.account)?;
        let action = if version.is_some() { "s3:GetObjectVersion" } else { "s3:GetObject" };
        self.check_one(asked, &bucket, AccessRequest { action, key: Some(key), version }).await?;
        Ok(bucket)
    }

    /// That there is no such object is told only to those who may list the bucket.
    pub(super) async fn missing(&self, asked: &Asked<'_>, bucket: &Bucket, error: S3Error) -> S3Error {
        if error.code() != &S3ErrorCode::NoSuchKey {
            return error;
        }
        let wanted = AccessRequest { action: "s3:ListBucket", key: None, version: None };
        self.check_one(asked, bucket, wanted).await.err().unwrap_or(error)
    }

    async fn allows(&self, asked: &Asked<'_>, bucket: &Bucket, wanted: AccessRequest<'_>) -> S3Result<bool> {
        if let Some(decided) = self.decide(asked, bucket, wanted).await? {
            return Ok(decided);
        }
        let on_bucket = |permission| is_granted(asked, bucket, bucket.record.acl.as_ref(), permission);
        let on_object = wanted
            .key
            .zip(actions::object_permission(wanted.action))
            .filter(|_| bucket.record.ownership.is_some());
        let Some((key, permission)) = on_object else {
            return Ok(actions::bucket_permission(wanted.action).is_some_and(on_bucket));
        };
        Ok(match Box::pin(self.head(bucket, key, wanted.version)).await? {
            Some(head) => is_granted(asked, bucket, head.details.acl.as_ref(), permission),
            // Whoever may list the bucket may learn that the object does not exist.
            None => on_bucket(acl::READ),
        })
    }

    /// What the caller's project and the bucket policy decide. `None` leaves it to ACLs.
    async fn decide(
        &self,
        asked: &Asked<'_>,
        bucket: &Bucket,
        wanted: AccessRequest<'_>,
    ) -> S3Result<Option<bool>> {
        let is_own = asked.identity.project() == Some(&bucket.record.project);
        let Some(policy) = bucket.policy.as_ref().filter(|_| !actions::is_on_policy(wanted.action)) else {
            return Ok(is_own.then_some(true));
        };
        if !is_own && bucket.record.public_access.restricts() && policy.is_public() {
            return Ok(Some(false));
        }
        let tags = match wanted.key.filter(|_| policy.reads_tags() && actions::has_tags(wanted.action)) {
            Some(key) => Box::pin(self.head(bucket, key, wanted.version))
                .await?
                .map(|head| head.tags())
                .unwrap_or_default(),
            None => Tags::new(),
        };
        let context = asked.context(wanted, &bucket.record.account, &tags);
        let decision = policy.decide(&Request {
            principal: asked.identity.principal(),
            action: wanted.action,
            bucket: &bucket.name,
            key: wanted.key,
            context: &context,
        });
        Ok(match decision {
            Decision::Allow => Some(true),
            Decision::Deny => Some(false),
            Decision::Silent => is_own.then_some(true),
        })
    }

    async fn head(&self, bucket: &Bucket, key: &str, version: Option<&str>) -> S3Result<Option<Head>> {
        match self.0.version(bucket, key, version.map(VersionId::requested)).await {
            Err(error) if error.is_absence() => Ok(None),
            head => Ok(Some(head?)),
        }
    }

    /// The store is not asked for callers whom nobody knows, unless the copy may not have what was changed since.
    async fn find(&self, asked: &Asked<'_>, name: &str) -> S3Result<Bucket> {
        let found = match asked.identity.project() {
            Some(SYSTEM_PROJECT) => {
                Box::pin(system::find_bucket(&self.0.catalog, name)).await.map_err(ObjectError::from)?
            }
            None if self.0.catalog.knows_buckets() => self.0.catalog.known_bucket(name),
            _ => self.0.catalog.bucket(name).await.map_err(ObjectError::from)?,
        };
        let bucket = found.ok_or_else(|| ObjectError::NoBucket(name.to_owned()))?;
        // No policy or ACL opens a system bucket.
        if bucket.record.project == SYSTEM_PROJECT && asked.identity.project() != Some(SYSTEM_PROJECT) {
            return Err(denied());
        }
        if bucket.record.moving_from.is_some() {
            let message = "images and backups are moving to the system project; try again";
            return Err(S3Error::with_message(S3ErrorCode::ServiceUnavailable, message));
        }
        Ok(bucket)
    }

    async fn admit(&self, asked: &Asked<'_>, operation: &str, path: &S3Path) -> S3Result<Option<Bucket>> {
        if asked.identity.is_read_only() && !actions::reads(operation) {
            let words = "Access Denied: this access key is read-only";
            return Err(S3Error::with_message(S3ErrorCode::AccessDenied, words));
        }
        let (name, key) = match path {
            S3Path::Root => (None, None),
            S3Path::Bucket { bucket } => (Some(bucket), None),
            S3Path::Object { bucket, key } => (Some(bucket), Some(&**key)),
        };
        let Some(name) =
            name.filter(|_| operation != "CreateBucket" || asked.identity.bucket_scope().is_some())
        else {
            return asked.identity.project().map(|_| None).ok_or_else(denied);
        };
        scope::check_resource(asked, name, key)?;
        if key.is_none() {
            scope::check_bucket_operation(asked, operation)?;
        }
        let bucket = self.find(asked, name).await?;
        asked.expects("x-amz-expected-bucket-owner", &bucket.record.account)?;
        let is_own = asked.identity.project() == Some(&bucket.record.project);
        let version = asked.parameter("versionId");
        match actions::needed(operation, version.is_some()) {
            Needed::Actions(first) => {
                let version = version.as_deref();
                for action in [first].into_iter().chain(actions::besides(first, asked.headers)) {
                    self.check_one(asked, &bucket, AccessRequest { action, key, version }).await?;
                }
                if first == "s3:PutObject" && bucket.record.ownership.is_some() && has_grants(asked.headers) {
                    // The ACL of the object that is replaced has no say in this.
                    let decided = Box::pin(self.decide(
                        asked,
                        &bucket,
                        AccessRequest { action: "s3:PutObjectAcl", key, version },
                    ))
                    .await?;
                    if !decided
                        .unwrap_or_else(|| is_granted(asked, &bucket, bucket.record.acl.as_ref(), acl::WRITE))
                    {
                        return Err(denied());
                    }
                }
            }
            Needed::ForEach
                if is_own
                    || bucket.policy.is_some()
                    || is_granted(asked, &bucket, bucket.record.acl.as_ref(), acl::WRITE) => {}
            Needed::Nothing if is_own => {}
            Needed::ForEach | Needed::Nothing => return Err(denied()),
        }
        Ok(Some(bucket))
    }
}

/// Whether an ACL gives the caller a permission, under the bucket's current settings.
fn is_granted(asked: &Asked<'_>, bucket: &Bucket, acl: Option<&Acl>, permission: &str) -> bool {
    let ignores_public = bucket.record.public_access.ignores_acls();
    bucket.record.ownership.is_some()
        && acl.is_some_and(|acl| acl.allows(asked.identity.owner(), permission, ignores_public))
}

/// The codec asks for access only where it could check signatures itself. There are none left when it gets a request.
#[derive(Debug)]
pub(super) struct NoSignatures;

#[async_trait]
impl S3Auth for NoSignatures {
    async fn get_secret_key(&self, _access_key: &str) -> S3Result<SecretKey> {
        Err(S3Error::new(S3ErrorCode::InvalidAccessKeyId))
    }
}

#[cfg(test)]
mod tests;
