//! A request's condition keys ("Condition keys for Amazon S3" in the service authorization reference). An
//! action gets only the keys that AWS defines for it, so an irrelevant header cannot grant access.

use std::borrow::Cow;

use http::{HeaderMap, Uri, header};
use lightningstor_policy::Context;
use lightningstor_sigv4::decode_value;
use photon_runtime::{Origin, TlsVersion};
use s3s::{
    S3Request, S3Result,
    dto::{Timestamp, TimestampFormat},
};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{AccessRequest, denied};
use crate::{
    metadata::{head::TAGS, records::Account},
    rules::{
        acl::GRANT_HEADERS,
        tags::{self, Tags},
    },
    s3::Identity,
};

/// Upload headers whose condition key is `s3:` followed by the header name.
const UPLOAD_HEADERS: [&str; 8] = [
    "x-amz-copy-source",
    "x-amz-metadata-directive",
    "x-amz-object-ownership",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
];
/// Conditional request headers and their condition keys.
const CONDITIONAL_HEADERS: [(&str, &str); 2] =
    [("if-match", "s3:if-match"), ("if-none-match", "s3:if-none-match")];

/// The Object Lock settings in a request.
#[derive(Debug, Clone, Default)]
pub(in crate::s3) struct RequestedLock {
    pub(in crate::s3) mode: Option<String>,
    pub(in crate::s3) until: Option<OffsetDateTime>,
    pub(in crate::s3) legal_hold: Option<String>,
}

/// The parts of a request that authorization uses.
#[derive(Debug)]
pub(in crate::s3) struct RequestInfo<'a> {
    pub(in crate::s3) identity: Identity,
    pub(super) origin: Option<Origin>,
    pub(super) uri: &'a Uri,
    pub(in crate::s3) headers: &'a HeaderMap,
    /// Tags from the request body or a copy's source. If `None`, they are read from the headers.
    pub(super) tags: Option<Tags>,
    /// Lock settings from the request body. If `None`, they are read from the headers.
    pub(super) lock: Option<RequestedLock>,
    /// The tags of the version that the operation uses. If `None`, they are read when a policy needs them.
    pub(super) existing_tags: Option<Tags>,
}

impl<'a> RequestInfo<'a> {
    pub(in crate::s3) fn from_request<T>(request: &'a S3Request<T>) -> Self {
        Self {
            identity: request.extensions.get::<Identity>().cloned().unwrap_or_default(),
            origin: request.extensions.get().copied(),
            uri: &request.uri,
            headers: &request.headers,
            tags: None,
            lock: None,
            existing_tags: None,
        }
    }

    /// Sets tags that do not come from the headers.
    pub(in crate::s3) fn with_tags(self, tags: &Tags) -> Self {
        Self { tags: Some(tags.clone()), ..self }
    }

    /// Sets the tags of the version that the operation uses.
    pub(in crate::s3) fn with_existing_tags(self, existing_tags: Option<Tags>) -> Self {
        Self { existing_tags, ..self }
    }

    /// Sets the lock settings from the request body.
    pub(in crate::s3) fn with_lock(self, lock: RequestedLock) -> Self {
        Self { lock: Some(lock), ..self }
    }

    /// Whether the request came over TLS or loopback.
    pub(in crate::s3) fn is_secure_transport(&self) -> bool {
        self.origin.is_some_and(|origin| origin.tls.is_some() || origin.address.is_loopback())
    }

