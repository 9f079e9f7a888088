//! Objects as they are read, whole and in part.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn part_of_an_object_is_told_as_one_by_get_and_head() {
    let owner = Owner::new().await;
    owner.put("a", &[], "0123456789").await;
    owner.put("empty", &[], "").await;
    for (rest, range, status, content_range, data) in [
        ("/a", "", 200, "", "0123456789"),
        ("/a", "bytes=2-4", 206, "bytes 2-4/10", "234"),
        ("/a", "bytes=-20", 206, "bytes 0-9/10", "0123456789"),
        ("/a?partNumber=1", "", 206, "bytes 0-9/10", "0123456789"),
        ("/a?partNumber=2", "", 416, "", ""),
        ("/a", "bytes=10-", 416, "bytes */10", ""),
        ("/empty", "", 200, "", ""),
        ("/empty?partNumber=1", "", 200, "", ""),
        ("/empty", "bytes=-5", 416, "bytes */0", ""),
    ] {
        for method in ["GET", "HEAD"] {
            let headers = [("range", range)];
            let headers = if range.is_empty() { &[][..] } else { &headers[..] };
            let answer = owner.ask(method, rest, headers, "").await;
            let found = (answer.status, answer.header("content-range"));
            assert_eq!(found, (status, content_range), "{method} {rest} {range}");
            if method == "GET" && status < 300 {
                assert_eq!(answer.text, data, "{rest} {range}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn download_goes_on_only_with_the_object_that_it_began_with() {
    let owner = Owner::new().await;
    let etag = owner.put("a", &[], "0123456789").await;
    let modified = owner.ask("HEAD", "/a", &[], "").await.header("last-modified").to_owned();
    for (known, status) in
        [(&*etag, 206), (&*modified, 206), ("\"0\"", 200), ("Thu, 01 Jan 1970 00:00:00 GMT", 200)]
    {
        let answer = owner.ask("GET", "/a", &[("range", "bytes=5-"), ("if-range", known)], "").await;
        assert_eq!(answer.status, status, "{known}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cache_is_told_how_long_the_object_is_good_that_it_has() {
    let owner = Owner::new().await;
    let etag = owner.put("a", &[("cache-control", "max-age=60")], "0123456789").await;
    let answer = owner.ask("GET", "/a", &[("if-none-match", &*etag)], "").await;
    assert_eq!((answer.status, &*answer.text), (304, ""));
    assert_eq!((answer.header("etag"), answer.header("cache-control")), (&*etag, "max-age=60"));
    assert!(answer.headers.contains_key("last-modified"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_who_signs_chooses_headers_of_the_answer() {
    let owner = Owner::new().await;
    owner.put("a", &[("content-type", "text/plain")], "0123456789").await;
    let links = ["/a?response-content-type=text%2Fhtml", "/a"];
    for method in ["GET", "HEAD"] {
        let told = links.map(|link| owner.ask(method, link, &[], ""));
        let told = futures::future::join_all(told).await;
        let told: Vec<_> = told.iter().map(|answer| answer.header("content-type")).collect();
        assert_eq!(told, ["text/html", "text/plain"], "{method}");
    }
    let policy = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::photos/*"}}"#;
    assert_eq!(owner.ask("DELETE", "?publicAccessBlock", &[], "").await.status, 204);
    assert_eq!(owner.ask("PUT", "?policy", &[], policy).await.status, 204);
    for (link, status) in links.into_iter().zip([400, 200]) {
        let uri = format!("/{BUCKET}{link}");
        let answer = owner.ask_as(Identity::default(), "GET", &uri, (&[], "")).await;
        assert_eq!(answer.status, status, "{link}: {}", answer.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_told_of_an_object_without_the_key_that_its_client_has_brought() {
    let owner = Owner::new().await;
    let key = [
        ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
        ("x-amz-server-side-encryption-customer-key", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="),
        ("x-amz-server-side-encryption-customer-key-md5", "cLyPS3KoaSFGi/joRB3OUQ=="),
    ];
    owner.put("a", &key, "0123456789").await;
    let wanted = [("x-amz-object-attributes", "ObjectSize")];
    let with_key = [&wanted[..], &key[..]].concat();
    for (method, rest) in [("GET", "/a"), ("HEAD", "/a"), ("GET", "/a?attributes")] {
        for (headers, status) in [(&wanted[..], 400), (&with_key[..], 200)] {
            let answer = owner.ask(method, rest, headers, "").await;
            assert_eq!(answer.status, status, "{method} {rest}: {}", answer.text);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn attributes_of_an_object_are_those_that_are_asked_for() {
    let owner = Owner::new().await;
    let etag = owner.put("a", &[], "0123456789").await;
    let (etag, size) = (format!("<ETag>{}</ETag>", etag.trim_matches('"')), "<ObjectSize>10</ObjectSize>");
    for (wanted, has_etag, has_size) in
        [("ETag", true, false), ("ObjectSize", false, true), ("ETag,ObjectSize", true, true)]
    {
        let answer = owner.ask("GET", "/a?attributes", &[("x-amz-object-attributes", wanted)], "").await;
        assert_eq!((answer.status, answer.header("content-type")), (200, "application/xml"), "{wanted}");
        let found = (answer.text.contains(&etag), answer.text.contains(size));
        assert_eq!(found, (has_etag, has_size), "{wanted}: {}", answer.text);
    }
}
