//! Tests of form uploads as browsers and libraries send them, from request to response.

use bytes::Bytes;
use futures::{TryStreamExt as _, stream};
use http::{
    Response, StatusCode,
    header::{ETAG, HOST, LOCATION, REFERER},
};
use s3s::dto::StreamingBlob;

use super::*;

/// The client's name, the `Content-Type` and the body. The test converts the line endings to CRLF.
const CLIENT_FORMS: [(&str, &str, &str); 6] = [
    (
        "Chrome",
        "multipart/form-data; boundary=----WebKitFormBoundaryePkpFF7tjBAqx29L",
        r#"------WebKitFormBoundaryePkpFF7tjBAqx29L
Content-Disposition: form-data; name="key"

ann/${filename}
------WebKitFormBoundaryePkpFF7tjBAqx29L
Content-Disposition: form-data; name="Content-Type"

text/plain
------WebKitFormBoundaryePkpFF7tjBAqx29L
Content-Disposition: form-data; name="file"; filename="Müller.txt"
Content-Type: text/plain

hello
world
------WebKitFormBoundaryePkpFF7tjBAqx29L
Content-Disposition: form-data; name="submit"

Upload to Amazon S3
------WebKitFormBoundaryePkpFF7tjBAqx29L--
"#,
    ),
    (
        "Firefox",
        "multipart/form-data; boundary=---------------------------9051914041544843365972754266",
        r#"-----------------------------9051914041544843365972754266
Content-Disposition: form-data; name="Key"

ann/${filename}
-----------------------------9051914041544843365972754266
Content-Disposition: form-data; name="content-type"

text/plain
-----------------------------9051914041544843365972754266
Content-Disposition: form-data; name="file"; filename="Müller.txt"
Content-Type: text/plain

hello
world
-----------------------------9051914041544843365972754266--
"#,
    ),
    (
        "Internet Explorer",
        "multipart/form-data; boundary=---------------------------7d44e178b0434",
        r#"-----------------------------7d44e178b0434
Content-Disposition: form-data; name="key"

ann/${filename}
-----------------------------7d44e178b0434
Content-Disposition: form-data; name="Content-Type"

text/plain
-----------------------------7d44e178b0434
Content-Disposition: form-data; name="file"; filename="C:\Users\Ann\Müller.txt"
Content-Type: text/plain

hello
world
-----------------------------7d44e178b0434--
"#,
    ),
    (
        "curl -F",
        "multipart/form-data; boundary=------------------------d74496d66958873e",
        r#"--------------------------d74496d66958873e
Content-Disposition: form-data; name="key"

ann/Müller.txt
--------------------------d74496d66958873e
Content-Disposition: form-data; name="Content-Type"

text/plain
--------------------------d74496d66958873e
Content-Disposition: form-data; name="file"; filename="upload"
Content-Type: application/octet-stream

hello
world
--------------------------d74496d66958873e--
"#,
    ),
    (
        "requests, with all fields as files and an old urllib3",
        "multipart/form-data; boundary=0f42e8a1b2c3d4e5f60718293a4b5c6d",
        r#"--0f42e8a1b2c3d4e5f60718293a4b5c6d
Content-Disposition: form-data; name="key"; filename="key"

ann/${filename}
--0f42e8a1b2c3d4e5f60718293a4b5c6d
Content-Disposition: form-data; name="Content-Type"; filename="Content-Type"

text/plain
--0f42e8a1b2c3d4e5f60718293a4b5c6d
Content-Disposition: form-data; name="file"; filename*=utf-8''M%C3%BCller.txt

hello
world
--0f42e8a1b2c3d4e5f60718293a4b5c6d--
"#,
    ),
    (
        "a mail library",
        "Multipart/Form-Data; charset=UTF-8; boundary=\"a boundary\"",
        r#"This is a message in several parts.
--a boundary
content-disposition: form-data; name=key
content-type: text/plain; charset=UTF-8

ann/${filename}
--a boundary
content-disposition: form-data; name=content-type

text/plain
--a boundary
content-disposition: form-data; name=file;
 filename="Müller.txt"

hello
world
--a boundary--
"#,
    ),
];

