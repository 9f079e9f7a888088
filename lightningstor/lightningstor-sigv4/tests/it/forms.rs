//! Form uploads: AWS's published example, a form from botocore, and policy conditions.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use lightningstor_sigv4::{AuthError, Form, Request, SigningKey, authenticate_form};
use time::{Duration, OffsetDateTime};

use crate::helpers::{ACCESS_KEY, Rejection, SECRET_KEY, endpoint, key, may_24};

/// Returns `fields` plus the signature fields for `policy`. `$SIGNING` in the policy expands to the
/// conditions for those fields.
pub(crate) fn sign(policy: &str, fields: &[(&str, &str)]) -> Vec<(String, String)> {
    let credential = format!("{ACCESS_KEY}/20130524/us-east-1/s3/aws4_request");
    let date = "20130524T000000Z";
    let conditions = format!(
        r#"{{"x-amz-algorithm": "AWS4-HMAC-SHA256"}}, {{"x-amz-credential": "{credential}"}}, {{"x-amz-date": "{date}"}}"#
    );
    let policy = STANDARD.encode(policy.replace("$SIGNING", &conditions));
    let key = aws_sigv4::sign::v4::generate_signing_key(SECRET_KEY, may_24().into(), "us-east-1", "s3");
    let signature = aws_sigv4::sign::v4::calculate_signature(key, policy.as_bytes());
    let signing: [(&str, &str); 5] = [
        ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
        ("x-amz-credential", &credential),
        ("x-amz-date", date),
        ("policy", &policy),
        ("x-amz-signature", &signature),
    ];
    fields.iter().chain(&signing).map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// Verifies a form, and returns the minimum and maximum file size.
pub(crate) fn check(
    request: &Request<'_>,
    bucket: &str,
    fields: &[(String, String)],
    now: OffsetDateTime,
) -> Result<(u64, u64), Rejection> {
    let fields: Vec<_> = fields.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let claim = authenticate_form(request, Form { bucket, fields: &fields }, &endpoint(), now)?.unwrap();
    let bytes = claim.verify(&key(claim.access_key(), claim.scope()))?;
    Ok((*bytes.start(), *bytes.end()))
}

const POST: Request<'_> =
    Request { method: "POST", path: "/photos", query: "", headers: &[("host", b"s3.example")] };

#[test]
fn published_form_verifies_until_policy_expires() {
    let policy = concat!(
        "eyAiZXhwaXJhdGlvbiI6ICIyMDE1LTEyLTMwVDEyOjAwOjAwLjAwMFoiLA0KICAiY29uZGl0aW9ucyI6IFsNCiAgICB7ImJ1Y2tldCI6ICJzaWd2",
        "NGV4YW1wbGVidWNrZXQifSwNCiAgICBbInN0YXJ0cy13aXRoIiwgIiRrZXkiLCAidXNlci91c2VyMS8iXSwNCiAgICB7ImFjbCI6ICJwdWJsaWMt",
        "cmVhZCJ9LA0KICAgIHsic3VjY2Vzc19hY3Rpb25fcmVkaXJlY3QiOiAiaHR0cDovL3NpZ3Y0ZXhhbXBsZWJ1Y2tldC5zMy5hbWF6b25hd3MuY29t",
        "L3N1Y2Nlc3NmdWxfdXBsb2FkLmh0bWwifSwNCiAgICBbInN0YXJ0cy13aXRoIiwgIiRDb250ZW50LVR5cGUiLCAiaW1hZ2UvIl0sDQogICAgeyJ4",
        "LWFtei1tZXRhLXV1aWQiOiAiMTQzNjUxMjM2NTEyNzQifSwNCiAgICB7IngtYW16LXNlcnZlci1zaWRlLWVuY3J5cHRpb24iOiAiQUVTMjU2In0s",
        "DQogICAgWyJzdGFydHMtd2l0aCIsICIkeC1hbXotbWV0YS10YWciLCAiIl0sDQoNCiAgICB7IngtYW16LWNyZWRlbnRpYWwiOiAiQUtJQUlPU0ZP",
        "RE5ON0VYQU1QTEUvMjAxNTEyMjkvdXMtZWFzdC0xL3MzL2F3czRfcmVxdWVzdCJ9LA0KICAgIHsieC1hbXotYWxnb3JpdGhtIjogIkFXUzQtSE1B",
        "Qy1TSEEyNTYifSwNCiAgICB7IngtYW16LWRhdGUiOiAiMjAxNTEyMjlUMDAwMDAwWiIgfQ0KICBdDQp9",
    );
    let fields = [
        ("key", "user/user1/cat.jpg"),
        ("acl", "public-read"),
        ("success_action_redirect", "http://sigv4examplebucket.s3.amazonaws.com/successful_upload.html"),
        ("Content-Type", "image/jpeg"),
        ("x-amz-meta-uuid", "14365123651274"),
        ("x-amz-server-side-encryption", "AES256"),
        ("X-Amz-Credential", "AKIAIOSFODNN7EXAMPLE/20151229/us-east-1/s3/aws4_request"),
        ("X-Amz-Algorithm", "AWS4-HMAC-SHA256"),
        ("X-Amz-Date", "20151229T000000Z"),
        ("x-amz-meta-tag", ""),
        ("Policy", policy),
        ("X-Amz-Signature", "8afdbf4008c03f22c2cd3cdb72e4afbb1f6a588f3255ac628749a66d7f09699e"),
    ];
    let signed_at =
        may_24().replace_date(time::Date::from_calendar_date(2015, time::Month::December, 29).unwrap());
    let form = Form { bucket: "sigv4examplebucket", fields: &fields };
    let verify_at = |now| -> Result<_, AuthError> {
        let claim = authenticate_form(&POST, form, &endpoint(), now)?.unwrap();
        claim.verify(&SigningKey::derive(SECRET_KEY, claim.scope()))
    };
    assert_eq!(verify_at(signed_at).unwrap(), 0..=u64::MAX);
    assert!(verify_at(signed_at + Duration::hours(36) - Duration::SECOND).is_ok());
    assert!(verify_at(signed_at + Duration::hours(36)).is_err());
}

#[test]
fn botocore_form_verifies() {
    let policy = concat!(
        "eyJleHBpcmF0aW9uIjogIjIwMTMtMDUtMjRUMDE6MDA6MDBaIiwgImNvbmRpdGlvbnMiOiBbeyJhY2wiOiAicHJpdmF0ZSJ9LCBbImNvbnRlbnQt",
        "bGVuZ3RoLXJhbmdlIiwgMSwgMTBdLCB7ImJ1Y2tldCI6ICJwaG90b3MifSwgWyJzdGFydHMtd2l0aCIsICIka2V5IiwgImFubi8iXSwgeyJ4LWFt",
        "ei1hbGdvcml0aG0iOiAiQVdTNC1ITUFDLVNIQTI1NiJ9LCB7IngtYW16LWNyZWRlbnRpYWwiOiAiQUtJQUlPU0ZPRE5ON0VYQU1QTEUvMjAxMzA1",
        "MjQvdXMtZWFzdC0xL3MzL2F3czRfcmVxdWVzdCJ9LCB7IngtYW16LWRhdGUiOiAiMjAxMzA1MjRUMDAwMDAwWiJ9XX0=",
    );
    let fields = [
        ("acl", "private"),
        ("key", "ann/cat.jpg"),
        ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
        ("x-amz-credential", "AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request"),
        ("x-amz-date", "20130524T000000Z"),
        ("policy", policy),
        ("x-amz-signature", "4d9f11456c32d4ea90646a0c37bf5438fa4b2ea5c419b4b37f0f031731e502d9"),
    ];
    let fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned()));
    assert_eq!(check(&POST, "photos", &fields, may_24()).unwrap(), (1, 10));
}

