//! Presigned URLs and forms of Signature Version 2.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use lightningstor_sigv4::{Form, Request, encode_value, v2};
use ring::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY};

use super::{ACCESS_KEY, NOW, SECRET_KEY};

const TARGET: &str = "/bucket/a%20key?partNumber=1&uploadId=a";

/// The fuzzer cannot compute signatures, so an accepted URL must mean the same as the seed.
pub(super) fn check_url(request: &Request<'_>) -> bool {
    let claim = v2::authenticate_url(request, NOW);
    let Ok(mut url) = claim.and_then(|claim| claim.verify(&v2::Key::new(SECRET_KEY))) else { return false };
    assert_eq!(request.method, "PUT");
    assert_eq!(url.target, TARGET);
    // An empty `Content-MD5` is signed like an absent one.
    url.headers.retain(|name, value| name != "content-md5" || !value.is_empty());
    let signed = [("content-type", "a/b"), ("x-amz-acl", "private"), ("x-amz-meta-a", "1")];
    assert_eq!(url.headers, BTreeMap::from(signed.map(|(name, value)| (name.to_owned(), value.to_owned()))));
    true
}

pub(super) fn allows_form(request: &Request<'_>, form: Form<'_>) -> bool {
    let claim = v2::authenticate_form(request, form, NOW);
    claim.is_ok_and(|claim| claim.verify(&v2::Key::new(SECRET_KEY)).is_ok())
}

/// Signs `text` without the crate under test.
pub(super) fn sign(text: &str) -> String {
    let key = hmac::Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, SECRET_KEY.as_bytes());
    STANDARD.encode(hmac::sign(&key, text.as_bytes()))
}

pub(super) fn url_seed() -> Vec<u8> {
    let signature =
        encode_value(&sign(&format!("PUT\n\na/b\n60\nx-amz-acl:private\nx-amz-meta-a:1\n{TARGET}")));
    let query = format!("x-amz-acl=private&x-amz-meta-a=1&AWSAccessKeyId={ACCESS_KEY}&Expires=60");
    format!("PUT {TARGET}&{query}&Signature={signature} HTTP/1.1\r\ncontent-type: a/b\r\n\r\n").into()
}

pub(super) fn form_seed() -> Vec<u8> {
    let policy = serde_json::json!({
        "expiration": "1970-01-02T00:00:00Z",
        "conditions": [{"bucket": "bucket"}, {"key": "a"}],
    });
    format!("POST /bucket HTTP/1.1\r\nkey: a\r\nAWSAccessKeyId: {ACCESS_KEY}\r\n\r\n{policy}").into()
}
