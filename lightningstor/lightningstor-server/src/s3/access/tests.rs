//! Who gets in, with a bucket as its policy and its settings have it.

use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use lightningstor_policy::Policy;
use photon_projects::DEFAULT_PROJECT;
use photon_runtime::Origin;
use s3s::path::S3Path;

use super::{Access, AccessRequest, Asked, actions::Needed};
use crate::{
    metadata::records::{BucketRecord, PublicAccess},
    objects::ObjectError,
    placement::ErasureCode,
    s3::identity::Identity,
    test_cluster::TestCluster,
};

const TAGS: HeaderName = HeaderName::from_static("x-amz-tagging");
const BUCKET: &str = "photos";
const PUBLIC: &str = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
    "Resource": "arn:aws:s3:::photos/*"}}"#;

/// Whether somebody gets in who asks for this, from 192.0.2.7.
async fn is_let_in(access: &Access, identity: &Identity, operation: &str, key: Option<&str>) -> bool {
    let bucket = BUCKET.into();
    let path = match key {
        Some(key) => S3Path::Object { bucket, key: key.into() },
        None => S3Path::Bucket { bucket },
    };
    let asked = Asked {
        identity: identity.clone(),
        origin: Some(Origin { address: "192.0.2.7".parse().unwrap(), tls: None }),
        uri: &Uri::from_static("/photos"),
        headers: &HeaderMap::new(),
        tags: None,
        lock: None,
    };
    access.admit(&asked, operation, &path).await.is_ok()
}

async fn set_policy(access: &Access, text: &str) -> Result<(), ObjectError> {
    let bucket = access.0.catalog.bucket_now(BUCKET).await.unwrap().unwrap();
    let policy = Policy::parse(text, BUCKET).unwrap();
    access.0.try_configure(&bucket, |record: &mut BucketRecord| record.set_policy(&policy)).await
}

async fn set_public_access(access: &Access, wanted: PublicAccess) {
    let bucket = access.0.catalog.bucket_now(BUCKET).await.unwrap().unwrap();
    access.0.configure(&bucket, |record: &mut BucketRecord| record.public_access = wanted).await.unwrap();
}