#[test]
fn unsigned_form_is_anonymous() {
    let fields = [("key", "cat.jpg"), ("acl", "public-read")];
    let form = Form { bucket: "photos", fields: &fields };
    assert!(authenticate_form(&POST, form, &endpoint(), may_24()).unwrap().is_none());
}

/// Columns: the conditions in addition to `{"bucket": "photos"}`, the form's fields, and the expected file
/// size range or error code.
const CONDITIONS: &str = r#"
["eq", "$key", "a.jpg"]                          | key=a.jpg                       | any
["eq", "$key", "a.jpg"]                          | KEY=a.jpg                       | any
["eQ", "$kEy", "a.jpg"]                          | key=a.jpg                       | any
["eq", "$key", "a.jpg"]                          | key=A.jpg                       | AccessDenied
["eq", "key", "a.jpg"]                           | key=a.jpg                       | AccessDenied
{"key": "a.jpg"}                                 | key=a.jpg                       | any
{"key": "a.jpg"}                                 | key=a.jpg & key=b.jpg           | AccessDenied
{"key": "\$a"}                                   | key=$a                          | any
{"key": "\\$a"}                                  | key=\$a                         | any
["starts-with", "$key", "ann/"]                  | key=ann/a.jpg                   | any
["starts-with", "$key", "ann/"]                  | key=bob/a.jpg                   | AccessDenied
["starts-with", "$key", ""]                      | key=                            | any
["starts-with", "$acl", ""]                      |                                 | AccessDenied
["starts-with", "$Content-Type", "image/"]       | content-type=image/a,image/b    | any
["starts-with", "$Content-Type", "image/"]       | content-type=image/a,text/html  | AccessDenied
["starts-with", "$bucket", "pho"]                | bucket=photos                   | any
["starts-with", "$bucket", "pho"]                | bucket=phones                   | AccessDenied
["content-length-range", 1, 10]                  |                                 | 1-10
["content-length-range", "1", "10"]              | x-ignore-this=1                 | 1-10
["content-length-range", 1, 10], ["content-length-range", 5, 20] |                 | 5-10
["content-length-range", -1, 10]                 |                                 | InvalidPolicyDocument
["content-length-range", 1]                      |                                 | InvalidPolicyDocument
["content-length-range", 1.5, 10]                |                                 | InvalidPolicyDocument
["ends-with", "$key", "a"]                       | key=a                           | InvalidPolicyDocument
{"key": "a", "acl": "private"}                   | key=a                           | InvalidPolicyDocument
{"key": 1}                                       | key=1                           | InvalidPolicyDocument
{}                                               |                                 | InvalidPolicyDocument
[]                                               |                                 | InvalidPolicyDocument
"key"                                            |                                 | InvalidPolicyDocument
"#;

