//! Versions of objects, and delete markers.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn read_of_deleted_object_reports_delete_marker() {
    let owner = Owner::new().await;
    owner.enable_versioning().await;
    owner.put("a", &[], "0123456789").await;
    let marker = owner.send("DELETE", "/a", &[], "").await.header("x-amz-version-id").to_owned();
    for (suffix, status, allowed) in
        [("/a".to_owned(), 404, ""), (format!("/a?versionId={marker}"), 405, "DELETE")]
    {
        for method in ["GET", "HEAD"] {
            let response = owner.send(method, &suffix, &[], "").await;
            assert_eq!((response.status, response.header("allow")), (status, allowed), "{method} {suffix}");
            assert_eq!(response.header("x-amz-version-id"), marker, "{method} {suffix}");
            assert_eq!(response.header("x-amz-delete-marker"), "true", "{method} {suffix}");
            assert_eq!(response.headers.contains_key("last-modified"), status == 405, "{method} {suffix}");
        }
    }
    assert_eq!(owner.send("GET", "/b", &[], "").await.header("x-amz-delete-marker"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_interleaves_versions_and_delete_markers() {
    let owner = Owner::new().await;
    owner.enable_versioning().await;
    for (key, is_put) in [("a", true), ("a", false), ("a", true), ("a", false), ("b", true)] {
        if is_put {
            owner.put(key, &[], "").await;
        } else {
            assert_eq!(owner.send("DELETE", &format!("/{key}"), &[], "").await.status, 204);
        }
    }
    let listing = owner.send("GET", "?versions", &[], "").await.text;
    let kinds = listing.split('<').filter_map(|element| match element {
        "DeleteMarker>" => Some('-'),
        "Version>" => Some('+'),
        _ => None,
    });
    assert_eq!(kinds.collect::<String>(), "-+-++", "{listing}");
    assert!(listing.ends_with("</ListVersionsResult>"), "{listing}");
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_key_in_batch_is_deleted_once() {
    let owner = Owner::new().await;
    owner.enable_versioning().await;
    owner.put("a", &[], "").await;
    let entries = "<Object><Key>a</Key></Object>".repeat(2);
    let deleted = owner.send("POST", "?delete", &[], &format!("<Delete>{entries}</Delete>")).await;
    assert_eq!(deleted.text.matches("<Deleted>").count(), 1, "{}", deleted.text);
    let listing = owner.send("GET", "?versions", &[], "").await;
    assert_eq!(listing.text.matches("<DeleteMarker>").count(), 1, "{}", listing.text);
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_delete_checks_each_key_and_precondition() {
    let owner = Owner::new().await;
    owner.put("a", &[], "0123456789").await;
    let long = format!("<Key>{}</Key>", "k".repeat(1_025));
    for (object, expected_text) in [
        ("<Key>a</Key><ETag>\"0\"</ETag>", "<Code>PreconditionFailed</Code>"),
        ("<Key>a</Key><Size>5</Size>", "<Code>PreconditionFailed</Code>"),
        ("<Key></Key>", "<Code>UserKeyMustBeSpecified</Code>"),
        (&*long, "<Code>KeyTooLongError</Code>"),
        ("<Key>a</Key><ETag>*</ETag>", "<Deleted><Key>a</Key></Deleted>"),
        ("<Key>a</Key><ETag>*</ETag>", "<Code>NoSuchKey</Code>"),
    ] {
        let document = format!("<Delete><Object>{object}</Object></Delete>");
        let response = owner.send("POST", "?delete", &[], &document).await;
        assert_eq!(response.status, 200, "{object}: {}", response.text);
        assert!(response.text.contains(expected_text), "{object}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn percent_encoded_version_id_requires_version_permission() {
    let owner = Owner::new().await;
    owner.enable_versioning().await;
    owner.put("a", &[], "old").await;
    let old = owner.send("HEAD", "/a", &[], "").await.header("x-amz-version-id").to_owned();
    owner.put("a", &[], "new").await;
    let policy = r#"{"Statement": {"Effect": "Allow", "Principal": {"AWS": "200000000002"},
        "Action": ["s3:GetObject", "s3:DeleteObject"], "Resource": "arn:aws:s3:::photos/*"}}"#;
    assert_eq!(owner.send("PUT", "?policy", &[], policy).await.status, 204);
    for (method, query, status) in [
        ("GET", String::new(), 200),
        ("GET", format!("?versionId={old}"), 403),
        ("GET", format!("?version%49d={old}"), 403),
        ("DELETE", format!("?%76ersionId={old}"), 403),
    ] {
        let uri = format!("/{BUCKET}/a{query}");
        let response = owner.send_as(Identity::for_project("other"), method, &uri, (&[], "")).await;
        assert_eq!(response.status, status, "{method} {query}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn last_page_of_versions_is_not_truncated() {
    let owner = Owner::new().await;
    owner.enable_versioning().await;
    owner.put("a", &[], "old").await;
    owner.put("a", &[], "new").await;
    for (max_keys, is_truncated) in [(1, true), (2, false), (3, false)] {
        let listing = owner.send("GET", &format!("?versions&max-keys={max_keys}"), &[], "").await.text;
        assert!(listing.contains(&format!("<IsTruncated>{is_truncated}<")), "{listing}");
        assert_eq!(listing.contains("<NextKeyMarker>"), is_truncated, "{listing}");
    }
}
