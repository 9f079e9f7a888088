//! A request's condition keys ("Condition keys for Amazon S3" in the service authorization reference). An action gets only the keys
//! that AWS defines for it, so an irrelevant header cannot grant access.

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
    acl::GRANT_HEADERS,
    metadata::{head::TAGS, records::Account},
    s3::Identity,
    tags::{self, Tags},
};

/// Headers of uploads that policies know by their own names.
const OF_UPLOADS: [&str; 8] = [
    "x-amz-copy-source",
    "x-amz-metadata-directive",
    "x-amz-object-ownership",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
];
/// Headers of uploads that policies know by shorter ones.
const RENAMED: [(&str, &str); 2] = [("if-match", "s3:if-match"), ("if-none-match", "s3:if-none-match")];

/// What a request says of the lock that an object is to have.
#[derive(Debug, Clone, Default)]
pub(in crate::s3) struct SaidOfLock {
    pub(in crate::s3) mode: Option<String>,
    pub(in crate::s3) until: Option<OffsetDateTime>,
    pub(in crate::s3) legal_hold: Option<String>,
}

/// A request as it is asked about.
#[derive(Debug)]
pub(in crate::s3) struct Asked<'a> {
    pub(in crate::s3) identity: Identity,
    pub(super) origin: Option<Origin>,
    pub(super) uri: &'a Uri,
    pub(in crate::s3) headers: &'a HeaderMap,
    /// Tags that the object gets from the request's body, or with a copy. An upload gives them in its headers.
    pub(super) tags: Option<Tags>,
    /// What the request's body says of the object's lock. An upload says it in its headers.
    pub(super) lock: Option<SaidOfLock>,
}

impl<'a> Asked<'a> {
    pub(in crate::s3) fn of<T>(request: &'a S3Request<T>) -> Self {
        Self {
            identity: request.extensions.get::<Identity>().cloned().unwrap_or_default(),
            origin: request.extensions.get().copied(),
            uri: &request.uri,
            headers: &request.headers,
            tags: None,
            lock: None,
        }
    }

    /// The same with tags that no header gives to the object.
    pub(in crate::s3) fn with_tags(self, tags: &Tags) -> Self {
        Self { tags: Some(tags.clone()), ..self }
    }

    /// The same with what the request's body says of the object's lock.
    pub(in crate::s3) fn with_lock(self, lock: SaidOfLock) -> Self {
        Self { lock: Some(lock), ..self }
    }

    /// Whether nobody else reads what is sent: it comes over TLS, or from this machine.
    pub(in crate::s3) fn is_private(&self) -> bool {
        self.origin.is_some_and(|origin| origin.tls.is_some() || origin.address.is_loopback())
    }

