//! Requests as clients send them, and their answers. Whose signature they have is known already.

use std::net::Ipv4Addr;

use bytes::Bytes;
use futures::TryStreamExt as _;
use photon_projects::DEFAULT_PROJECT;
use photon_runtime::Origin;

use super::*;
use crate::{placement::ErasureCode, test_cluster::TestCluster};

mod budgets;
mod copies;
mod documents;
mod lifecycle;
mod lists;
mod locks;
mod reads;
mod settings;
mod system;
mod uploads;
mod versions;

const BUCKET: &str = "photos";
/// As headers with grants name them.
const EVERYBODY: &str = "uri=\"http://acs.amazonaws.com/groups/global/AllUsers\"";

/// Names and values of headers.
type Headers<'a> = &'a [(&'a str, &'a str)];

/// The owner of a bucket.
struct Owner {
    s3: S3,
    objects: Objects,
    site: TestCluster,
}

struct Answer {
    status: u16,
    headers: HeaderMap,
    text: String,
}

/// Somebody who has an access key of the bucket's project.
fn own() -> Identity {
    Identity::of_project(DEFAULT_PROJECT)
}

impl Owner {
    async fn new() -> Self {
        let site = TestCluster::new(1, ErasureCode::Copies).await;
        let objects = site.objects();
        objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
        Self { s3: S3::new(objects.clone(), &S3Config::default()), objects, site }
    }

    /// Sends a request to the bucket. `rest` is what stands behind its name.
    async fn ask(&self, method: &str, rest: &str, headers: Headers<'_>, data: &str) -> Answer {
        self.ask_as(own(), method, &format!("/{BUCKET}{rest}"), (headers, data)).await
    }

    async fn ask_as(
        &self,
        identity: Identity,
        method: &str,
        uri: &str,
        (headers, data): (Headers<'_>, &str),
    ) -> Answer {
        let mut request = Request::builder().method(method).uri(uri);
        for (name, value) in headers.iter().chain(&[("host", "s3.example.com")]) {
            request = request.header(*name, *value);
        }
        // Nobody else can read it.
        let origin = Origin { address: Ipv4Addr::LOCALHOST.into(), tls: None };
        let request = request.header("content-length", data.len()).extension(identity).extension(origin);
        let request = request.body(s3s::Body::from(data.to_owned())).unwrap();
        let answer = self.s3.ask_codec(request, Outcome::default()).await;
        Answer::read(answer.unwrap_or_else(|error| error.to_http_response().unwrap())).await
    }

    /// Sends a request that nobody has signed, as it comes over the wire.
    async fn ask_openly(&self, method: &str, rest: &str, headers: Headers<'_>, data: &str) -> Answer {
        let mut request = Request::builder().method(method).uri(format!("/{BUCKET}{rest}"));
        for (name, value) in headers.iter().chain(&[("host", "s3.example.com")]) {
            request = request.header(*name, *value);
        }
        let request = request.header("content-length", data.len());
        let body = Body::new(s3s::Body::from(data.to_owned()));
        Answer::read(self.s3.answer(request.body(body).unwrap()).await).await
    }

    /// Lets everybody do everything with the bucket.
    async fn open(&self) {
        assert_eq!(self.ask("DELETE", "?publicAccessBlock", &[], "").await.status, 204);
        let policy = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:*",
            "Resource": ["arn:aws:s3:::photos", "arn:aws:s3:::photos/*"]}}"#;
        assert_eq!(self.ask("PUT", "?policy", &[], policy).await.status, 204);
    }

    /// Writes an object, and returns its ETag.
    async fn put(&self, key: &str, headers: Headers<'_>, data: &str) -> String {
        let answer = self.ask("PUT", &format!("/{key}"), headers, data).await;
        assert_eq!(answer.status, 200, "{}", answer.text);
        answer.header("etag").to_owned()
    }

    async fn enable_versions(&self) {
        let versions = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        assert_eq!(self.ask("PUT", "?versioning", &[], versions).await.status, 200);
    }
}

