//! Declared calls and dry runs.

use lightningstor_proto::v1::{BucketRequest, bucket_requests_client::BucketRequestsClient};
use photon_records::declarations::{
    Checker, PATH_PREFIX,
    v1::{Call, Declaration, declarations_client::DeclarationsClient},
};

use super::*;

const VERSIONING: &str = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

fn declared<T>(token: &photon_runtime::Token, declaration: &Declaration, message: T) -> Request<T> {
    let mut request = with_token(token, message);
    declaration.attach(&mut request);
    request
}

async fn check(checker: &mut Checker, call: &Call) -> Result<(), Status> {
    checker.check(call.clone().into()).await.unwrap().status()
}

fn put(bucket: &str, subresource: &str, body: &'static str) -> BucketRequest {
    BucketRequest {
        method: "PUT".to_owned(),
        bucket: bucket.to_owned(),
        subresource: subresource.to_owned(),
        body: body.into(),
        ..BucketRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_keeps_its_declaration_and_refuses_stale_changes() {
    let node = Node::start().await;
    let [_, (editor, _), _] = &*MEMBERS;
    let list = async || DeclarationsClient::new(node.channel_for(editor)).resources("").await.unwrap();
    let send = async |declaration: &Declaration, request| {
        let mut client =
            BucketRequestsClient::with_origin(node.channel.clone(), PATH_PREFIX.parse().unwrap());
        client.send_bucket_request(declared(editor, declaration, request)).await.map(Response::into_inner)
    };
    let declaration = Declaration::new("shop", "media");
    send(&declaration, put("media", "", "")).await.unwrap();
    assert_eq!(send(&declaration, put("media", "", "")).await.unwrap_err().code(), Code::AlreadyExists);
    let mut conditional = declaration.clone();
    conditional.expected = Some((&list().await[0]).into());

    let response = send(&conditional, put("media", "versioning", VERSIONING)).await.unwrap();

    let delete = BucketRequest { method: "DELETE".to_owned(), ..put("media", "", "") };
    assert_eq!(send(&conditional, delete.clone()).await.unwrap_err().code(), Code::Aborted);
    // S3 has no such operation, and the request must not delete the bucket instead.
    let misrouted = BucketRequest { subresource: "versioning".to_owned(), ..delete.clone() };
    send(&declaration, misrouted).await.unwrap_err();
    let bucket = list().await.remove(0);
    assert_eq!(bucket.version, response.version);
    assert_eq!(bucket.declaration.as_ref(), Some(&declaration));
    send(&declaration, delete).await.unwrap();
    assert_eq!(list().await, []);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn access_key_names_are_unique_within_a_file() {
    let node = Node::start().await;
    let [(viewer, _), (editor, _), _] = &*MEMBERS;
    let create = async |token, file| {
        let mut keys = AccessKeysClient::with_origin(node.channel.clone(), PATH_PREFIX.parse().unwrap());
        let request = CreateAccessKeyRequest { is_read_only: true, ..Default::default() };
        let result = keys.create_access_key(declared(token, &Declaration::new(file, "app"), request)).await;
        result.map_or_else(|status| status.code(), |_| Code::Ok)
    };

    assert_eq!(create(viewer, "shop").await, Code::PermissionDenied);
    let codes: [Code; 2] = tokio::join!(create(editor, "shop"), create(editor, "shop")).into();
    assert!(codes.contains(&Code::Ok) && codes.contains(&Code::AlreadyExists), "{codes:?}");
    assert_eq!(create(editor, "blog").await, Code::Ok);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_validates_the_settings_of_a_future_bucket() {
    let node = Node::start().await;
    let client = || DeclarationsClient::new(node.channel_for(&node.admin));
    let mut checker = Checker::open(client()).await.unwrap();

    for (request, expected) in [
        (put("media", "versioning", VERSIONING), Code::NotFound),
        (put("Media", "", ""), Code::InvalidArgument),
        (put("media", "", ""), Code::Ok),
        (put("media", "versioning", VERSIONING), Code::Ok),
        (put("media", "policy", "{}"), Code::InvalidArgument),
        (put("media/object", "", ""), Code::InvalidArgument),
        (put("media%2Fobject", "", ""), Code::InvalidArgument),
    ] {
        let call = Call::new("/photon.lightningstor.v1.BucketRequests/SendBucketRequest", &request);
        let response = checker.check(call.into()).await.unwrap();
        assert_eq!(Code::from(response.code), expected, "{request:?}: {}", response.message);
    }
    let key = CreateScopedAccessKeyRequest { bucket: "media".to_owned(), ..Default::default() };
    check(&mut checker, &Call::new("/photon.lightningstor.v1.AccessKeys/CreateScopedAccessKey", &key))
        .await
        .unwrap();

    assert_eq!(client().resources("").await.unwrap(), []);
    drop(checker);
    node.stop().await;
}
