//! Full, ranged and conditional reads.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn get_and_head_report_partial_content() {
    let owner = Owner::new().await;
    owner.put("a", &[], "0123456789").await;
    owner.put("empty", &[], "").await;
    for (suffix, range, status, content_range, data) in [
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
            let response = owner.send(method, suffix, headers, "").await;
            let actual = (response.status, response.header("content-range"));
            assert_eq!(actual, (status, content_range), "{method} {suffix} {range}");
            if method == "GET" && status < 300 {
                assert_eq!(response.text, data, "{suffix} {range}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_if_range_returns_whole_object() {
    let owner = Owner::new().await;
    let etag = owner.put("a", &[], "0123456789").await;
    let modified = owner.send("HEAD", "/a", &[], "").await.header("last-modified").to_owned();
    for (validator, status) in
        [(&*etag, 206), (&*modified, 206), ("\"0\"", 200), ("Thu, 01 Jan 1970 00:00:00 GMT", 200)]
    {
        let response = owner.send("GET", "/a", &[("range", "bytes=5-"), ("if-range", validator)], "").await;
        assert_eq!(response.status, status, "{validator}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn not_modified_carries_cache_headers() {
    let owner = Owner::new().await;
    let etag = owner.put("a", &[("cache-control", "max-age=60")], "0123456789").await;
    let response = owner.send("GET", "/a", &[("if-none-match", &*etag)], "").await;
    assert_eq!((response.status, &*response.text), (304, ""));
    assert_eq!((response.header("etag"), response.header("cache-control")), (&*etag, "max-age=60"));
    assert!(response.headers.contains_key("last-modified"));
}

#[tokio::test(flavor = "multi_thread")]
async fn response_overrides_require_a_signature() {
    let owner = Owner::new().await;
    owner.put("a", &[("content-type", "text/plain")], "0123456789").await;
    let paths = ["/a?response-content-type=text%2Fhtml", "/a"];
    for method in ["GET", "HEAD"] {
        let requests = paths.map(|path| owner.send(method, path, &[], ""));
        let responses = futures::future::join_all(requests).await;
        let content_types: Vec<_> =
            responses.iter().map(|response| response.header("content-type")).collect();
        assert_eq!(content_types, ["text/html", "text/plain"], "{method}");
    }
    let policy = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::photos/*"}}"#;
    assert_eq!(owner.send("DELETE", "?publicAccessBlock", &[], "").await.status, 204);
    assert_eq!(owner.send("PUT", "?policy", &[], policy).await.status, 204);
    for (path, status) in paths.into_iter().zip([400, 200]) {
        let uri = format!("/{BUCKET}{path}");
        let response = owner.send_as(Identity::default(), "GET", &uri, (&[], "")).await;
        assert_eq!(response.status, status, "{path}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sse_c_object_reads_require_the_key() {
    let owner = Owner::new().await;
    let key = [
        ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
        ("x-amz-server-side-encryption-customer-key", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="),
        ("x-amz-server-side-encryption-customer-key-md5", "cLyPS3KoaSFGi/joRB3OUQ=="),
    ];
    owner.put("a", &key, "0123456789").await;
    let attributes = [("x-amz-object-attributes", "ObjectSize")];
    let with_key = [&attributes[..], &key[..]].concat();
    for (method, suffix) in [("GET", "/a"), ("HEAD", "/a"), ("GET", "/a?attributes")] {
        for (headers, status) in [(&attributes[..], 400), (&with_key[..], 200)] {
            let response = owner.send(method, suffix, headers, "").await;
            assert_eq!(response.status, status, "{method} {suffix}: {}", response.text);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn get_attributes_returns_only_requested_attributes() {
    let owner = Owner::new().await;
    let etag = owner.put("a", &[], "0123456789").await;
    let etag = format!("<ETag>{}</ETag>", etag.trim_matches('"'));
    let size = "<ObjectSize>10</ObjectSize>";
    for (attributes, has_etag, has_size) in
        [("ETag", true, false), ("ObjectSize", false, true), ("ETag,ObjectSize", true, true)]
    {
        let response =
            owner.send("GET", "/a?attributes", &[("x-amz-object-attributes", attributes)], "").await;
        assert_eq!(
            (response.status, response.header("content-type")),
            (200, "application/xml"),
            "{attributes}"
        );
        let actual = (response.text.contains(&etag), response.text.contains(size));
        assert_eq!(actual, (has_etag, has_size), "{attributes}: {}", response.text);
    }
}
