//! Versions of objects, and delete markers.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn who_asks_for_a_deleted_object_is_told_which_version_says_so() {
    let owner = Owner::new().await;
    owner.enable_versions().await;
    owner.put("a", &[], "0123456789").await;
    let marker = owner.ask("DELETE", "/a", &[], "").await.header("x-amz-version-id").to_owned();
    for (rest, status, allowed) in
        [("/a".to_owned(), 404, ""), (format!("/a?versionId={marker}"), 405, "DELETE")]
    {
        for method in ["GET", "HEAD"] {
            let answer = owner.ask(method, &rest, &[], "").await;
            assert_eq!((answer.status, answer.header("allow")), (status, allowed), "{method} {rest}");
            assert_eq!(answer.header("x-amz-version-id"), marker, "{method} {rest}");
            assert_eq!(answer.header("x-amz-delete-marker"), "true", "{method} {rest}");
            assert_eq!(answer.headers.contains_key("last-modified"), status == 405, "{method} {rest}");
        }
    }
    assert_eq!(owner.ask("GET", "/b", &[], "").await.header("x-amz-delete-marker"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_and_deletions_are_told_in_their_order() {
    let owner = Owner::new().await;
    owner.enable_versions().await;
    for (key, is_there) in [("a", true), ("a", false), ("a", true), ("a", false), ("b", true)] {
        if is_there {
            owner.put(key, &[], "").await;
        } else {
            assert_eq!(owner.ask("DELETE", &format!("/{key}"), &[], "").await.status, 204);
        }
    }
    let listed = owner.ask("GET", "?versions", &[], "").await.text;
    let kinds = listed.split('<').filter_map(|element| match element {
        "DeleteMarker>" => Some('-'),
        "Version>" => Some('+'),
        _ => None,
    });
    assert_eq!(kinds.collect::<String>(), "-+-++", "{listed}");
    assert!(listed.ends_with("</ListVersionsResult>"), "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn object_that_is_named_twice_is_deleted_once() {
    let owner = Owner::new().await;
    owner.enable_versions().await;
    owner.put("a", &[], "").await;
    let named = "<Object><Key>a</Key></Object>".repeat(2);
    let deleted = owner.ask("POST", "?delete", &[], &format!("<Delete>{named}</Delete>")).await;
    assert_eq!(deleted.text.matches("<Deleted>").count(), 1, "{}", deleted.text);
    let listed = owner.ask("GET", "?versions", &[], "").await;
    assert_eq!(listed.text.matches("<DeleteMarker>").count(), 1, "{}", listed.text);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_object_of_many_is_deleted_only_if_it_is_as_its_client_wants_it() {
    let owner = Owner::new().await;
    owner.put("a", &[], "0123456789").await;
    let long = format!("<Key>{}</Key>", "k".repeat(1_025));
    for (object, told) in [
        ("<Key>a</Key><ETag>\"0\"</ETag>", "<Code>PreconditionFailed</Code>"),
        ("<Key>a</Key><Size>5</Size>", "<Code>PreconditionFailed</Code>"),
        ("<Key></Key>", "<Code>UserKeyMustBeSpecified</Code>"),
        (&*long, "<Code>KeyTooLongError</Code>"),
        ("<Key>a</Key><ETag>*</ETag>", "<Deleted><Key>a</Key></Deleted>"),
        ("<Key>a</Key><ETag>*</ETag>", "<Code>NoSuchKey</Code>"),
    ] {
        let document = format!("<Delete><Object>{object}</Object></Delete>");
        let answer = owner.ask("POST", "?delete", &[], &document).await;
        assert_eq!(answer.status, 200, "{object}: {}", answer.text);
        assert!(answer.text.contains(told), "{object}: {}", answer.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_versions_are_for_those_who_may_read_them_however_their_parameter_is_written() {
    let owner = Owner::new().await;
    owner.enable_versions().await;
    owner.put("a", &[], "old").await;
    let old = owner.ask("HEAD", "/a", &[], "").await.header("x-amz-version-id").to_owned();
    owner.put("a", &[], "new").await;
    let policy = r#"{"Statement": {"Effect": "Allow", "Principal": {"AWS": "200000000002"},
        "Action": ["s3:GetObject", "s3:DeleteObject"], "Resource": "arn:aws:s3:::photos/*"}}"#;
    assert_eq!(owner.ask("PUT", "?policy", &[], policy).await.status, 204);
    for (method, query, status) in [
        ("GET", String::new(), 200),
        ("GET", format!("?versionId={old}"), 403),
        ("GET", format!("?version%49d={old}"), 403),
        ("DELETE", format!("?%76ersionId={old}"), 403),
    ] {
        let uri = format!("/{BUCKET}/a{query}");
        let answer = owner.ask_as(Identity::of_project("other"), method, &uri, (&[], "")).await;
        assert_eq!(answer.status, status, "{method} {query}: {}", answer.text);
    }
}
