//! Verification and normalization of XML and JSON request bodies.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use lightningstor_sigv4::Algorithm;

use super::*;
use crate::storage::digests::compute;

const TAGS: &str = "<Tagging><TagSet><Tag><Key>team</Key><Value>a</Value></Tag></TagSet></Tagging>";
const POLICY: &str = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject",
    "Resource": "arn:aws:s3:::photos/&#128512;"}}"#;
const DELETE: &str = "<Delete><Object><Key>a</Key></Object></Delete>";

fn base64_digest(algorithm: Algorithm, document: &str) -> String {
    STANDARD.encode(compute(algorithm, document.as_bytes()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn body_with_wrong_checksum_changes_nothing() {
    let owner = Owner::new().await;
    owner.put("a", &[], "").await;
    let rules = one_rule("<Status>Enabled</Status><Filter></Filter><Expiration><Days>1</Days></Expiration>");
    let documents = [
        ("PUT", "?lifecycle", &*rules),
        ("PUT", "?tagging", TAGS),
        ("PUT", "/a?tagging", TAGS),
        ("PUT", "?policy", POLICY),
        ("POST", "?delete", DELETE),
    ];
    for (method, suffix, document) in documents {
        for (header, value, code) in [
            ("content-md5", &*base64_digest(Algorithm::Md5, "other"), "BadDigest"),
            ("content-md5", "other", "InvalidDigest"),
            ("x-amz-checksum-crc32", &*base64_digest(Algorithm::Crc32, "other"), "BadDigest"),
            ("x-amz-checksum-sha256", &*base64_digest(Algorithm::Sha256, "other"), "BadDigest"),
            ("x-amz-checksum-sha256", "other", "InvalidRequest"),
        ] {
            let response = owner.send(method, suffix, &[(header, value)], document).await;
            assert_eq!(response.status, 400, "{suffix} {header}: {value}: {}", response.text);
            let code = format!("<Code>{code}</Code>");
            assert!(response.text.contains(&code), "{suffix} {header}: {}", response.text);
        }
    }
    for (suffix, status) in [("?lifecycle", 404), ("?tagging", 404), ("?policy", 404), ("/a", 200)] {
        assert_eq!(owner.send("GET", suffix, &[], "").await.status, status, "{suffix}");
    }
    assert!(!owner.send("GET", "/a?tagging", &[], "").await.text.contains("team"));
    for (method, suffix, document) in documents {
        let md5 = base64_digest(Algorithm::Md5, document);
        let crc = base64_digest(Algorithm::Crc32, document);
        let headers = [("content-md5", &*md5), ("x-amz-checksum-crc32", &*crc)];
        let response = owner.send(method, suffix, &headers, document).await;
        assert!(response.status < 300, "{suffix}: {}", response.text);
    }
    assert_eq!(owner.send("GET", "?policy", &[], "").await.text, POLICY);
    assert_eq!(owner.send("GET", "/a", &[], "").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn trailing_checksum_of_document_is_verified() {
    let owner = Owner::new().await;
    owner.put("a", &[], "").await;
    owner.make_public().await;
    let bytes = DELETE.len().to_string();
    let headers = [
        ("x-amz-content-sha256", "STREAMING-UNSIGNED-PAYLOAD-TRAILER"),
        ("x-amz-decoded-content-length", &*bytes),
        ("x-amz-trailer", "x-amz-checksum-crc32"),
    ];
    for (checksummed_text, status, expected_text) in
        [("other", 400, "<Code>BadDigest</Code>"), (DELETE, 200, "<Deleted><Key>a</Key></Deleted>")]
    {
        let sum = base64_digest(Algorithm::Crc32, checksummed_text);
        let body = format!("{:x}\r\n{DELETE}\r\n0\r\nx-amz-checksum-crc32:{sum}\r\n\r\n", DELETE.len());
        let response = owner.send_anonymous("POST", "?delete", &headers, &body).await;
        assert_eq!(response.status, status, "{}", response.text);
        assert!(response.text.contains(expected_text), "{}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_accepts_character_references_and_rejects_cdata() {
    let owner = Owner::new().await;
    for (name, status) in [
        ("\u{1f600}", 200),
        ("&#128512;", 200),
        ("&#x1F600;", 200),
        ("&#x110000;", 400),
        ("&#xFFFF;", 400),
        ("<![CDATA[\u{1f600}]]>", 400),
    ] {
        owner.put("%F0%9F%98%80", &[], "").await;
        let document = format!("<Delete><Object><Key>{name}</Key></Object></Delete>");
        let response = owner.send("POST", "?delete", &[], &document).await;
        assert_eq!(response.status, status, "{name}: {}", response.text);
        assert!(
            status == 200 || response.text.contains("<Code>MalformedXML</Code>"),
            "{name}: {}",
            response.text
        );
        let get_response = owner.send("GET", "/%F0%9F%98%80", &[], "").await;
        assert_eq!(get_response.status == 200, status == 400, "{name}");
    }
}
