//! HTTP-level tests of the S3 API. Signature verification is bypassed by injecting the identity.

use std::net::Ipv4Addr;

use bytes::Bytes;
use futures::TryStreamExt as _;
use photon_projects::DEFAULT_PROJECT;
use photon_runtime::Origin;
use time::OffsetDateTime;

use super::*;
use crate::{storage::placement::ErasureCode, test_cluster::TestCluster};

mod budgets;
mod copies;
mod documents;
mod events;
mod lifecycle;
mod lists;
mod locks;
mod presigned;
mod reads;
mod settings;
mod system;
mod uploads;
mod versions;

const BUCKET: &str = "photos";
/// The `AllUsers` group in the syntax of grant headers.
const ALL_USERS_GRANTEE: &str = "uri=\"http://acs.amazonaws.com/groups/global/AllUsers\"";

/// Names and values of headers.
type Headers<'a> = &'a [(&'a str, &'a str)];

/// A test server with one bucket, and a client that acts as the bucket's owner.
struct Owner {
    s3: S3,
    objects: Objects,
    cluster: TestCluster,
}

struct TestResponse {
    status: u16,
    headers: HeaderMap,
    text: String,
}

/// An identity with an access key of the bucket's project.
fn owner_identity() -> Identity {
    Identity::for_project(DEFAULT_PROJECT)
}

impl Owner {
    async fn new() -> Self {
        let cluster = TestCluster::new(1, ErasureCode::Copies).await;
        let objects = cluster.objects();
        objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
        Self { s3: S3::new(objects.clone(), None, &S3Config::default()), objects, cluster }
    }

    /// Sends a request to the bucket as its owner. `suffix` is the part of the URI after the bucket name.
    async fn send(&self, method: &str, suffix: &str, headers: Headers<'_>, data: &str) -> TestResponse {
        self.send_as(owner_identity(), method, &format!("/{BUCKET}{suffix}"), (headers, data)).await
    }

    async fn send_as(
        &self,
        identity: Identity,
        method: &str,
        uri: &str,
        (headers, data): (Headers<'_>, &str),
    ) -> TestResponse {
        let mut request = Request::builder().method(method).uri(uri);
        for (name, value) in headers.iter().chain(&[("host", "s3.example.com")]) {
            request = request.header(*name, *value);
        }
        // A loopback connection counts as secure.
        let origin = Origin { address: Ipv4Addr::LOCALHOST.into(), tls: None };
        let request = request.header("content-length", data.len()).extension(identity).extension(origin);
        let request = request.body(s3s::Body::from(data.to_owned())).unwrap();
        let response = self.s3.call_codec(request, Outcome::default()).await;
        TestResponse::read(response.unwrap_or_else(|error| error.to_http_response().unwrap())).await
    }

    /// Sends an unsigned request through the full HTTP service.
    async fn send_anonymous(
        &self,
        method: &str,
        suffix: &str,
        headers: Headers<'_>,
        data: &str,
    ) -> TestResponse {
        let mut request = Request::builder().method(method).uri(format!("/{BUCKET}{suffix}"));
        for (name, value) in headers.iter().chain(&[("host", "s3.example.com")]) {
            request = request.header(*name, *value);
        }
        let request = request.header("content-length", data.len());
        let body = Body::new(s3s::Body::from(data.to_owned()));
        TestResponse::read(self.s3.handle(request.body(body).unwrap()).await).await
    }

    /// Grants everyone full access to the bucket.
    async fn make_public(&self) {
        assert_eq!(self.send("DELETE", "?publicAccessBlock", &[], "").await.status, 204);
        let policy = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:*",
            "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"]}}"#;
        assert_eq!(self.send("PUT", "?policy", &[], policy).await.status, 204);
    }

    /// Writes an object, and returns its ETag.
    async fn put(&self, key: &str, headers: Headers<'_>, data: &str) -> String {
        let response = self.send("PUT", &format!("/{key}"), headers, data).await;
        assert_eq!(response.status, 200, "{}", response.text);
        response.header("etag").to_owned()
    }

    async fn enable_versioning(&self) {
        let versions = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        assert_eq!(self.send("PUT", "?versioning", &[], versions).await.status, 200);
    }
}

impl TestResponse {
    async fn read(response: Response<s3s::Body>) -> Self {
        let (parts, body) = response.into_parts();
        let data: Vec<Bytes> = body.try_collect().await.unwrap();
        let text = String::from_utf8(data.concat()).unwrap();
        Self { status: parts.status.as_u16(), headers: parts.headers, text }
    }

