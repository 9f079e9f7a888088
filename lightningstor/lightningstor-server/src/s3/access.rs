//! Who may do what with a bucket. Every request is asked about before any of it is carried out, and again for each other object that
//! it names: the codec has no way to a bucket but through here.
//!
//! The access keys of a bucket's project may do everything that its policy does not deny. Everybody else, with or without a key, may
//! do what the policy allows. The policy itself can always be changed by the project's keys, so that nobody locks themselves out.
//! A key that may only read changes nothing, whatever a policy allows.

mod actions;
mod condition_keys;

use async_trait::async_trait;
use http::header::CONTENT_LENGTH;
use lightningstor_policy::{Decision, Request};
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Result,
    access::S3AccessContext,
    auth::{S3Auth, SecretKey},
    path::S3Path,
};

use self::actions::Needed;
pub(super) use self::condition_keys::{Asked, SaidOfLock};
use crate::{
    catalog::Bucket,
    metadata::records::Owner,
    objects::Objects,
    s3::{Identity, XML_BYTES_MAX},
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

    /// Lets somebody do something, or refuses it.
    pub(super) async fn check_one(
        &self,
        asked: &Asked<'_>,
        bucket: &Bucket,
        wanted: AccessRequest<'_>,
    ) -> S3Result {
        if self.allows(asked, bucket, wanted).await? { Ok(()) } else { Err(denied()) }
    }

    /// The bucket of an object that is copied, if it may be read.
    pub(super) async fn source(
        &self,
        asked: &Asked<'_>,
        (bucket, key, version): (&str, &str, Option<&str>),
    ) -> S3Result<Bucket> {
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
        let is_own = asked.identity.project() == Some(&bucket.record.project);
        let Some(policy) = bucket.policy.as_ref().filter(|_| !actions::is_on_policy(wanted.action)) else {
            return Ok(is_own);
        };
        if !is_own && bucket.record.public_access.restricts() && policy.is_public() {
            return Ok(false);
        }
        let tags = match wanted.key.filter(|_| policy.reads_tags() && actions::has_tags(wanted.action)) {
            Some(key) => Box::pin(self.tags(bucket, key, wanted.version)).await?,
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
            Decision::Allow => true,
            Decision::Deny => false,
            Decision::Silent => is_own,
        })
    }

    /// The tags of an object. One that is not there has none.
    async fn tags(&self, bucket: &Bucket, key: &str, version: Option<&str>) -> S3Result<Tags> {
        let Ok(version) = version.map(str::parse).transpose() else { return Ok(Tags::new()) };
        match self.0.version(bucket, key, version).await {
            Ok(head) => Ok(head.tags()),
            Err(error) if error.is_absence() => Ok(Tags::new()),
            Err(error) => Err(error.into()),
        }
    }

    /// The store is not asked for callers whom nobody knows, unless the copy may not have what was changed since.
    async fn find(&self, asked: &Asked<'_>, name: &str) -> S3Result<Bucket> {
        let found = match asked.identity.project() {
            None if self.0.catalog.knows_buckets() => self.0.catalog.known_bucket(name),
            _ => self.0.catalog.bucket(name).await.map_err(crate::objects::ObjectError::from)?,
        };
        found.ok_or_else(|| crate::objects::ObjectError::NoBucket(name.to_owned()).into())
    }

    async fn admit(&self, asked: &Asked<'_>, operation: &str, path: &S3Path) -> S3Result<Option<Bucket>> {
        if asked.identity.is_read_only() && !actions::reads(operation) {
            let words = "Access Denied: this access key may only read";
            return Err(S3Error::with_message(S3ErrorCode::AccessDenied, words));
        }
        let (name, key) = match path {
            S3Path::Root => (None, None),
            S3Path::Bucket { bucket } => (Some(bucket), None),
            S3Path::Object { bucket, key } => (Some(bucket), Some(&**key)),
        };
        let Some(name) = name.filter(|_| operation != "CreateBucket") else {
            return asked.identity.project().map(|_| None).ok_or_else(denied);
        };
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
            }
            Needed::ForEach if is_own || bucket.policy.is_some() => {}
            Needed::Nothing if is_own => {}
            Needed::ForEach | Needed::Nothing => return Err(denied()),
        }
        Ok(Some(bucket))
    }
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