    /// A parameter of the query, which is there once at most. It is read as the codec reads it: `version%49d` is `versionId`.
    pub(super) fn parameter(&self, wanted: &str) -> Option<Cow<'a, str>> {
        let mut pairs = self.uri.query()?.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let (_, value) = pairs.find(|(name, _)| decode_value(name).as_deref() == Some(wanted))?;
        decode_value(value).map(Cow::Owned)
    }

    /// Refuses a request that names another account as the owner of the bucket, which is this one's.
    pub(super) fn expects(&self, name: &str, Account(account): &Account) -> S3Result {
        match self.header(name) {
            Some(owner) if owner != account.as_str() => Err(denied()),
            _ => Ok(()),
        }
    }

    fn header(&self, name: &str) -> Option<Cow<'a, str>> {
        self.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()))
    }

    /// What conditions may ask for. `account` owns the bucket, `tags` are those that the object has.
    pub(super) fn context(
        &self,
        wanted: AccessRequest<'_>,
        Account(account): &Account,
        tags: &Tags,
    ) -> Context {
        let mut context = self.of_connection();
        context.add("aws:ResourceAccount", account);
        context.add("s3:ResourceAccount", account);
        if let Some(signature) = self.identity.signature() {
            let age_ms = (OffsetDateTime::now_utc() - signature.at).whole_milliseconds().max(0);
            context.add("aws:PrincipalAccount", &signature.owner.account.0);
            context.add("aws:userid", &signature.access_key);
            context.add("s3:authType", signature.auth_type.as_str());
            context.add("s3:signatureversion", "AWS4-HMAC-SHA256");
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
        if matches!(wanted.action, "s3:ListBucket" | "s3:ListBucketVersions") {
            for name in ["prefix", "delimiter", "max-keys"] {
                add(&format!("s3:{name}"), self.parameter(name));
            }
        }
        if wanted.action.contains("Version") {
            add("s3:VersionId", wanted.version.map(Cow::Borrowed));
        }
        if wanted.action.starts_with("s3:DeleteObject") {
            add("s3:if-match", self.header("if-match"));
        }
        if wanted.action.starts_with("s3:PutObject") || wanted.action == "s3:PutBucketAcl" {
            for name in GRANT_HEADERS.map(|(name, _)| name).into_iter().chain(["x-amz-acl"]) {
                add(&format!("s3:{name}"), self.header(name));
            }
        }
        if wanted.action.starts_with("s3:PutObject") {
            OF_UPLOADS.iter().for_each(|name| add(&format!("s3:{name}"), self.header(name)));
            RENAMED.iter().for_each(|(name, key)| add(key, self.header(name)));
            let of_header = || self.header(TAGS).and_then(|text| tags::parse(&text).ok()).unwrap_or_default();
            for (key, value) in self.tags.clone().unwrap_or_else(of_header) {
                add(&format!("s3:RequestObjectTag/{key}"), Some(value.into()));
                add("s3:RequestObjectTagKeys", Some(key.into()));
            }
        }
        self.add_lock(wanted.action, &mut context);
        for (key, value) in tags {
            context.add(&format!("s3:ExistingObjectTag/{key}"), value);
        }
        context
    }

    /// Adds what the request says of the lock that the object is to have.
    fn add_lock(&self, action: &str, context: &mut Context) {
        let (retains, holds) = match action {
            "s3:PutObject" => (true, true),
            "s3:BypassGovernanceRetention" => (self.lock.is_some(), self.lock.is_some()),
            "s3:PutObjectRetention" => (true, false),
            "s3:PutObjectLegalHold" => (false, true),
            _ => return,
        };
        let SaidOfLock { mode, until, legal_hold } =
            self.lock.clone().unwrap_or_else(|| self.lock_of_upload());
        if let Some(mode) = mode.filter(|_| retains) {
            context.add("s3:object-lock-mode", mode);
        }
        if let Some(until) = until.filter(|_| retains) {
            // A day that has begun counts, so that who asks for ten days has not asked for nine.
            let seconds =
                u64::try_from((until - OffsetDateTime::now_utc()).whole_seconds()).unwrap_or_default();
            context.add("s3:object-lock-retain-until-date", until.format(&Rfc3339).unwrap_or_default());
            context.add("s3:object-lock-remaining-retention-days", seconds.div_ceil(24 * 3_600).to_string());
        }
        if let Some(legal_hold) = legal_hold.filter(|_| holds) {
            context.add("s3:object-lock-legal-hold", legal_hold);
        }
    }

    /// What an upload says of it. A date that cannot be read is refused with the upload.
    fn lock_of_upload(&self) -> SaidOfLock {
        let text = |name: &str| self.header(name).map(Cow::into_owned);
        let until = self.header("x-amz-object-lock-retain-until-date");
        let until = until.and_then(|date| Timestamp::parse(TimestampFormat::DateTime, &date).ok());
        SaidOfLock {
            mode: text("x-amz-object-lock-mode"),
            until: until.map(OffsetDateTime::from),
            legal_hold: text("x-amz-object-lock-legal-hold"),
        }
    }

    /// What is so whoever asks for what.
    fn of_connection(&self) -> Context {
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
