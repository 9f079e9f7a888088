//! Authorization. Every request is checked before it runs, and again for each other object that it names. The
//! codec can reach a bucket only through this module.
//!
//! Keys of the bucket's project may do anything that its policy does not deny. Other callers, signed or
//! anonymous, may do what the policy or an ACL allows. The project's keys can always change the policy, which
//! prevents a lockout. No policy lets a read-only key write or a scoped key leave its scope.

mod actions;
mod condition_keys;
mod scope;

use async_trait::async_trait;
use http::{Extensions, header::CONTENT_LENGTH};
use lightningstor_policy::{Decision, Request};
use photon_projects::SYSTEM_PROJECT;
use photon_runtime::Origin;
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Result,
    access::S3AccessContext,
    auth::{S3Auth, SecretKey},
    path::S3Path,
};

use self::actions::Requirement;
pub(super) use self::actions::has_grants;
pub(super) use self::condition_keys::{RequestInfo, RequestedLock};
use crate::{
    accounting::budgets::RequestPermit,
    background::{replication::via, system},
    catalog::Bucket,
    metadata::{
        head::{Head, VersionId},
        records::Owner,
    },
    objects::{Actor, Cause, ObjectError, Objects},
    rules::{
        acl::{self, Acl},
        tags::Tags,
    },
    s3::{FormUpload, Identity, XML_BYTES_MAX, unsupported},
};

/// Authorizes S3 requests.
#[derive(Debug, Clone)]
pub(super) struct Access(pub(super) Objects);

/// An action on a bucket or object.
#[derive(Debug, Clone, Copy)]
pub(super) struct AccessRequest<'a> {
    /// The policy action, such as `s3:GetObject`.
    pub(super) action: &'static str,
    pub(super) key: Option<&'a str>,
    pub(super) version: Option<&'a str>,
}

/// A request extension that holds the bucket for which the request was authorized.
#[derive(Debug, Clone)]
struct AuthorizedBucket(Bucket);

/// Returns the bucket for which a request was authorized.
pub(super) fn authorized_bucket<T>(request: &S3Request<T>) -> S3Result<Bucket> {
    let bucket = request.extensions.get::<AuthorizedBucket>().map(|AuthorizedBucket(bucket)| bucket.clone());
    bucket.ok_or_else(denied)
}

/// Returns the project of the signing key, for operations without a bucket.
pub(super) fn owner<T>(request: &S3Request<T>) -> S3Result<&Owner> {
    let identity = request.extensions.get::<Identity>();
    identity.and_then(Identity::owner).ok_or_else(denied)
}

pub(super) fn denied() -> S3Error {
    S3Error::with_message(S3ErrorCode::AccessDenied, "Access Denied")
}

impl Access {
    /// Authorizes a request before it runs.
    pub(super) async fn check(&self, request: &mut S3AccessContext<'_>) -> S3Result {
        let extensions = request.extensions_mut();
        let identity = extensions.get::<Identity>().cloned();
        let origin: Option<Origin> = extensions.get().copied();
        let is_form = extensions.get::<FormUpload>().is_some();
        let request_info = RequestInfo {
            identity: identity.unwrap_or_default(),
            origin,
            uri: request.uri(),
            headers: request.headers(),
            tags: None,
            lock: None,
            existing_tags: None,
        };
        let operation = request.s3_op().name();
        let length =
            request.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        if !matches!(operation, "PutObject" | "UploadPart") && length > Some(XML_BYTES_MAX) {
            return Err(S3Error::new(S3ErrorCode::MaxMessageLengthExceeded));
        }
        let authorized = self.authorize_operation(&request_info, operation, request.s3_path()).await?;
        unsupported::check_headers(operation, request.headers())?;
        if let Some(mut bucket) = authorized {
            if bucket.record.replication.is_some_and(|id| via::current().contains(&id)) {
                let code = S3ErrorCode::Custom("ReplicationLoop".into());
                let mut error = S3Error::with_message(code, "this change was replicated from this bucket");
                error.set_status_code(via::RETURNED);
                return Err(error);
            }
            let cause = match operation {
                "CopyObject" => Cause::Copy,
                "CompleteMultipartUpload" => Cause::Multipart,
                _ if is_form => Cause::Form,
                _ => Cause::Request,
            };
            let address = origin.map(|origin| origin.address);
            bucket.actor = Actor { cause, identity: request_info.identity, address };
            request.extensions_mut().insert(AuthorizedBucket(bucket));
        }
        Ok(())
    }