    /// The header's value, or an empty string if it is absent.
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

/// A lifecycle configuration of one rule.
fn one_rule(rule: &str) -> String {
    format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>")
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_arguments_get_aws_messages() {
    let owner = Owner::new().await;
    let lock = |days: &str| {
        let retention =
            format!("<DefaultRetention><Mode>GOVERNANCE</Mode><Days>{days}</Days></DefaultRetention>");
        format!(
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>{retention}</Rule>\
             </ObjectLockConfiguration>"
        )
    };
    for (method, query, data, message) in [
        ("GET", "?versions&version-id-marker=null", "", "without a key marker"),
        ("PUT", "?object-lock", &*lock("0"), "must be a positive integer value"),
        ("PUT", "?object-lock", &*lock("-1"), "must be a positive integer value"),
        ("PUT", "?object-lock", &*lock("36501"), "too large"),
    ] {
        let response = owner.send(method, query, &[], data).await;
        assert_eq!(response.status, 400, "{query} {data}: {}", response.text);
        let is_expected_error =
            response.text.contains("<Code>InvalidArgument</Code>") && response.text.contains(message);
        assert!(is_expected_error, "{query} {data}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn create_bucket_rejects_public_acl() {
    let owner = Owner::new().await;
    for (acl, status) in [
        (("x-amz-acl", "public-read"), 400),
        (("x-amz-grant-read", ALL_USERS_GRANTEE), 400),
        (("x-amz-acl", "private"), 200),
    ] {
        let response = owner.send("PUT", "", &[acl], "").await;
        assert_eq!(response.status, status, "{acl:?}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_buckets_error_names_the_limit() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    objects.quota_usage.set_limits(DEFAULT_PROJECT, Some(1), None).await.unwrap();
    let owner = Owner { s3: S3::new(objects.clone(), None, &S3Config::default()), objects, cluster };
    let response = owner.send_as(owner_identity(), "PUT", "/more", (&[], "")).await;
    assert_eq!(response.status, 400, "{}", response.text);
    let is_expected_error =
        response.text.contains("<Code>TooManyBuckets</Code>") && response.text.contains("may have 1 bucket,");
    assert!(is_expected_error, "{}", response.text);
    assert_eq!(owner.send("PUT", "", &[], "").await.status, 200, "the bucket already exists");
    assert_eq!(owner.send("DELETE", "", &[], "").await.status, 204);
    assert_eq!(owner.send_as(owner_identity(), "PUT", "/more", (&[], "")).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_with_grants_fails_when_acls_are_disabled() {
    let owner = Owner::new().await;
    owner.put("a", &[("x-amz-acl", "bucket-owner-full-control")], "").await;
    let source = ("x-amz-copy-source", "photos/a");
    for acl in [("x-amz-acl", "public-read"), ("x-amz-grant-read", ALL_USERS_GRANTEE)] {
        for (method, rest, headers) in
            [("PUT", "/b", &[acl][..]), ("PUT", "/b", &[acl, source]), ("POST", "/b?uploads", &[acl])]
        {
            let response = owner.send(method, rest, headers, "").await;
            assert_eq!(response.status, 400, "{method} {headers:?}: {}", response.text);
            let is_expected_error = response.text.contains("<Code>AccessControlListNotSupported</Code>");
            assert!(is_expected_error, "{method} {headers:?}: {}", response.text);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn preflight_requires_origin_and_method() {
    let owner = Owner::new().await;
    let preflight = [("origin", "https://example.com"), ("access-control-request-method", "GET")];
    for (headers, status) in [(&preflight[..0], 400), (&preflight[..1], 400), (&preflight[..], 403)] {
        let mut request = Request::builder().method("OPTIONS").uri("/photos/a");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = owner.s3.handle(request.body(Body::default()).unwrap()).await;
        assert_eq!(response.status(), status, "{headers:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_subresource_does_not_affect_object_or_bucket() {
    let owner = Owner::new().await;
    owner.put("a", &[], "0123456789").await;
    for (method, rest) in [
        ("PUT", "/a?annotation&annotationName=b"),
        ("GET", "/a?annotation&annotationName=b"),
        ("GET", "?metadataConfiguration"),
        ("DELETE", "/a?annotation&annotationName=b"),
        ("DELETE", "?metadataConfiguration"),
    ] {
        let response = owner.send(method, rest, &[], "").await;
        assert_eq!(response.status, 501, "{method} {rest}: {}", response.text);
    }
    let response = owner.send("PUT", "/a?renameObject", &[("x-amz-rename-source", "photos/b")], "").await;
    assert_eq!(response.status, 501, "{}", response.text);
    assert_eq!(owner.send("GET", "/a", &[], "").await.text, "0123456789");
    assert_eq!(owner.send("PUT", "/a?x-id=PutObject", &[], "").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_from_a_query_may_have_any_text() {
    let owner = Owner::new().await;
    owner.put("a", &[], "b").await;

    let response =
        owner.send("GET", "/a?response-content-disposition=attachment%3Bfilename%3D%C3%A4", &[], "").await;

    assert_eq!(response.status, 200, "{}", response.text);
    assert_eq!(response.headers["content-disposition"].as_bytes(), "attachment;filename=ä".as_bytes());
}

#[tokio::test(flavor = "multi_thread")]
async fn key_with_a_control_character_is_uploaded_and_listed() {
    let owner = Owner::new().await;
    let created = owner.send("POST", "/a%01?uploads", &[], "").await.text;
    let id = created.split("<UploadId>").nth(1).and_then(|rest| rest.split('<').next()).unwrap();
    let upload = format!("/a%01?uploadId={id}");
    let part = owner.send("PUT", &format!("{upload}&partNumber=1"), &[], "b").await;
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        part.header("etag")
    );

    for (method, rest, data) in [
        ("GET", "?uploads", ""),
        ("GET", &upload, ""),
        ("POST", &upload, &parts),
        ("GET", "", ""),
        ("GET", "?list-type=2", ""),
        ("GET", "?versions&prefix=a%01", ""),
    ] {
        let response = owner.send(method, rest, &[], data).await;
        assert!(response.text.contains("<Key>a\u{1}</Key>"), "{method} {rest}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn error_that_quotes_a_control_character_keeps_its_status() {
    let owner = Owner::new().await;

    assert_eq!(owner.send("PUT", "/a?%01", &[], "b").await.status, 501);
    let error = S3Error::with_message(S3ErrorCode::AccessDenied, "a\u{1}");
    let response = TestResponse::read(error_response(error)).await;
    assert!(response.status == 403 && response.text.contains("AccessDenied"), "{}", response.text);
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_query_does_not_affect_object() {
    let owner = Owner::new().await;
    owner.put("a", &[], "0123456789").await;
    let created = owner.send("POST", "/a?uploads", &[], "").await.text;
    let id = created.split("<UploadId>").nth(1).and_then(|rest| rest.split('<').next()).unwrap();
    let upload_path = format!("/a?uploadId={id}");
    let none: Headers<'_> = &[];
    let source = ("x-amz-copy-source", "photos/a");
    for (method, rest, headers) in [
        ("PUT", &*upload_path, none),
        ("PUT", &upload_path, &[source, ("x-amz-metadata-directive", "REPLACE")]),
        ("PUT", "/a?upload%49d=b", &[]),
        ("PUT", "/a?partNumber=1", &[]),
        ("PUT", "/a?partNumber=1&uploadId=", &[]),
        ("PUT", "/a?partNumber=&uploadId=b", &[]),
        ("PUT", "/a?uploads", &[]),
        ("PUT", "/a?versionId=null", &[]),
        ("DELETE", "/a?partNumber=1", &[]),
        ("DELETE", "/a?uploads=b", &[]),
        ("DELETE", "/a?uploadId=", &[]),
        ("DELETE", "/a?versionId=", &[]),
        ("DELETE", "?uploadId=b", &[]),
        ("HEAD", &upload_path, &[]),
        ("GET", "/a?uploads", &[]),
        ("PUT", "/a?encryption=", &[]),
        ("PUT", "/a?renameObject", &[]),
    ] {
        let response = owner.send(method, rest, headers, "b").await;
        assert!(
            matches!(response.status, 400 | 404),
            "{method} {rest}: {} {}",
            response.status,
            response.text
        );
    }
    // Web pages use valueless parameters for cache busting.
    for query in ["", "?17", "?partNumber=1"] {
        assert_eq!(owner.send("GET", &format!("/a{query}"), &[], "").await.text, "0123456789", "{query}");
    }
}

/// For example, a configuration request that has its `id` but has lost the parameter that names the
/// subresource.
#[tokio::test(flavor = "multi_thread")]
async fn missing_subresource_does_not_affect_bucket() {
    let owner = Owner::new().await;
    for (method, rest, status) in [
        ("DELETE", "?id=a", 400),
        ("DELETE", "?%69d=a", 400),
        ("DELETE", "?inventory=&id=a", 501),
        ("DELETE", "?metadataConfiguration=a", 501),
        ("PUT", "?id=a", 400),
        ("GET", "?id=a", 400),
        ("GET", "?max-uploads=5", 400),
        ("GET", "?key-marker=a&version-id-marker=b", 400),
        ("GET", "?abac", 501),
        ("PUT", "?abac", 400),
        ("GET", "?prefix=a&17", 200),
        ("HEAD", "", 200),
        ("DELETE", "?x-id=DeleteBucket", 204),
    ] {
        let response = owner.send(method, rest, &[], "").await;
        assert_eq!(response.status, status, "{method} {rest}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn form_with_a_query_is_not_read() {
    let owner = Owner::new().await;
    let request = Request::builder().method("POST").uri("/photos?a=b").header("host", "s3.example.com");
    let request = request.header("content-type", "multipart/form-data; boundary=b");
    let response = owner.s3.handle(request.body(Body::default()).unwrap()).await;
    assert_eq!(response.status(), 501);
}