/// A form with the boundary `b` and a file named `a b.txt`.
fn form(fields: &[(&str, &str)], file: &str) -> String {
    let part = |(name, value): &(&str, &str)| {
        format!("--b\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    };
    let fields: String = fields.iter().map(part).collect();
    let head = "Content-Disposition: form-data; name=\"file\"; filename=\"a b.txt\"";
    format!("{fields}--b\r\n{head}\r\n\r\n{file}\r\n--b--\r\n")
}

fn frames(body: &[u8], frame_bytes: usize) -> s3s::Body {
    let frames = body.chunks(frame_bytes).map(|frame| Ok::<_, std::io::Error>(Bytes::copy_from_slice(frame)));
    StreamingBlob::wrap(stream::iter(frames.collect::<Vec<_>>())).into()
}

type Upload = Result<(Request<s3s::Body>, Reply), S3Error>;

async fn upload(content_type: &str, request_body: s3s::Body, size_range: RangeInclusive<u64>) -> Upload {
    let request = Request::post("/photos/")
        .header(HOST, "s3.example:9000")
        .header(REFERER, "https://example.com/")
        .header(CONTENT_TYPE, content_type);
    let (request, ()) = request.body(()).unwrap().into_parts();
    assert!(is_form(&request));
    let form = Form::open(&request, "photos".to_owned(), request_body).await?;
    form.into_upload(request, size_range)
}

async fn upload_form(body: &str) -> Upload {
    upload("multipart/form-data; boundary=b", frames(body.as_bytes(), 100), 0..=1_000).await
}

async fn text(body: s3s::Body) -> Result<String, s3s::StdError> {
    let data: Vec<Bytes> = body.try_collect().await?;
    Ok(String::from_utf8(data.concat())?)
}

fn put_response() -> Response<s3s::Body> {
    let builder = Response::builder().header(ETAG, "\"0a\"").header("x-amz-version-id", "1");
    builder.body(s3s::Body::empty()).unwrap()
}

#[tokio::test]
async fn parses_forms_of_browsers_and_libraries() {
    for (client, content_type, body) in CLIENT_FORMS {
        let body = body.replace('\n', "\r\n");
        for frame_bytes in [1, 7, 10_000] {
            let request_body = frames(body.as_bytes(), frame_bytes);
            let (upload, _) = upload(content_type, request_body, 0..=12).await.unwrap();
            assert_eq!(upload.method(), Method::PUT);
            assert_eq!(upload.uri(), "/photos/ann/M%C3%BCller.txt", "{client}");
            assert_eq!(upload.headers()[CONTENT_TYPE], "text/plain", "{client}");
            assert_eq!(text(upload.into_body()).await.unwrap(), "hello\r\nworld", "{client}");
        }
    }
}

#[test]
fn is_form_rejects_other_requests() {
    for (method, uri, content_type) in [
        ("PUT", "/photos", "multipart/form-data; boundary=b"),
        ("POST", "/photos?delete", "multipart/form-data; boundary=b"),
        ("POST", "/photos", "multipart/form-data-too; boundary=b"),
        ("POST", "/photos", "application/x-www-form-urlencoded"),
    ] {
        let request = Request::builder().method(method).uri(uri).header(CONTENT_TYPE, content_type);
        let (request, ()) = request.body(()).unwrap().into_parts();
        assert!(!is_form(&request), "{method} {uri} {content_type}");
    }
}

#[tokio::test]
async fn only_allowlisted_fields_become_headers() {
    let tags =
        "<Tagging>\r\n<TagSet><Tag><Key>a b</Key><Value>1&amp;2&#134071;</Value></Tag></TagSet></Tagging>";
    let fields = [
        ("key", "a"),
        ("acl", "private"),
        ("tagging", tags),
        ("Cache-Control", "no-cache"),
        ("Expires", ""),
        ("X-Amz-Meta-Note", "one\r\ntwo ü"),
        ("x-amz-meta-name", "${filename} ü"),
        ("x-amz-meta-empty", ""),
        ("x-amz-checksum-crc32", "AAAAAA=="),
        ("x-amz-copy-source", "/secret/key"),
        ("x-amz-signature", "00"),
        ("authorization", "x"),
        ("submit", "Send"),
        ("submit", "Send"),
    ];
    let (upload, _) = upload_form(&form(&fields, "")).await.unwrap();
    let headers = upload.headers().iter();
    let mut headers: Vec<_> = headers
        .map(|(name, value)| (name.as_str(), std::str::from_utf8(value.as_bytes()).unwrap()))
        .collect();
    headers.sort_unstable();
    let expected = [
        ("cache-control", "no-cache"),
        ("host", "s3.example:9000"),
        ("referer", "https://example.com/"),
        ("x-amz-acl", "private"),
        ("x-amz-checksum-crc32", "AAAAAA=="),
        ("x-amz-meta-empty", ""),
        ("x-amz-meta-name", "a b.txt ü"),
        ("x-amz-meta-note", "=?UTF-8?B?b25lDQp0d28gw7w=?="),
        ("x-amz-tagging", "a%20b=1%262%F0%A0%AE%B7"),
    ];
    assert_eq!(headers, expected);
}

#[tokio::test]
async fn invalid_forms_are_rejected() {
    let many: Vec<_> = (0..=FIELDS_MAX).map(|_| ("x-ignore-this", "")).collect();
    let long = "k".repeat(1_025);
    let large = "x".repeat(FORM_BYTES_MAX);
    let cdata = "<Tagging><TagSet><Tag><Key>a</Key><Value><![CDATA[1]]></Value></Tag></TagSet></Tagging>";
    for (body, code) in [
        (form(&[], ""), "InvalidArgument"),
        (form(&[("key", "")], ""), "InvalidArgument"),
        (form(&[("key", "a"), ("Key", "b")], ""), "InvalidArgument"),
        (form(&[("key", &*long)], ""), "KeyTooLongError"),
        (form(&[("key", "a"), ("acl", "private"), ("ACL", "private")], ""), "InvalidArgument"),
        (form(&[("key", "a"), ("Content-Type", "a\r\nb")], ""), "InvalidArgument"),
        (form(&[("key", "a"), ("x-amz-meta-größe", "1")], ""), "InvalidArgument"),
        (form(&[("key", "a"), ("tagging", "a=1")], ""), "MalformedXML"),
        (form(&[("key", "a"), ("tagging", cdata)], ""), "MalformedXML"),
        (form(&[("key", "a"), ("x-ignore-this", &*large)], ""), "MaxPostPreDataLengthExceeded"),
        (form(&many, ""), "MaxPostPreDataLengthExceeded"),
        (form(&[("key", "a")], "").replace("\"file\"", "\"upload\""), "InvalidArgument"),
        (form(&[("key", "a")], "").replace("name=", "nom="), "MalformedPOSTRequest"),
        (form(&[("key", "a")], "").replace("--b", "--c"), "MalformedPOSTRequest"),
        (String::new(), "MalformedPOSTRequest"),
    ] {
        let error = upload_form(&body).await.unwrap_err();
        assert_eq!(error.code().as_str(), code, "{error} {body:.200}");
    }
}

#[tokio::test]
async fn file_stream_fails_if_truncated_or_outside_size_range() {
    let form_with = |file: &str| form(&[("key", "a")], file);
    for (body, outcome) in [
        (form_with("12"), Ok("12")),
        (form_with("1234"), Ok("1234")),
        (form_with("1"), Err("EntityTooSmall")),
        (form_with("12345"), Err("EntityTooLarge")),
        (form_with("12").replace("--b--\r\n", ""), Err("MalformedPOSTRequest")),
        (form_with("12").replace("--b--", "--b"), Err("MalformedPOSTRequest")),
        (form_with("12").replace("--b--", "--b\r\n\r\nignored\r\n--b--"), Ok("12")),
    ] {
        for frame_bytes in [1, 1_000] {
            let request_body = frames(body.as_bytes(), frame_bytes);
            let (upload, reply) =
                upload("multipart/form-data; boundary=b", request_body, 2..=4).await.unwrap();
            let file = text(upload.into_body()).await;
            let response = reply.into_response(put_response());
            match outcome {
                Ok(expected) => assert_eq!((file.unwrap().as_str(), response.is_ok()), (expected, true)),
                Err(code) => {
                    assert!(file.is_err(), "{body}");
                    assert_eq!(response.unwrap_err().code().as_str(), code, "{body}");
                }
            }
        }
    }
}

#[tokio::test]
async fn response_follows_success_action_fields() {
    let object = "http://s3.example:9000/photos/a%2F%3Cb%3E%26.txt";
    let stored_as = "bucket=photos&key=a%2F%3Cb%3E%26.txt&etag=%220a%22";
    for (name, value, status, location) in [
        ("success_action_status", "", 204, object.to_owned()),
        ("success_action_status", "200", 200, object.to_owned()),
        ("success_action_status", "201", 201, object.to_owned()),
        ("success_action_status", "404", 204, object.to_owned()),
        ("success_action_redirect", "https://a.example", 303, format!("https://a.example?{stored_as}")),
        ("redirect", "HTTP://a.example/?b=c#d", 303, format!("HTTP://a.example/?b=c&{stored_as}#d")),
        ("redirect", "http://a.example/ü b", 303, format!("http://a.example/%C3%BC%20b?{stored_as}")),
        ("success_action_redirect", "/done", 204, object.to_owned()),
        ("success_action_redirect", "http:///done", 204, object.to_owned()),
        ("success_action_redirect", "javascript://a.example", 204, object.to_owned()),
    ] {
        let (_, reply) = upload_form(&form(&[("key", "a/<b>&.txt"), (name, value)], "")).await.unwrap();
        let response = reply.into_response(put_response()).unwrap();
        assert_eq!(response.status().as_u16(), status, "{value}");
        assert_eq!(response.headers()[LOCATION], location.as_str(), "{value}");
        assert_eq!(response.headers()["x-amz-version-id"], "1");
        let expected = match status {
            201 => format!(
                "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<PostResponse><Location>{object}</Location>\
                 <Bucket>photos</Bucket><Key>a/&lt;b&gt;&amp;.txt</Key><ETag>\"0a\"</ETag></PostResponse>"
            ),
            _ => String::new(),
        };
        assert_eq!(text(response.into_body()).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn error_response_is_not_redirected() {
    let fields = [("key", "a"), ("success_action_redirect", "https://a.example")];
    let (_, reply) = upload_form(&form(&fields, "")).await.unwrap();
    let mut forbidden = put_response();
    *forbidden.status_mut() = StatusCode::FORBIDDEN;
    let response = reply.into_response(forbidden).unwrap();
    assert_eq!((response.status(), response.headers().get(LOCATION)), (StatusCode::FORBIDDEN, None));
}