    /// Takes a request slot of the signer's project or, for an anonymous request, of the bucket's.
    pub(super) async fn take_slot(&self, extensions: &Extensions) -> S3Result<Option<RequestPermit>> {
        let signature = extensions.get::<Identity>().and_then(Identity::signature);
        let project = match (signature, extensions.get::<AuthorizedBucket>()) {
            (Some(signature), _) if !signature.is_operator => &signature.owner.project,
            (None, Some(AuthorizedBucket(bucket))) => &bucket.record.project,
            _ => return Ok(None),
        };
        if project == SYSTEM_PROJECT {
            return Ok(None);
        }
        let permit = self.0.budgets.admit_request(project, signature.is_none()).await;
        Ok(Some(permit.map_err(ObjectError::from)?))
    }

    /// Authorizes one action.
    pub(super) async fn authorize_action(
        &self,
        request_info: &RequestInfo<'_>,
        bucket: &Bucket,
        access: AccessRequest<'_>,
    ) -> S3Result {
        scope::check_resource(request_info, &bucket.name, access.key)?;
        scope::check_action(request_info, access.action)?;
        if self.allows(request_info, bucket, access).await? { Ok(()) } else { Err(denied()) }
    }

    /// Authorizes an operation again for the head that it uses. The object may have been replaced since its
    /// ACL or tags were checked.
    pub(super) async fn reauthorize<T>(
        &self,
        request: &S3Request<T>,
        bucket: &Bucket,
        (operation, key, version): (&str, &str, Option<&str>),
        head: &Head,
    ) -> S3Result {
        let reads_tags = policy_reads_tags(bucket);
        if bucket.record.ownership.is_none() && !reads_tags {
            return Ok(());
        }
        let Requirement::Actions(action) = actions::requirement(operation, version.is_some()) else {
            return Err(denied());
        };
        let request_info =
            RequestInfo::from_request(request).with_existing_tags(reads_tags.then(|| head.tags()));
        let decision =
            Box::pin(self.decide(&request_info, bucket, AccessRequest { action, key: Some(key), version }))
                .await?;
        let by_acl = || {
            actions::object_permission(action).is_some_and(|permission| {
                is_granted(&request_info, bucket, head.details.acl.as_ref(), permission)
            })
        };
        decision.unwrap_or_else(by_acl).then_some(()).ok_or_else(denied)
    }

    /// Authorizes reading the source of a copy, and returns its bucket.
    pub(super) async fn authorize_copy_source(
        &self,
        request_info: &RequestInfo<'_>,
        (bucket, key, version): (&str, &str, Option<&str>),
    ) -> S3Result<Bucket> {
        scope::check_resource(request_info, bucket, Some(key))?;
        let bucket = self.find_bucket(request_info, bucket).await?;
        request_info.check_expected_owner("x-amz-source-expected-bucket-owner", &bucket.record.account)?;
        let action = if version.is_some() { "s3:GetObjectVersion" } else { "s3:GetObject" };
        self.authorize_action(request_info, &bucket, AccessRequest { action, key: Some(key), version })
            .await?;
        Ok(bucket)
    }

    /// Replaces `NoSuchKey` with `AccessDenied` unless the caller may list the bucket.
    pub(super) async fn mask_missing_key(
        &self,
        request_info: &RequestInfo<'_>,
        bucket: &Bucket,
        error: S3Error,
    ) -> S3Error {
        if error.code() != &S3ErrorCode::NoSuchKey {
            return error;
        }
        let access = AccessRequest { action: "s3:ListBucket", key: None, version: None };
        self.authorize_action(request_info, bucket, access).await.err().unwrap_or(error)
    }