async fn access(site: &TestCluster) -> Access {
    let access = Access(site.objects());
    access.0.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    access
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_are_let_in_by_a_policy_and_only_where_nothing_is_blocked() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let access = access(&site).await;
    let (own, other, nobody) =
        (Identity::of_project(DEFAULT_PROJECT), Identity::of_project("other"), Identity::default());
    assert!(is_let_in(&access, &own, "GetObject", Some("a")).await);
    assert!(!is_let_in(&access, &other, "GetObject", Some("a")).await);
    assert!(!is_let_in(&access, &nobody, "GetObject", Some("a")).await);
    let refused = set_policy(&access, PUBLIC).await;
    assert!(matches!(refused, Err(ObjectError::PublicPolicy)), "{refused:?}");

    set_public_access(&access, PublicAccess(None)).await;
    set_policy(&access, PUBLIC).await.unwrap();
    for stranger in [&other, &nobody] {
        assert!(is_let_in(&access, stranger, "GetObject", Some("a")).await);
        assert!(is_let_in(&access, stranger, "HeadObject", Some("a")).await);
        for (operation, key) in [("PutObject", Some("a")), ("ListObjectsV2", None), ("GetBucketPolicy", None)]
        {
            assert!(!is_let_in(&access, stranger, operation, key).await, "{operation}");
        }
    }
    set_public_access(&access, PublicAccess::default()).await;
    assert!(!is_let_in(&access, &nobody, "GetObject", Some("a")).await);
    assert!(is_let_in(&access, &own, "GetObject", Some("a")).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn key_that_may_only_read_changes_nothing_whatever_a_policy_allows() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let access = access(&site).await;
    set_public_access(&access, PublicAccess(None)).await;
    set_policy(&access, &PUBLIC.replace("s3:GetObject", "s3:*")).await.unwrap();
    let reader = Identity::of_key(DEFAULT_PROJECT, true);
    for (operation, key) in [
        ("GetObject", Some("a")),
        ("HeadObject", Some("a")),
        ("ListParts", Some("a")),
        ("ListObjectsV2", None),
        ("GetBucketPolicy", None),
    ] {
        assert!(is_let_in(&access, &reader, operation, key).await, "{operation}");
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
        assert!(!is_let_in(&access, &reader, operation, key).await, "{operation}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_lets_in_another_project_by_its_number() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let access = access(&site).await;
    let (other, nobody) = (Identity::of_project("other"), Identity::default());
    let account = other.owner().unwrap().account.0.clone();
    for principal in [account.clone(), format!("arn:aws:iam::{account}:root")] {
        let text = PUBLIC.replace(r#""*""#, &format!(r#"{{"AWS": "{principal}"}}"#));
        set_policy(&access, &text).await.unwrap();
        assert!(is_let_in(&access, &other, "GetObject", Some("a")).await, "{principal}");
        assert!(!is_let_in(&access, &other, "PutObject", Some("a")).await, "{principal}");
        assert!(!is_let_in(&access, &nobody, "GetObject", Some("a")).await, "{principal}");
        set_policy(&access, &text.replace(&account, "300000000003")).await.unwrap();
        assert!(!is_let_in(&access, &other, "GetObject", Some("a")).await, "{principal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn owners_are_kept_from_what_a_policy_denies_but_never_from_the_policy() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let (access, own) = (access(&site).await, Identity::of_project(DEFAULT_PROJECT));
    let closed = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:*",
        "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"],
        "Condition": {"NotIpAddress": {"aws:SourceIp": "198.51.100.0/24"}}}}"#;
    set_policy(&access, closed).await.unwrap();
    assert!(!is_let_in(&access, &own, "GetObject", Some("a")).await);
    assert!(!is_let_in(&access, &own, "DeleteBucket", None).await);
    for operation in ["GetBucketPolicy", "PutBucketPolicy", "DeleteBucketPolicy"] {
        assert!(is_let_in(&access, &own, operation, None).await, "{operation}");
    }
    set_policy(&access, &closed.replace("198.51.100.0/24", "192.0.2.0/24")).await.unwrap();
    assert!(is_let_in(&access, &own, "GetObject", Some("a")).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_in_the_body_of_a_request_are_held_against_the_policy() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let access = access(&site).await;
    let closed = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObjectTagging",
        "Resource": "arn:aws:s3:::photos/*", "Condition": {"StringEquals": {"s3:RequestObjectTag/team": "a"}}}}"#;
    set_policy(&access, closed).await.unwrap();
    let bucket = access.0.catalog.bucket_now(BUCKET).await.unwrap().unwrap();
    for (team, is_allowed) in [("a", false), ("b", true)] {
        let asked = Asked {
            identity: Identity::of_project(DEFAULT_PROJECT),
            origin: None,
            uri: &Uri::from_static("/photos/a?tagging"),
            // It means nothing to such a request.
            headers: &HeaderMap::from_iter([(TAGS, HeaderValue::from_static("team=c"))]),
            tags: Some(vec![("team".to_owned(), team.to_owned())]),
            lock: None,
        };
        let wanted = AccessRequest { action: "s3:PutObjectTagging", key: Some("a"), version: None };
        assert_eq!(access.check_one(&asked, &bucket, wanted).await.is_ok(), is_allowed, "{team}");
    }
}

/// A policy that names an action which no request has would be a promise that nobody keeps.
#[test]
fn every_action_is_one_that_policies_know() {
    let operations = include_str!("../codec.rs").split("Input)").filter_map(|part| part.rsplit('(').next());
    let mut known = 0;
    for operation in operations {
        let Needed::Actions(action) = super::actions::needed(operation, false) else { continue };
        let text = |resource| {
            format!(
                r#"{{"Statement": {{"Effect": "Deny", "Principal": "*", "Action": "{action}",
                "Resource": "arn:aws:s3:::photos{resource}"}}}}"#
            )
        };
        let is_known = ["", "/*"].iter().any(|resource| Policy::parse(&text(resource), BUCKET).is_ok());
        assert!(is_known, "{operation}: {action}");
        known += 1;
    }
    assert!(known > 50, "{known}");
}
