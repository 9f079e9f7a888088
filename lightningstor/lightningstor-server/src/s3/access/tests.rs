//! Tests authorization against bucket policies and public access settings.

use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use lightningstor_policy::Policy;
use photon_projects::DEFAULT_PROJECT;
use photon_runtime::Origin;
use s3s::path::S3Path;

use super::{Access, AccessRequest, RequestInfo, actions::Requirement};
use crate::{
    metadata::records::{BucketRecord, PublicAccess},
    objects::{BucketSettings as _, ObjectError},
    s3::identity::Identity,
    storage::placement::ErasureCode,
    test_cluster::TestCluster,
};

const TAGS: HeaderName = HeaderName::from_static("x-amz-tagging");
const BUCKET: &str = "photos";
const PUBLIC: &str = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
    "Resource": "arn:aws:s3:::photos/*"}}"#;

/// Whether an operation by `identity` from 192.0.2.7 is authorized.
async fn is_authorized(access: &Access, identity: &Identity, operation: &str, key: Option<&str>) -> bool {
    let bucket = BUCKET.into();
    let path = match key {
        Some(key) => S3Path::Object { bucket, key: key.into() },
        None => S3Path::Bucket { bucket },
    };
    let request_info = RequestInfo {
        identity: identity.clone(),
        origin: Some(Origin { address: "192.0.2.7".parse().unwrap(), tls: None }),
        uri: &Uri::from_static("/photos"),
        headers: &HeaderMap::new(),
        tags: None,
        lock: None,
        existing_tags: None,
    };
    access.authorize_operation(&request_info, operation, &path).await.is_ok()
}

async fn set_policy(access: &Access, text: &str) -> Result<(), ObjectError> {
    let bucket = access.0.catalog.fetch_bucket(BUCKET).await.unwrap().unwrap();
    let policy = Policy::parse(text, BUCKET).unwrap();
    access.0.try_configure(&bucket, |record: &mut BucketRecord| record.set_policy(&policy)).await
}

async fn set_public_access(access: &Access, setting: PublicAccess) {
    let bucket = access.0.catalog.fetch_bucket(BUCKET).await.unwrap().unwrap();
    access.0.configure(&bucket, |record: &mut BucketRecord| record.public_access = setting).await.unwrap();
}

async fn access(cluster: &TestCluster) -> Access {
    let access = Access(cluster.objects());
    access.0.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    access
}