    async fn allows(
        &self,
        request_info: &RequestInfo<'_>,
        bucket: &Bucket,
        access: AccessRequest<'_>,
    ) -> S3Result<bool> {
        if let Some(decision) = self.decide(request_info, bucket, access).await? {
            return Ok(decision);
        }
        let on_bucket = |permission| is_granted(request_info, bucket, bucket.record.acl.as_ref(), permission);
        let on_object = access
            .key
            .zip(actions::object_permission(access.action))
            .filter(|_| bucket.record.ownership.is_some());
        let Some((key, permission)) = on_object else {
            return Ok(actions::bucket_permission(access.action).is_some_and(on_bucket));
        };
        Ok(match Box::pin(self.head(bucket, key, access.version)).await? {
            Some(head) => is_granted(request_info, bucket, head.details.acl.as_ref(), permission),
            // A caller that may list the bucket may learn that the object does not exist.
            None => on_bucket(acl::READ),
        })
    }

    /// Decides by project ownership and the bucket policy. `None` defers to ACLs.
    async fn decide(
        &self,
        request_info: &RequestInfo<'_>,
        bucket: &Bucket,
        access: AccessRequest<'_>,
    ) -> S3Result<Option<bool>> {
        let is_own = request_info.identity.project() == Some(&bucket.record.project);
        let Some(policy) = bucket.policy.as_ref().filter(|_| !actions::manages_policy(access.action)) else {
            return Ok(is_own.then_some(true));
        };
        if !is_own && bucket.record.public_access.restricts() && policy.is_public() {
            return Ok(Some(false));
        }
        let tags = match access
            .key
            .filter(|_| policy.reads_tags() && actions::supports_existing_tags(access.action))
        {
            Some(key) => match &request_info.existing_tags {
                Some(tags) => tags.clone(),
                None => {
                    let head = Box::pin(self.head(bucket, key, access.version)).await?;
                    head.map(|head| head.tags()).unwrap_or_default()
                }
            },
            None => Tags::new(),
        };
        let context = request_info.context(access, &bucket.record.account, &tags);
        let decision = policy.decide(&Request {
            principal: request_info.identity.principal(),
            action: access.action,
            bucket: &bucket.name,
            key: access.key,
            context: &context,
        });
        Ok(match decision {
            Decision::Allow => Some(true),
            Decision::Deny => Some(false),
            Decision::Silent => is_own.then_some(true),
        })
    }

    /// Authorizes a change of an object's tags. Returns the present tags if the decision depends on them.
    pub(super) async fn authorize_tagging(
        &self,
        request_info: RequestInfo<'_>,
        bucket: &Bucket,
        access: AccessRequest<'_>,
    ) -> S3Result<Option<Tags>> {
        let mut existing_tags = None;
        if let Some(key) = access.key.filter(|_| policy_reads_tags(bucket)) {
            let head = self.head(bucket, key, access.version).await?;
            existing_tags = Some(head.map(|head| head.tags()).unwrap_or_default());
        }
        let request_info = request_info.with_existing_tags(existing_tags);
        self.authorize_action(&request_info, bucket, access).await?;
        Ok(request_info.existing_tags)
    }

    async fn head(&self, bucket: &Bucket, key: &str, version: Option<&str>) -> S3Result<Option<Head>> {
        match self.0.version(bucket, key, version.map(VersionId::from_request)).await {
            Err(error) if error.is_not_found() => Ok(None),
            head => Ok(Some(head?)),
        }
    }

    /// Looks up a bucket. Anonymous requests use only the cache, unless it has stopped updating.
    async fn find_bucket(&self, request_info: &RequestInfo<'_>, name: &str) -> S3Result<Bucket> {
        let bucket = match request_info.identity.project() {
            Some(SYSTEM_PROJECT) => {
                Box::pin(system::find_bucket(&self.0.catalog, name)).await.map_err(ObjectError::from)?
            }
            None if self.0.catalog.is_bucket_cache_current() => self.0.catalog.cached_bucket(name),
            _ => self.0.catalog.bucket(name).await.map_err(ObjectError::from)?,
        };
        let bucket = bucket.ok_or_else(|| ObjectError::NoBucket(name.to_owned()))?;
        // No policy or ACL grants access to a system bucket.
        if bucket.record.project == SYSTEM_PROJECT && request_info.identity.project() != Some(SYSTEM_PROJECT)
        {
            return Err(denied());
        }
        scope::check_project(request_info, &bucket)?;
        if bucket.record.moving_from.is_some() {
            let message = "images and backups are moving to the system project; try again";
            return Err(S3Error::with_message(S3ErrorCode::ServiceUnavailable, message));
        }
        Ok(bucket)
    }