impl Answer {
    async fn read(answer: Response<s3s::Body>) -> Self {
        let (parts, body) = answer.into_parts();
        let data: Vec<Bytes> = body.try_collect().await.unwrap();
        let text = String::from_utf8(data.concat()).unwrap();
        Self { status: parts.status.as_u16(), headers: parts.headers, text }
    }

    /// Empty if there is none.
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

/// A lifecycle configuration of one rule.
fn one_rule(rule: &str) -> String {
    format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>")
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_meant_is_refused_in_the_words_of_aws() {
    let owner = Owner::new().await;
    let lock = |days: &str| {
        let retention =
            format!("<DefaultRetention><Mode>GOVERNANCE</Mode><Days>{days}</Days></DefaultRetention>");
        format!(
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>{retention}</Rule>\
             </ObjectLockConfiguration>"
        )
    };
    for (method, query, data, words) in [
        ("GET", "?versions&version-id-marker=null", "", "without a key marker"),
        ("PUT", "?object-lock", &*lock("0"), "must be a positive integer value"),
        ("PUT", "?object-lock", &*lock("-1"), "must be a positive integer value"),
        ("PUT", "?object-lock", &*lock("36501"), "too large"),
    ] {
        let answer = owner.ask(method, query, &[], data).await;
        assert_eq!(answer.status, 400, "{query} {data}: {}", answer.text);
        let is_known = answer.text.contains("<Code>InvalidArgument</Code>") && answer.text.contains(words);
        assert!(is_known, "{query} {data}: {}", answer.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_bucket_is_not_made_public_in_passing() {
    let owner = Owner::new().await;
    for (acl, status) in [
        (("x-amz-acl", "public-read"), 400),
        (("x-amz-grant-read", EVERYBODY), 400),
        (("x-amz-acl", "private"), 200),
    ] {
        let answer = owner.ask("PUT", "", &[acl], "").await;
        assert_eq!(answer.status, status, "{acl:?}: {}", answer.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_beyond_the_limit_of_the_project_is_refused_with_the_limit() {
    let site = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = site.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    objects.quota_usage.limit(DEFAULT_PROJECT, Some(1), None).await.unwrap();
    let owner = Owner { s3: S3::new(objects.clone(), &S3Config::default()), objects, site };
    let answer = owner.ask_as(own(), "PUT", "/more", (&[], "")).await;
    assert_eq!(answer.status, 400, "{}", answer.text);
    let is_told =
        answer.text.contains("<Code>TooManyBuckets</Code>") && answer.text.contains("may have 1 bucket,");
    assert!(is_told, "{}", answer.text);
    assert_eq!(owner.ask("PUT", "", &[], "").await.status, 200, "it is there already");
    assert_eq!(owner.ask("DELETE", "", &[], "").await.status, 204);
    assert_eq!(owner.ask_as(own(), "PUT", "/more", (&[], "")).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_believes_that_an_upload_has_let_others_in() {
    let owner = Owner::new().await;
    owner.put("a", &[("x-amz-acl", "bucket-owner-full-control")], "").await;
    let source = ("x-amz-copy-source", "photos/a");
    for acl in [("x-amz-acl", "public-read"), ("x-amz-grant-read", EVERYBODY)] {
        for (method, rest, headers) in
            [("PUT", "/b", &[acl][..]), ("PUT", "/b", &[acl, source]), ("POST", "/b?uploads", &[acl])]
        {
            let answer = owner.ask(method, rest, headers, "").await;
            assert_eq!(answer.status, 400, "{method} {headers:?}: {}", answer.text);
            let is_told = answer.text.contains("<Code>AccessControlListNotSupported</Code>");
            assert!(is_told, "{method} {headers:?}: {}", answer.text);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_asks_for_leave_says_for_which_page_and_what() {
    let owner = Owner::new().await;
    let asked = [("origin", "https://example.com"), ("access-control-request-method", "GET")];
    for (headers, status) in [(&asked[..0], 400), (&asked[..1], 400), (&asked[..], 403)] {
        let mut request = Request::builder().method("OPTIONS").uri("/photos/a");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let answer = owner.s3.answer(request.body(Body::default()).unwrap()).await;
        assert_eq!(answer.status(), status, "{headers:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_done_to_a_subresource_is_never_done_to_the_object_or_the_bucket() {
    let owner = Owner::new().await;
    owner.put("a", &[], "0123456789").await;
    for (method, rest) in [
        ("PUT", "/a?annotation&annotationName=b"),
        ("PUT", "/a?encryption="),
        ("PUT", "/a?renameObject"),
        ("DELETE", "/a?annotation&annotationName=b"),
        ("PUT", "?abac"),
        ("DELETE", "?metadataConfiguration"),
    ] {
        let answer = owner.ask(method, rest, &[], "").await;
        assert_eq!(answer.status, 501, "{method} {rest}: {}", answer.text);
    }
    assert_eq!(owner.ask("GET", "/a", &[], "").await.text, "0123456789");
    assert_eq!(owner.ask("PUT", "/a?x-id=PutObject", &[], "").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn request_that_lacks_a_parameter_is_never_one_on_the_object() {
    let owner = Owner::new().await;
    owner.put("a", &[], "0123456789").await;
    let begun = owner.ask("POST", "/a?uploads", &[], "").await.text;
    let id = begun.split("<UploadId>").nth(1).and_then(|rest| rest.split('<').next()).unwrap();
    let of_upload = format!("/a?uploadId={id}");
    let none: Headers<'_> = &[];
    let source = ("x-amz-copy-source", "photos/a");
    for (method, rest, headers) in [
        ("PUT", &*of_upload, none),
        ("PUT", &of_upload, &[source, ("x-amz-metadata-directive", "REPLACE")]),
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
        ("HEAD", &of_upload, &[]),
        ("GET", "/a?uploads", &[]),
        ("GET", "/a?annotation&annotationName=b", &[]),
    ] {
        let answer = owner.ask(method, rest, headers, "b").await;
        assert!(matches!(answer.status, 400 | 404), "{method} {rest}: {} {}", answer.status, answer.text);
    }
    // Pages get around a browser's cache by such words.
    for query in ["", "?17", "?partNumber=1"] {
        assert_eq!(owner.ask("GET", &format!("/a{query}"), &[], "").await.text, "0123456789", "{query}");
    }
}

/// Such as those of configurations, when the word is lost that says of which kind they are.
#[tokio::test(flavor = "multi_thread")]
async fn request_that_lacks_its_subresource_is_never_one_on_the_bucket() {
    let owner = Owner::new().await;
    for (method, rest, status) in [
        ("DELETE", "?id=a", 400),
        ("DELETE", "?%69d=a", 400),
        ("DELETE", "?inventory=&id=a", 501),
        ("DELETE", "?metadataConfiguration=a", 400),
        ("PUT", "?id=a", 400),
        ("GET", "?id=a", 400),
        ("GET", "?max-uploads=5", 400),
        ("GET", "?key-marker=a&version-id-marker=b", 400),
        ("GET", "?abac", 501),
        ("GET", "?prefix=a&17", 200),
        ("HEAD", "", 200),
        ("DELETE", "?x-id=DeleteBucket", 204),
    ] {
        let answer = owner.ask(method, rest, &[], "").await;
        assert_eq!(answer.status, status, "{method} {rest}: {}", answer.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn form_with_a_query_is_not_read() {
    let owner = Owner::new().await;
    let request = Request::builder().method("POST").uri("/photos?a=b").header("host", "s3.example.com");
    let request = request.header("content-type", "multipart/form-data; boundary=b");
    let answer = owner.s3.answer(request.body(Body::default()).unwrap()).await;
    assert_eq!(answer.status(), 501);
}