#[tokio::test(flavor = "multi_thread")]
async fn public_policy_applies_only_without_public_access_block() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let access = access(&cluster).await;
    let owner = Identity::for_project(DEFAULT_PROJECT);
    let other = Identity::for_project("other");
    let anonymous = Identity::default();
    assert!(is_authorized(&access, &owner, "GetObject", Some("a")).await);
    assert!(!is_authorized(&access, &other, "GetObject", Some("a")).await);
    assert!(!is_authorized(&access, &anonymous, "GetObject", Some("a")).await);
    let result = set_policy(&access, PUBLIC).await;
    assert!(matches!(result, Err(ObjectError::PublicPolicy)), "{result:?}");

    set_public_access(&access, PublicAccess(None)).await;
    set_policy(&access, PUBLIC).await.unwrap();
    for outsider in [&other, &anonymous] {
        assert!(is_authorized(&access, outsider, "GetObject", Some("a")).await);
        assert!(is_authorized(&access, outsider, "HeadObject", Some("a")).await);
        for (operation, key) in [("PutObject", Some("a")), ("ListObjectsV2", None), ("GetBucketPolicy", None)]
        {
            assert!(!is_authorized(&access, outsider, operation, key).await, "{operation}");
        }
    }
    set_public_access(&access, PublicAccess::default()).await;
    assert!(!is_authorized(&access, &anonymous, "GetObject", Some("a")).await);
    assert!(is_authorized(&access, &owner, "GetObject", Some("a")).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn read_only_key_cannot_write_despite_policy() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let access = access(&cluster).await;
    set_public_access(&access, PublicAccess(None)).await;
    set_policy(&access, &PUBLIC.replace("s3:GetObject", "s3:*")).await.unwrap();
    let reader = Identity::with_key(DEFAULT_PROJECT, true);
    for (operation, key) in [
        ("GetObject", Some("a")),
        ("HeadObject", Some("a")),
        ("ListParts", Some("a")),
        ("ListObjectsV2", None),
        ("GetBucketPolicy", None),
    ] {
        assert!(is_authorized(&access, &reader, operation, key).await, "{operation}");
    }
    for (operation, key) in [
        ("PutObject", Some("a")),
        ("CopyObject", Some("a")),
        ("CreateMultipartUpload", Some("a")),
        ("AbortMultipartUpload", Some("a")),
        ("DeleteObject", Some("a")),
        ("PutObjectTagging", Some("a")),
        ("DeleteObjects", None),
        ("PutBucketPolicy", None),
        ("DeleteBucket", None),
        ("CreateBucket", None),
    ] {
        assert!(!is_authorized(&access, &reader, operation, key).await, "{operation}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_grants_access_by_account_number() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let access = access(&cluster).await;
    let other = Identity::for_project("other");
    let anonymous = Identity::default();
    let account = other.owner().unwrap().account.0.clone();
    for principal in [account.clone(), format!("arn:aws:iam::{account}:root")] {
        let text = PUBLIC.replace(r#""*""#, &format!(r#"{{"AWS": "{principal}"}}"#));
        set_policy(&access, &text).await.unwrap();
        assert!(is_authorized(&access, &other, "GetObject", Some("a")).await, "{principal}");
        assert!(!is_authorized(&access, &other, "PutObject", Some("a")).await, "{principal}");
        assert!(!is_authorized(&access, &anonymous, "GetObject", Some("a")).await, "{principal}");
        set_policy(&access, &text.replace(&account, "300000000003")).await.unwrap();
        assert!(!is_authorized(&access, &other, "GetObject", Some("a")).await, "{principal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deny_applies_to_owner_except_for_policy_actions() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let access = access(&cluster).await;
    let owner = Identity::for_project(DEFAULT_PROJECT);
    let deny_policy = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:*",
        "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"],
        "Condition": {"NotIpAddress": {"aws:SourceIp": "198.51.100.0/24"}}}}"#;
    set_policy(&access, deny_policy).await.unwrap();
    assert!(!is_authorized(&access, &owner, "GetObject", Some("a")).await);
    assert!(!is_authorized(&access, &owner, "DeleteBucket", None).await);
    for operation in ["GetBucketPolicy", "PutBucketPolicy", "DeleteBucketPolicy"] {
        assert!(is_authorized(&access, &owner, operation, None).await, "{operation}");
    }
    set_policy(&access, &deny_policy.replace("198.51.100.0/24", "192.0.2.0/24")).await.unwrap();
    assert!(is_authorized(&access, &owner, "GetObject", Some("a")).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn tag_conditions_use_tags_in_request_body() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let access = access(&cluster).await;
    let deny_policy = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObjectTagging",
        "Resource": "arn:aws:s3:::photos/*", "Condition": {"StringEquals": {"s3:RequestObjectTag/team": "a"}}}}"#;
    set_policy(&access, deny_policy).await.unwrap();
    let bucket = access.0.catalog.fetch_bucket(BUCKET).await.unwrap().unwrap();
    for (team, is_allowed) in [("a", false), ("b", true)] {
        let request_info = RequestInfo {
            identity: Identity::for_project(DEFAULT_PROJECT),
            origin: None,
            uri: &Uri::from_static("/photos/a?tagging"),
            // This operation must ignore the header.
            headers: &HeaderMap::from_iter([(TAGS, HeaderValue::from_static("team=c"))]),
            tags: Some(vec![("team".to_owned(), team.to_owned())]),
            lock: None,
            existing_tags: None,
        };
        let request = AccessRequest { action: "s3:PutObjectTagging", key: Some("a"), version: None };
        assert_eq!(
            access.authorize_action(&request_info, &bucket, request).await.is_ok(),
            is_allowed,
            "{team}"
        );
    }
}

/// An action that the policy parser does not know could never be named in a policy.
#[test]
fn every_mapped_action_is_valid_in_policies() {
    let operations = include_str!("../codec.rs").split("Input)").filter_map(|part| part.rsplit('(').next());
    let mut action_count = 0;
    for operation in operations {
        let Requirement::Actions(action) = super::actions::requirement(operation, false) else { continue };
        let text = |resource| {
            format!(
                r#"{{"Statement": {{"Effect": "Deny", "Principal": "*", "Action": "{action}",
                "Resource": "arn:aws:s3:::photos{resource}"}}}}"#
            )
        };
        let is_known = ["", "/*"].iter().any(|resource| Policy::parse(&text(resource), BUCKET).is_ok());
        assert!(is_known, "{operation}: {action}");
        action_count += 1;
    }
    assert!(action_count > 50, "{action_count}");
}
