//! Copies of objects.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn self_copy_requires_a_change() {
    let owner = Owner::new().await;
    owner.put("a", &[("x-amz-meta-a", "1")], "0123456789").await;
    let source = ("x-amz-copy-source", "/photos/a");
    assert_eq!(owner.send("PUT", "/a", &[source], "").await.status, 400);
    for change in [("x-amz-server-side-encryption", "AES256"), ("x-amz-storage-class", "STANDARD")] {
        let response = owner.send("PUT", "/a", &[source, change], "").await;
        assert_eq!(response.status, 200, "{change:?}: {}", response.text);
        let response = owner.send("GET", "/a", &[], "").await;
        assert_eq!((&*response.text, response.header("x-amz-meta-a")), ("0123456789", "1"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copying_tags_requires_permission_to_read_them() {
    let owner = Owner::new().await;
    let other = || Identity::for_project("other");
    owner.put("plain", &[], "0123456789").await;
    owner.put("tagged", &[("x-amz-tagging", "team=a")], "0123456789").await;
    assert_eq!(owner.send_as(other(), "PUT", "/copies", (&[], "")).await.status, 200);
    let replace_tags = ("x-amz-tagging-directive", "REPLACE");
    for (actions, status) in [(r#""s3:GetObject""#, 403), (r#"["s3:GetObject", "s3:GetObjectTagging"]"#, 200)]
    {
        let policy = format!(
            r#"{{"Statement": {{"Effect": "Allow", "Principal": {{"AWS": "200000000002"}}, "Action": {actions},
            "Resource": "arn:aws:s3:::photos/*"}}}}"#
        );
        assert_eq!(owner.send("PUT", "?policy", &[], &policy).await.status, 204);
        let plain = ("x-amz-copy-source", "/photos/plain");
        let tagged = ("x-amz-copy-source", "/photos/tagged");
        for (headers, status) in
            [(&[plain][..], 200), (&[tagged, replace_tags][..], 200), (&[tagged][..], status)]
        {
            let response = owner.send_as(other(), "PUT", "/copies/a", (headers, "")).await;
            assert_eq!(response.status, status, "{headers:?} {actions}: {}", response.text);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_is_authorized_with_its_effective_tags() {
    let owner = Owner::new().await;
    owner.put("plain", &[], "0123456789").await;
    let policy = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject",
        "Resource": "arn:aws:s3:::photos/*",
        "Condition": {"StringNotEquals": {"s3:RequestObjectTag/team": "a"}}}}"#;
    assert_eq!(owner.send("PUT", "?policy", &[], policy).await.status, 204);
    // Without the directive, a copy has the tags of its source.
    let source = ("x-amz-copy-source", "/photos/plain");
    let tag = ("x-amz-tagging", "team=a");
    for (headers, status) in [
        (&[source][..], 403),
        (&[source, tag], 403),
        (&[source, tag, ("x-amz-tagging-directive", "REPLACE")], 200),
    ] {
        let response = owner.send("PUT", "/copy", headers, "").await;
        assert_eq!(response.status, status, "{headers:?}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_honors_destination_preconditions() {
    let owner = Owner::new().await;
    owner.put("a", &[], "new").await;
    let etag = owner.put("b", &[], "old").await;
    let source = ("x-amz-copy-source", "photos/a");
    for (key, condition, status) in [
        ("b", ("if-none-match", "*"), 412),
        ("b", ("if-match", "\"0\""), 412),
        ("b", ("if-match", &*etag), 200),
        ("c", ("if-none-match", "*"), 200),
        ("d", ("if-match", "*"), 404),
    ] {
        let response = owner.send("PUT", &format!("/{key}"), &[source, condition], "").await;
        assert_eq!(response.status, status, "{key} {condition:?}: {}", response.text);
        let expected = if status == 412 { "old" } else { "new" };
        assert!(
            status == 404 || owner.send("GET", &format!("/{key}"), &[], "").await.text == expected,
            "{key}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_marker_cannot_be_copied() {
    let owner = Owner::new().await;
    owner.enable_versioning().await;
    owner.put("a", &[], "0123456789").await;
    let marker = owner.send("DELETE", "/a", &[], "").await.header("x-amz-version-id").to_owned();
    for (source, status) in [(format!("photos/a?versionId={marker}"), 400), ("photos/a".to_owned(), 404)] {
        let response = owner.send("PUT", "/b", &[("x-amz-copy-source", &*source)], "").await;
        assert_eq!(response.status, status, "{source}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_source_is_404_only_with_list_permission() {
    let owner = Owner::new().await;
    let other = || Identity::for_project("other");
    assert_eq!(owner.send_as(other(), "PUT", "/copies", (&[], "")).await.status, 200);
    let source = ("x-amz-copy-source", "/photos/nothing");
    for (action, resource, status) in [("s3:GetObject", "photos/*", 403), ("s3:*", "photos*", 404)] {
        let policy = format!(
            r#"{{"Statement": {{"Effect": "Allow", "Principal": {{"AWS": "200000000002"}}, "Action": "{action}",
            "Resource": "arn:aws:s3:::{resource}"}}}}"#
        );
        assert_eq!(owner.send("PUT", "?policy", &[], &policy).await.status, 204);
        let response = owner.send_as(other(), "PUT", "/copies/a", (&[source], "")).await;
        assert_eq!(response.status, status, "{action}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_metadata_keeps_the_stored_data() {
    let owner = Owner::new().await;
    owner.cluster.settled().await;
    let bucket = owner.objects.catalog.fetch_bucket(BUCKET).await.unwrap().unwrap();
    let stored = async || owner.objects.head(&bucket, "a").await.unwrap().details.stored;
    let data = "x".repeat(30_000);
    for encryption in [None, Some(("x-amz-server-side-encryption", "AES256"))] {
        owner.put("a", encryption.as_slice(), &data).await;
        let original = stored().await;
        let mut headers = vec![
            ("x-amz-copy-source", "/photos/a"),
            ("x-amz-metadata-directive", "REPLACE"),
            ("x-amz-meta-a", "2"),
        ];
        headers.extend(encryption);

        owner.put("a", &headers, "").await;

        assert_eq!(original.len(), 1);
        assert_eq!(stored().await, original);
        let response = owner.send("GET", "/a", &[], "").await;
        assert_eq!(response.header("x-amz-meta-a"), "2");
        assert!(response.text == data);
    }
}
