//! S3's policy actions ("Actions defined by Amazon S3" in the service authorization reference). Unsupported ones are accepted too,
//! because policies written for AWS name them.

use crate::{
    error::{Fault, PolicyError},
    json::Json,
    question::{Question, Steps},
    resource::Resources,
    wildcard::{self, Case, Symbol},
};

const ON_BUCKETS: [&str; 62] = [
    "AllowVendedLogDeliveryForResource",
    "CreateBucket",
    "CreateBucketMetadataTableConfiguration",
    "DeleteBucket",
    "DeleteBucketMetadataTableConfiguration",
    "DeleteBucketPolicy",
    "DeleteBucketWebsite",
    "GetAccelerateConfiguration",
    "GetAnalyticsConfiguration",
    "GetBucketAbac",
    "GetBucketAcl",
    "GetBucketCORS",
    "GetBucketLocation",
    "GetBucketLogging",
    "GetBucketMetadataTableConfiguration",
    "GetBucketNotification",
    "GetBucketObjectLockConfiguration",
    "GetBucketOwnershipControls",
    "GetBucketPolicy",
    "GetBucketPolicyStatus",
    "GetBucketPublicAccessBlock",
    "GetBucketRequestPayment",
    "GetBucketTagging",
    "GetBucketVersioning",
    "GetBucketWebsite",
    "GetEncryptionConfiguration",
    "GetIntelligentTieringConfiguration",
    "GetInventoryConfiguration",
    "GetLifecycleConfiguration",
    "GetMetricsConfiguration",
    "GetReplicationConfiguration",
    "ListBucket",
    "ListBucketMultipartUploads",
    "ListBucketVersions",
    "ListTagsForResource",
    "PauseReplication",
    "PutAccelerateConfiguration",
    "PutAnalyticsConfiguration",
    "PutBucketAbac",
    "PutBucketAcl",
    "PutBucketCORS",
    "PutBucketLogging",
    "PutBucketNotification",
    "PutBucketObjectLockConfiguration",
    "PutBucketOwnershipControls",
    "PutBucketPolicy",
    "PutBucketPublicAccessBlock",
    "PutBucketRequestPayment",
    "PutBucketTagging",
    "PutBucketVersioning",
    "PutBucketWebsite",
    "PutEncryptionConfiguration",
    "PutIntelligentTieringConfiguration",
    "PutInventoryConfiguration",
    "PutLifecycleConfiguration",
    "PutMetricsConfiguration",
    "PutReplicationConfiguration",
    "TagResource",
    "UntagResource",
    "UpdateBucketMetadataAnnotationTableConfiguration",
    "UpdateBucketMetadataInventoryTableConfiguration",
    "UpdateBucketMetadataJournalTableConfiguration",
];

const ON_OBJECTS: [&str; 44] = [
    "AbortMultipartUpload",
    "BypassGovernanceRetention",
    "DeleteObject",
    "DeleteObjectAnnotation",
    "DeleteObjectTagging",
    "DeleteObjectVersion",
    "DeleteObjectVersionAnnotation",
    "DeleteObjectVersionTagging",
    "GetObject",
    "GetObjectAcl",
    "GetObjectAnnotation",
    "GetObjectAttributes",
    "GetObjectLegalHold",
    "GetObjectRetention",
    "GetObjectTagging",
    "GetObjectTorrent",
    "GetObjectVersion",
    "GetObjectVersionAcl",
    "GetObjectVersionAnnotation",
    "GetObjectVersionAnnotationForReplication",
    "GetObjectVersionAttributes",
    "GetObjectVersionForReplication",
    "GetObjectVersionTagging",
    "GetObjectVersionTorrent",
    "InitiateReplication",
    "ListMultipartUploadParts",
    "ListObjectAnnotations",
    "ListObjectVersionAnnotations",
    "ObjectOwnerOverrideToBucketOwner",
    "PutObject",
    "PutObjectAcl",
    "PutObjectAnnotation",
    "PutObjectLegalHold",
    "PutObjectRetention",
    "PutObjectTagging",
    "PutObjectVersionAcl",
    "PutObjectVersionAnnotation",
    "PutObjectVersionTagging",
    "ReplicateDelete",
    "ReplicateObject",
    "ReplicateObjectAnnotation",
    "ReplicateTags",
    "RestoreObject",
    "UpdateObjectEncryption",
];

#[derive(Debug, Clone)]
pub(crate) struct Actions {
    is_not: bool,
    named: Vec<Action>,
}

#[derive(Debug, Clone)]
struct Action {
    text: String,
    /// Of the name behind `s3:`.
    pattern: Vec<Symbol>,
}

impl Actions {
    pub(crate) fn parse(json: &Json, is_not: bool) -> Result<Self, PolicyError> {
        let read = |text: &str| Action::parse(text).ok_or_else(|| Fault::Action { found: text.to_owned() });
        let named = json.some(|json| Ok(read(json.text()?)?))?;
        Ok(Self { is_not, named })
    }

    pub(crate) fn include(&self, question: &Question<'_>) -> bool {
        let name = name(question.request.action).unwrap_or_default();
        self.named.iter().any(|action| action.is(name, &question.steps)) != self.is_not
    }

    /// An action that none of the resources can have, which is always a mistake.
    pub(crate) fn idle(&self, resources: &Resources) -> Option<&str> {
        let is_idle = |action: &&Action| {
            !(resources.may_be_bucket() && action.is_one_of(&ON_BUCKETS)
                || resources.may_be_objects() && action.is_one_of(&ON_OBJECTS))
        };
        self.named.iter().filter(|_| !self.is_not).find(is_idle).map(|action| action.text.as_str())
    }
}

impl Action {
    fn parse(text: &str) -> Option<Self> {
        let name = if text == "*" { text } else { name(text)? };
        let action = Self { text: text.to_owned(), pattern: name.chars().map(Symbol::from).collect() };
        (action.is_one_of(&ON_BUCKETS) || action.is_one_of(&ON_OBJECTS)).then_some(action)
    }

    fn is(&self, name: &str, steps: &Steps) -> bool {
        wildcard::fits(&self.pattern, name, Case::Ignored, steps)
    }

    fn is_one_of(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.is(name, &Steps::default()))
    }
}

/// What stands behind `s3:`.
fn name(action: &str) -> Option<&str> {
    let (service, name) = action.split_once(':')?;
    service.eq_ignore_ascii_case("s3").then_some(name)
}
