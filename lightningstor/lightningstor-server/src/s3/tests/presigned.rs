//! Presigned URLs of Signature Version 2, through the full HTTP service.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use lightningstor_sigv4::encode_value;
use ring::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY};

use super::*;
use crate::{catalog::SessionClaims, clock};

impl Owner {
    /// Returns the query that signs a request for `photos/a` with a new session.
    fn presign(&self, method: &str, content_type: &str, is_read_only: bool) -> String {
        let expires_unix_s = clock::unix_s() + 3_600;
        let claims = SessionClaims {
            project: DEFAULT_PROJECT.to_owned(),
            account: owner_identity().owner().unwrap().account.clone(),
            secret: "secret".to_owned(),
            is_read_only,
            is_operator: false,
            expires_unix_ms: expires_unix_s * 1_000,
            user_session: None,
        };
        let token = self.objects.catalog.seal_session("PS1", &claims).unwrap();
        let text =
            format!("{method}\n\n{content_type}\n{expires_unix_s}\nx-amz-security-token:{token}\n/photos/a");
        let key = hmac::Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, b"secret");
        let signature = encode_value(&STANDARD.encode(hmac::sign(&key, text.as_bytes())));
        let token = encode_value(&token);
        format!(
            "AWSAccessKeyId=PS1&Signature={signature}&Expires={expires_unix_s}&x-amz-security-token={token}"
        )
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_needs_write_access_and_takes_headers_from_the_query() {
    let owner = Owner::new().await;
    for (is_read_only, status) in [(true, 403), (false, 200)] {
        let suffix = format!("/a?content-type=text%2Fcsv&{}", owner.presign("PUT", "text/csv", is_read_only));
        let response = owner.send_anonymous("PUT", &suffix, &[], "data").await;
        assert_eq!(response.status, status, "{}", response.text);
    }
    assert_eq!(owner.send("GET", "/a", &[], "").await.header("content-type"), "text/csv");
}

#[tokio::test(flavor = "multi_thread")]
async fn signature_covers_the_bucket_in_the_host() {
    let owner = Owner::new().await;
    owner.put("a", &[], "data").await;
    let config = S3Config { domains: vec!["s3.test".to_owned()], ..S3Config::default() };
    let s3 = S3::new(owner.objects.clone(), None, &config);
    let query = owner.presign("GET", "", true);
    for (host, path, status) in
        [("photos.s3.test", "/a", 200), ("videos.s3.test", "/a", 403), ("videos.s3.test", "/photos/a", 403)]
    {
        let request = Request::get(format!("{path}?{query}")).header(HOST, host);
        let response = s3.handle(request.body(Body::empty()).unwrap()).await;
        assert_eq!(response.status(), status, "{host}{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_sees_the_properties_of_the_signature() {
    let owner = Owner::new().await;
    owner.put("a", &[], "data").await;
    let suffix = format!("/a?{}", owner.presign("GET", "", true));
    for (condition, status) in [
        (r#"{"StringEquals": {"s3:signatureversion": "AWS4-HMAC-SHA256"}}"#, 200),
        (r#"{"StringEquals": {"s3:signatureversion": "AWS"}}"#, 403),
        (r#"{"StringEquals": {"s3:authType": "REST-QUERY-STRING"}}"#, 403),
        (r#"{"StringEquals": {"s3:x-amz-content-sha256": "UNSIGNED-PAYLOAD"}}"#, 403),
        (r#"{"NumericGreaterThan": {"s3:signatureAge": "600000"}}"#, 403),
        (r#"{"NumericGreaterThan": {"s3:signatureAge": "604800000"}}"#, 200),
    ] {
        let policy = format!(
            r#"{{"Statement": {{"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject",
            "Resource": "arn:aws:s3:::photos/*", "Condition": {condition}}}}}"#
        );
        assert_eq!(owner.send("PUT", "?policy", &[], &policy).await.status, 204);
        assert_eq!(owner.send_anonymous("GET", &suffix, &[], "").await.status, status, "{condition}");
    }
}
