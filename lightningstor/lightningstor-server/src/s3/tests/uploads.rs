//! Multipart uploads.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn complete_verifies_declared_size_and_checksums() {
    let owner = Owner::new().await;
    let crc64 = ("x-amz-checksum-algorithm", "CRC64NVME");
    let created = owner.send("POST", "/a/b?uploads", &[crc64], "").await.text;
    let id = created.split("<UploadId>").nth(1).and_then(|rest| rest.split('<').next()).unwrap();
    let part = owner.send("PUT", &format!("/a/b?partNumber=1&uploadId={id}"), &[], "123456789").await;
    assert_eq!(part.header("x-amz-checksum-crc64nvme"), "rosUhgp5mIg=");
    let parts = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber></Part></CompleteMultipartUpload>";
    for (header, status, expected_text) in [
        (("x-amz-mp-object-size", "10"), 400, "<Code>InvalidRequest</Code>"),
        (("content-md5", "AAAAAAAAAAAAAAAAAAAAAA=="), 400, "<Code>BadDigest</Code>"),
        (("x-amz-checksum-crc64nvme", "AAAAAAAAAAA="), 400, "<Code>BadDigest</Code>"),
        (("x-amz-checksum-crc32", "y/Q5Jg=="), 400, "<Code>BadDigest</Code>"),
        (
            ("x-amz-checksum-crc64nvme", "rosUhgp5mIg="),
            200,
            "<Location>http://s3.example.com/photos/a/b</Location>",
        ),
    ] {
        let response = owner.send("POST", &format!("/a/b?uploadId={id}"), &[header], parts).await;
        assert_eq!(response.status, status, "{header:?}: {}", response.text);
        assert!(response.text.contains(expected_text), "{header:?}: {}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_complete_requires_same_parts() {
    let owner = Owner::new().await;
    let created = owner.send("POST", "/a?uploads", &[], "").await.text;
    let id = created.split("<UploadId>").nth(1).and_then(|rest| rest.split('<').next()).unwrap();
    let part = owner.send("PUT", &format!("/a?partNumber=2&uploadId={id}"), &[], "123456789").await;
    let etag = part.header("etag");
    let other = format!("\"{}\"", "0".repeat(32));
    for (number, etag, status) in
        [(2, etag, 200), (2, etag, 200), (2, "", 200), (1, etag, 404), (2, &*other, 404), (2, "\"zz\"", 404)]
    {
        let etag = if etag.is_empty() { String::new() } else { format!("<ETag>{etag}</ETag>") };
        let part = format!("<Part><PartNumber>{number}</PartNumber>{etag}</Part>");
        let parts = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
        let response = owner.send("POST", &format!("/a?uploadId={id}"), &[], &parts).await;
        assert_eq!(response.status, status, "{part}: {}", response.text);
        assert!(status == 200 || response.text.contains("<Code>NoSuchUpload</Code>"), "{}", response.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_listing_reports_each_common_prefix_once() {
    let owner = Owner::new().await;
    for key in ["a/1", "a/2", "b", "b", "c/1", "c/2/3"] {
        assert_eq!(owner.send("POST", &format!("/{key}?uploads"), &[], "").await.status, 200);
    }
    let pages: [(usize, &[&[&str]]); 2] =
        [(1, &[&["a/"], &["b"], &["b"], &["c/"]]), (2, &[&["a/", "b"], &["b", "c/"]])];
    for (max_uploads, expected_pages) in pages {
        let mut marker = String::new();
        for page in expected_pages {
            let query = format!("?uploads&delimiter=/&max-uploads={max_uploads}{marker}");
            let text = owner.send("GET", &query, &[], "").await.text;
            let values_of = |name: &str| -> Vec<String> {
                let parts = text.split(name).skip(1);
                parts.filter_map(|part| part.split('<').next()).map(str::to_owned).collect()
            };
            let mut entries = [values_of("<CommonPrefixes><Prefix>"), values_of("<Key>")].concat();
            entries.sort_unstable();
            assert_eq!(entries, *page, "{query}: {text}");
            let next = values_of("<NextKeyMarker>").concat();
            let id = values_of("<NextUploadIdMarker>").concat();
            marker = format!("&key-marker={next}&upload-id-marker={id}");
        }
        assert_eq!(marker, "&key-marker=&upload-id-marker=", "unexpected extra page");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn multipart_upload_accepts_form_content_type() {
    let owner = Owner::new().await;
    let content_type = "multipart/form-data; boundary=b";
    let created = owner.send("POST", "/a?uploads", &[("content-type", content_type)], "").await.text;
    let id = created.split("<UploadId>").nth(1).and_then(|rest| rest.split('<').next()).unwrap();
    owner.send("PUT", &format!("/a?partNumber=1&uploadId={id}"), &[], "--b--").await;
    let parts = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber></Part></CompleteMultipartUpload>";
    let completed =
        owner.send("POST", &format!("/a?uploadId={id}"), &[("content-type", content_type)], parts).await;
    assert_eq!(completed.status, 200, "{}", completed.text);
    let response = owner.send("GET", "/a", &[], "").await;
    assert_eq!((&*response.text, response.header("content-type")), ("--b--", content_type));
}