    async fn authorize_operation(
        &self,
        request_info: &RequestInfo<'_>,
        operation: &str,
        path: &S3Path,
    ) -> S3Result<Option<Bucket>> {
        if request_info.identity.is_read_only() && !actions::is_read_only(operation) {
            let message = "Access Denied: this access key is read-only";
            return Err(S3Error::with_message(S3ErrorCode::AccessDenied, message));
        }
        let (name, key) = match path {
            S3Path::Root => (None, None),
            S3Path::Bucket { bucket } => (Some(bucket), None),
            S3Path::Object { bucket, key } => (Some(bucket), Some(&**key)),
        };
        let Some(name) =
            name.filter(|_| operation != "CreateBucket" || request_info.identity.bucket_scope().is_some())
        else {
            return request_info.identity.project().map(|_| None).ok_or_else(denied);
        };
        scope::check_resource(request_info, name, key)?;
        if key.is_none() {
            scope::check_bucket_operation(request_info, operation)?;
        }
        let bucket = self.find_bucket(request_info, name).await?;
        request_info.check_expected_owner("x-amz-expected-bucket-owner", &bucket.record.account)?;
        if request_info.identity.is_append_only() {
            scope::check_append_only(&bucket, operation)?;
        }
        let is_own = request_info.identity.project() == Some(&bucket.record.project);
        let version = request_info.parameter("versionId");
        match actions::requirement(operation, version.is_some()) {
            Requirement::Actions(primary_action) => {
                let version = version.as_deref();
                for action in [primary_action]
                    .into_iter()
                    .chain(actions::implied_actions(primary_action, request_info.headers))
                {
                    self.authorize_action(request_info, &bucket, AccessRequest { action, key, version })
                        .await?;
                }
                if primary_action == "s3:PutObject"
                    && bucket.record.ownership.is_some()
                    && has_grants(request_info.headers)
                {
                    // The ACL of the object being replaced does not apply.
                    let decision = Box::pin(self.decide(
                        request_info,
                        &bucket,
                        AccessRequest { action: "s3:PutObjectAcl", key, version },
                    ))
                    .await?;
                    if !decision.unwrap_or_else(|| {
                        is_granted(request_info, &bucket, bucket.record.acl.as_ref(), acl::WRITE)
                    }) {
                        return Err(denied());
                    }
                }
            }
            Requirement::CheckedByHandler
                if is_own
                    || bucket.policy.is_some()
                    || is_granted(request_info, &bucket, bucket.record.acl.as_ref(), acl::WRITE) => {}
            Requirement::OwnerOnly if is_own => {}
            Requirement::CheckedByHandler | Requirement::OwnerOnly => return Err(denied()),
        }
        Ok(Some(bucket))
    }
}

fn policy_reads_tags(bucket: &Bucket) -> bool {
    bucket.policy.as_ref().is_some_and(|policy| policy.reads_tags())
}

/// Whether an ACL gives the caller a permission, under the bucket's current settings.
fn is_granted(request_info: &RequestInfo<'_>, bucket: &Bucket, acl: Option<&Acl>, permission: &str) -> bool {
    let ignores_public = bucket.record.public_access.ignores_acls();
    bucket.record.ownership.is_some()
        && acl.is_some_and(|acl| {
            acl.allows(
                request_info.identity.owner().map(|owner| owner.grantees()),
                permission,
                ignores_public,
            )
        })
}

/// A stub authenticator. The codec runs access checks only if it has one, but signatures are stripped before
/// it sees a request.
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