#[test]
fn policy_conditions_are_enforced() {
    let mut failures = Vec::new();
    for row in CONDITIONS.trim().lines() {
        let [condition, fields, expected] = row.split('|').map(str::trim).collect::<Vec<_>>()[..] else {
            panic!("{row}")
        };
        let policy = format!(
            r#"{{"expiration": "2013-05-25T00:00:00Z", "conditions": [{{"bucket": "photos"}}, $SIGNING, {condition}]}}"#
        );
        let fields: Vec<_> = fields.split(" & ").filter_map(|field| field.split_once('=')).collect();
        let actual = match check(&POST, "photos", &sign(&policy, &fields), may_24()) {
            Ok((0, u64::MAX)) => "any".to_owned(),
            Ok((min, max)) => format!("{min}-{max}"),
            Err(rejection) => rejection.code.as_str().to_owned(),
        };
        if actual != expected {
            failures.push(format!("{row}: {actual}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn malformed_policy_documents_are_rejected() {
    for policy in [
        "",
        "[]",
        r#"{"conditions": [{"bucket": "photos"}, $SIGNING]}"#,
        r#"{"expiration": "2013-05-25T00:00:00Z"}"#,
        r#"{"EXPIRATION": "2013-05-25T00:00:00Z", "conditions": [{"bucket": "photos"}, $SIGNING]}"#,
        r#"{"expiration": "2013-05-25 00:00:00", "conditions": [{"bucket": "photos"}, $SIGNING]}"#,
        r#"{"expiration": "2013-05-25T00:00:00Z", "conditions": [{"bucket": "photos"}, $SIGNING], "Version": "1"}"#,
        r#"{"expiration": "2013-05-25T00:00:00Z", "conditions": {"bucket": "photos"}}"#,
    ] {
        let rejection = check(&POST, "photos", &sign(policy, &[]), may_24()).unwrap_err();
        assert_eq!(rejection.code.as_str(), "InvalidPolicyDocument", "{policy} {rejection:?}");
    }
}
