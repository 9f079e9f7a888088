//! Object Lock, and bucket policies that restrict it.

use time::{Duration, format_description::well_known::Rfc3339};

use super::*;

/// Denies retention beyond ten days, compliance mode, and the removal of a legal hold.
const POLICY: &str = r#"{"Statement": [
    {"Effect": "Deny", "Principal": "*", "Action": ["s3:PutObject", "s3:PutObjectRetention"],
        "Resource": "arn:aws:s3:::photos/*",
        "Condition": {"NumericGreaterThan": {"s3:object-lock-remaining-retention-days": "10"}}},
    {"Effect": "Deny", "Principal": "*", "Action": ["s3:PutObject", "s3:PutObjectRetention"],
        "Resource": "arn:aws:s3:::photos/*", "Condition": {"StringEquals": {"s3:object-lock-mode": "COMPLIANCE"}}},
    {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObjectLegalHold",
        "Resource": "arn:aws:s3:::photos/*", "Condition": {"StringEquals": {"s3:object-lock-legal-hold": "OFF"}}}
]}"#;

#[tokio::test(flavor = "multi_thread")]
async fn policy_restricts_locks_on_new_and_existing_objects() {
    let owner = Owner::new().await;
    let versions = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let locks =
        "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
    for (query, data, status) in
        [("?versioning", versions, 200), ("?object-lock", locks, 200), ("?policy", POLICY, 204)]
    {
        let response = owner.send("PUT", query, &[], data).await;
        assert_eq!(response.status, status, "{query}: {}", response.text);
    }
    owner.put("a", &[], "").await;
    for (mode, days, status) in
        [("GOVERNANCE", 5, 200), ("GOVERNANCE", 10, 200), ("GOVERNANCE", 20, 403), ("COMPLIANCE", 5, 403)]
    {
        let until = (OffsetDateTime::now_utc() + Duration::days(days)).format(&Rfc3339).unwrap();
        let headers = [("x-amz-object-lock-mode", mode), ("x-amz-object-lock-retain-until-date", &*until)];
        let response = owner.send("PUT", "/b", &headers, "").await;
        assert_eq!(response.status, status, "{headers:?}: {}", response.text);
        let body =
            format!("<Retention><Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>");
        let response = owner.send("PUT", "/a?retention", &[], &body).await;
        assert_eq!(response.status, status, "{body}: {}", response.text);
    }
    for (hold, status) in [("ON", 200), ("OFF", 403)] {
        let body = format!("<LegalHold><Status>{hold}</Status></LegalHold>");
        let response = owner.send("PUT", "/a?legal-hold", &[], &body).await;
        assert_eq!(response.status, status, "{body}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_headers_are_rejected_without_bucket_object_lock() {
    let owner = Owner::new().await;
    owner.put("a", &[], "").await;
    let legal_hold = ("x-amz-object-lock-legal-hold", "ON");
    let source = ("x-amz-copy-source", "photos/a");
    for (method, suffix, headers) in [
        ("PUT", "/b", &[legal_hold][..]),
        ("PUT", "/b", &[legal_hold, source]),
        ("POST", "/b?uploads", &[legal_hold]),
    ] {
        let response = owner.send(method, suffix, headers, "").await;
        let has_message = response.text.contains("Bucket is missing Object Lock Configuration");
        assert!(response.status == 400 && has_message, "{method} {suffix} {headers:?}: {}", response.text);
    }
}
