//! EC2 requests as botocore signs them, with no header for the payload hash.

use lightningstor_sigv4::{Digest, Endpoint, SigningKey, authenticate_whole};
use time::Duration;

use crate::helpers::{ACCESS_KEY, SECRET_KEY, TestRequest, may_24, signer};

const CALL: &str = "Action=DescribeInstances&Version=2016-11-15&InstanceId.1=i-1";
/// Captured from botocore 1.45.
const POSTED: &str = "POST /
    host: 127.0.0.1:8773
    content-type: application/x-www-form-urlencoded; charset=utf-8
    x-amz-date: 20130524T000000Z
    authorization: AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/ec2/aws4_request, \
        SignedHeaders=content-type;host;x-amz-date, \
        Signature=0ee227263676256a76869f7e5813db8c9ebc697f88a3031b506371d5c3f74002";
/// The parameters that botocore adds to presign the call.
const PRESIGNED_QUERY: &str = "X-Amz-Algorithm=AWS4-HMAC-SHA256\
    &X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fec2%2Faws4_request&X-Amz-Date=20130524T000000Z\
    &X-Amz-Expires=3600&X-Amz-SignedHeaders=host\
    &X-Amz-Signature=66743a50f6ed74760d25a00254aa49bf59b98dd77c934f21443da3b112440852";

fn ec2() -> Endpoint {
    Endpoint { region: "us-east-1".to_owned(), service: "ec2".to_owned() }
}

/// Whether the signature is valid for this payload, or `None` if the request is unsigned.
fn is_signed(test_request: &TestRequest, payload: &str) -> Option<bool> {
    let now = may_24() + Duration::minutes(5);
    let claim =
        test_request.with_request(|request| authenticate_whole(request, payload.as_bytes(), &ec2(), now));
    claim.unwrap().map(|claim| {
        assert_eq!(claim.access_key(), ACCESS_KEY);
        // Go through the raw key bytes, as another service would.
        let key = SigningKey::from_bytes(&SigningKey::derive_bytes(SECRET_KEY, claim.scope()));
        claim.verify(&key).is_ok()
    })
}

#[test]
fn payload_is_verified_without_hash_header() {
    let posted = TestRequest::parse(POSTED);
    assert_eq!(is_signed(&posted, CALL), Some(true));
    assert_eq!(is_signed(&posted, &CALL.replace("i-1", "i-2")), Some(false));
    assert_eq!(is_signed(&TestRequest::parse("POST /\nhost: 127.0.0.1:8773"), CALL), None);
}

#[test]
fn presigned_url_covers_query_and_empty_payload() {
    let presigned = TestRequest::parse(&format!("GET /?{CALL}&{PRESIGNED_QUERY}\nhost: 127.0.0.1:8773"));
    assert_eq!(is_signed(&presigned, ""), Some(true));
    assert_eq!(is_signed(&presigned, "Action=TerminateInstances"), Some(false));
    let other = TestRequest { query: presigned.query.replace("Describe", "Terminate"), ..presigned };
    assert_eq!(is_signed(&other, ""), Some(false));
}

#[test]
fn hash_header_must_match_payload() {
    let signed = |payload: &str| {
        let mut test_request = TestRequest::parse("POST /\nhost: 127.0.0.1:8773");
        let added =
            test_request.with_request(|request| signer(&ec2()).sign_headers(request, payload)).unwrap();
        test_request.headers.extend(added.into_iter().map(|(name, value)| (name.to_owned(), value)));
        is_signed(&test_request, CALL)
    };
    // AWS's JavaScript SDK sends this header.
    assert_eq!(signed(&Digest::of(CALL.as_bytes()).to_string()), Some(true));
    assert_eq!(signed("UNSIGNED-PAYLOAD"), Some(false));
}
