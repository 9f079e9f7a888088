//! S3's policy actions ("Actions defined by Amazon S3" in the service authorization reference). Unsupported
//! ones are accepted too, because policies written for AWS name them.

use crate::{
    error::{PolicyError, PolicyErrorKind},
    evaluation::{Evaluation, StepBudget},
    json::Json,
    resource::Resources,
    wildcard::{self, Case, Symbol},
};

const BUCKET_ACTIONS: [&str; 62] = [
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

const OBJECT_ACTIONS: [&str; 44] = [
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
    is_negated: bool,
    actions: Vec<Action>,
}

#[derive(Debug, Clone)]
struct Action {
    text: String,
    /// The pattern for the name after `s3:`.
    pattern: Vec<Symbol>,
}

impl Actions {
    pub(crate) fn parse(json: &Json, is_negated: bool) -> Result<Self, PolicyError> {
        let parse_action = |text: &str| {
            Action::parse(text).ok_or_else(|| PolicyErrorKind::Action { found: text.to_owned() })
        };
        let actions = json.parse_nonempty(|json| Ok(parse_action(json.text()?)?))?;
        Ok(Self { is_negated, actions })
    }

    pub(crate) fn matches(&self, evaluation: &Evaluation<'_>) -> bool {
        let name = action_name(evaluation.request.action).unwrap_or_default();
        self.actions.iter().any(|action| action.matches(name, &evaluation.budget)) != self.is_negated
    }

    /// Finds an action that applies to none of the resources, which is always a mistake.
    pub(crate) fn find_inapplicable(&self, resources: &Resources) -> Option<&str> {
        let is_inapplicable = |action: &&Action| {
            !(resources.may_be_bucket() && action.matches_any(&BUCKET_ACTIONS)
                || resources.may_be_objects() && action.matches_any(&OBJECT_ACTIONS))
        };
        self.actions
            .iter()
            .filter(|_| !self.is_negated)
            .find(is_inapplicable)
            .map(|action| action.text.as_str())
    }
}

impl Action {
    fn parse(text: &str) -> Option<Self> {
        let name = if text == "*" { text } else { action_name(text)? };
        let action = Self { text: text.to_owned(), pattern: name.chars().map(Symbol::from).collect() };
        (action.matches_any(&BUCKET_ACTIONS) || action.matches_any(&OBJECT_ACTIONS)).then_some(action)
    }

    fn matches(&self, name: &str, budget: &StepBudget) -> bool {
        wildcard::matches(&self.pattern, name, Case::Insensitive, budget)
    }

    fn matches_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.matches(name, &StepBudget::default()))
    }
}

/// Strips the `s3:` prefix.
fn action_name(action: &str) -> Option<&str> {
    let (service, name) = action.split_once(':')?;
    service.eq_ignore_ascii_case("s3").then_some(name)
}