    /// Returns a query parameter, which occurs at most once. Names are decoded as in the codec: `version%49d`
    /// is `versionId`.
    pub(super) fn parameter(&self, parameter_name: &str) -> Option<Cow<'a, str>> {
        let mut pairs = self.uri.query()?.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let (_, value) = pairs.find(|(name, _)| decode_value(name).as_deref() == Some(parameter_name))?;
        decode_value(value).map(Cow::Owned)
    }

    /// Denies the request if the header `name` expects another account to own the bucket.
    pub(super) fn check_expected_owner(&self, name: &str, Account(account): &Account) -> S3Result {
        match self.header(name) {
            Some(owner) if owner != account.as_str() => Err(denied()),
            _ => Ok(()),
        }
    }

    fn header(&self, name: &str) -> Option<Cow<'a, str>> {
        self.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()))
    }

    /// Builds the condition keys. `account` owns the bucket, and `tags` are the object's existing tags.
    pub(super) fn context(
        &self,
        access: AccessRequest<'_>,
        Account(account): &Account,
        tags: &Tags,
    ) -> Context {
        let mut context = self.connection_context();
        context.add("aws:ResourceAccount", account);
        context.add("s3:ResourceAccount", account);
        if let Some(signature) = self.identity.signature() {
            let age_ms = (OffsetDateTime::now_utc() - signature.signed_at).whole_milliseconds().max(0);
            context.add("aws:PrincipalAccount", &signature.owner.account.0);
            context.add("aws:userid", &signature.access_key);
            context.add("s3:authType", signature.auth_type.as_str());
            context.add("s3:signatureversion", signature.version.as_str());
            context.add("s3:signatureAge", age_ms.to_string());
            context.add("s3:x-amz-content-sha256", &signature.payload);
        }
        let mut add = |key: &str, value: Option<Cow<'_, str>>| {
            if let Some(value) = value {
                context.add(key, value);
            }
        };
        add("aws:Referer", self.header(header::REFERER.as_str()));
        add("aws:UserAgent", self.header(header::USER_AGENT.as_str()));
        if matches!(access.action, "s3:ListBucket" | "s3:ListBucketVersions") {
            for name in ["prefix", "delimiter", "max-keys"] {
                add(&format!("s3:{name}"), self.parameter(name));
            }
        }
        if access.action.contains("Version") {
            add("s3:VersionId", access.version.map(Cow::Borrowed));
        }
        if access.action.starts_with("s3:DeleteObject") {
            add("s3:if-match", self.header("if-match"));
        }
        if access.action.starts_with("s3:PutObject") || access.action == "s3:PutBucketAcl" {
            for name in GRANT_HEADERS.map(|(name, _)| name).into_iter().chain(["x-amz-acl"]) {
                add(&format!("s3:{name}"), self.header(name));
            }
        }
        if access.action.starts_with("s3:PutObject") {
            UPLOAD_HEADERS.iter().for_each(|name| add(&format!("s3:{name}"), self.header(name)));
            CONDITIONAL_HEADERS.iter().for_each(|(name, key)| add(key, self.header(name)));
            let header_tags =
                || self.header(TAGS).and_then(|text| tags::parse(&text).ok()).unwrap_or_default();
            for (key, value) in self.tags.clone().unwrap_or_else(header_tags) {
                add(&format!("s3:RequestObjectTag/{key}"), Some(value.into()));
                add("s3:RequestObjectTagKeys", Some(key.into()));
            }
        }
        self.add_lock(access.action, &mut context);
        for (key, value) in tags {
            context.add(&format!("s3:ExistingObjectTag/{key}"), value);
        }
        context
    }

    /// Adds the Object Lock condition keys.
    fn add_lock(&self, action: &str, context: &mut Context) {
        let (has_retention_keys, has_hold_key) = match action {
            "s3:PutObject" => (true, true),
            "s3:BypassGovernanceRetention" => (self.lock.is_some(), self.lock.is_some()),
            "s3:PutObjectRetention" => (true, false),
            "s3:PutObjectLegalHold" => (false, true),
            _ => return,
        };
        let RequestedLock { mode, until, legal_hold } =
            self.lock.clone().unwrap_or_else(|| self.lock_from_headers());
        if let Some(mode) = mode.filter(|_| has_retention_keys) {
            context.add("s3:object-lock-mode", mode);
        }
        if let Some(until) = until.filter(|_| has_retention_keys) {
            // Round up, so that a request for ten days does not count as nine.
            let seconds =
                u64::try_from((until - OffsetDateTime::now_utc()).whole_seconds()).unwrap_or_default();
            context.add("s3:object-lock-retain-until-date", until.format(&Rfc3339).unwrap_or_default());
            context.add("s3:object-lock-remaining-retention-days", seconds.div_ceil(24 * 3_600).to_string());
        }
        if let Some(legal_hold) = legal_hold.filter(|_| has_hold_key) {
            context.add("s3:object-lock-legal-hold", legal_hold);
        }
    }

    /// Reads the lock settings from an upload's headers. The upload itself rejects an invalid date.
    fn lock_from_headers(&self) -> RequestedLock {
        let text = |name: &str| self.header(name).map(Cow::into_owned);
        let until = self.header("x-amz-object-lock-retain-until-date");
        let until = until.and_then(|date| Timestamp::parse(TimestampFormat::DateTime, &date).ok());
        RequestedLock {
            mode: text("x-amz-object-lock-mode"),
            until: until.map(OffsetDateTime::from),
            legal_hold: text("x-amz-object-lock-legal-hold"),
        }
    }

    /// The keys that do not depend on the caller or action: time, source address and TLS.
    fn connection_context(&self) -> Context {
        let now = OffsetDateTime::now_utc();
        let tls = self.origin.and_then(|origin| origin.tls);
        let mut context = Context::from_iter([
            ("aws:SecureTransport", tls.is_some().to_string()),
            ("aws:CurrentTime", now.format(&Rfc3339).unwrap_or_default()),
            ("aws:EpochTime", now.unix_timestamp().to_string()),
        ]);
        if let Some(origin) = self.origin {
            context.add("aws:SourceIp", origin.address.to_string());
        }
        if let Some(version) = tls {
            context.add("s3:TlsVersion", if version == TlsVersion::V1_2 { "1.2" } else { "1.3" });
        }
        context
    }
}
