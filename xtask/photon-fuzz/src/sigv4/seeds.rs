//! Requests with each kind of signature and payload. Those of Version 4 upload [`DATA`] to [`PATH`].

use lightningstor_sigv4::{Digest, Endpoint, Request, hex};
use ring::hmac::{self, HMAC_SHA256};

use super::{ACCESS_KEY, REGION, SECRET_KEY, signer, version_2};

pub(super) const PATH: &str = "/bucket/a%20key";
pub(super) const DATA: &[u8] = b"some data";

const TIMESTAMP: &str = "19700101T000000Z";
const SCOPE: &str = "19700101/us-east-1/s3/aws4_request";
const HOST: (&str, &[u8]) = ("host", b"s3.example");
const LENGTH: (&str, &[u8]) = ("x-amz-decoded-content-length", b"9");
const TRAILER: (&str, &[u8]) = ("x-amz-trailer", b"x-amz-checksum-crc32");
const CHECKSUM: &str = "x-amz-checksum-crc32:AAAAAA==";

pub(crate) fn all() -> Vec<Vec<u8>> {
    let endpoint = Endpoint::s3(REGION);
    let request =
        Request { method: "PUT", path: PATH, query: "partNumber=1&uploadId=a%2Fb", headers: &[HOST] };
    let query = signer(&endpoint).sign_query(&request, 60).unwrap();
    let metadata = [HOST, ("X-Amz-Meta-A", b"one  two\tthree"), ("accept", b"three"), ("Accept", b"four")];
    let (hashed, _) = signed_head(&Request { headers: &metadata, ..request }, &Digest::of(DATA).to_string());
    let anonymous = "PUT /bucket/key HTTP/1.1\r\nx-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER\r\n\
                     x-amz-decoded-content-length: 3\r\nx-amz-trailer: x-amz-checksum-crc32\r\n\
                     date: Thu, 01 Jan 1970 00:00:00 GMT\r\n\r\n1\r\na\r\n2\r\nbc\r\n0\r\n";
    vec![
        [head(&Request { query: &query, ..request }).as_bytes(), DATA].concat(),
        [hashed.as_bytes(), DATA].concat(),
        signed_chunks(&Request { headers: &[HOST, LENGTH], ..request }, false),
        signed_chunks(&Request { headers: &[HOST, LENGTH, TRAILER], ..request }, true),
        format!("{anonymous}{CHECKSUM}\r\n\r\n").into(),
        form(),
        version_2::url_seed(),
        version_2::form_seed(),
    ]
}

/// Signs `text` without the crate under test.
pub(super) fn sign(text: &str) -> String {
    let step = |key: Vec<u8>, data: &str| {
        hmac::sign(&hmac::Key::new(HMAC_SHA256, &key), data.as_bytes()).as_ref().to_vec()
    };
    hex(&SCOPE.split('/').chain([text]).fold(format!("AWS4{SECRET_KEY}").into_bytes(), step))
}

fn head(request: &Request<'_>) -> String {
    let mut head = format!("{} {}?{} HTTP/1.1\r\n", request.method, request.path, request.query);
    for (name, value) in request.headers {
        head.push_str(&format!("{name}: {}\r\n", String::from_utf8_lossy(value)));
    }
    head + "\r\n"
}

/// Returns the head and its signature.
fn signed_head(request: &Request<'_>, payload: &str) -> (String, String) {
    let added = signer(&Endpoint::s3(REGION)).sign_headers(request, payload).unwrap();
    let signature = added.iter().find_map(|(_, value)| value.split_once("Signature=")).unwrap().1;
    let mut headers = request.headers.to_vec();
    headers.extend(added.iter().map(|(name, value)| (*name, value.as_bytes())));
    (head(&Request { headers: &headers, ..*request }), signature.to_owned())
}

fn signed_chunks(request: &Request<'_>, has_trailer: bool) -> Vec<u8> {
    let suffix = if has_trailer { "-TRAILER" } else { "" };
    let (mut text, mut signature) =
        signed_head(request, &format!("STREAMING-AWS4-HMAC-SHA256-PAYLOAD{suffix}"));
    for chunk in DATA.chunks(5).chain([&[][..]]) {
        let hashes = format!("{}\n{}", Digest::of(b""), Digest::of(chunk));
        signature = sign(&format!("AWS4-HMAC-SHA256-PAYLOAD\n{TIMESTAMP}\n{SCOPE}\n{signature}\n{hashes}"));
        text.push_str(&format!("{:x};chunk-signature={signature}\r\n", chunk.len()));
        if !chunk.is_empty() {
            text.push_str(&format!("{}\r\n", String::from_utf8_lossy(chunk)));
        }
    }
    if has_trailer {
        let hash = Digest::of(format!("{CHECKSUM}\n").as_bytes());
        signature = sign(&format!("AWS4-HMAC-SHA256-TRAILER\n{TIMESTAMP}\n{SCOPE}\n{signature}\n{hash}"));
        text.push_str(&format!("{CHECKSUM}\r\nx-amz-trailer-signature:{signature}\r\n"));
    }
    (text + "\r\n").into()
}

fn form() -> Vec<u8> {
    let fields = format!(
        "key: a/b\r\nx-amz-algorithm: AWS4-HMAC-SHA256\r\nx-amz-credential: {ACCESS_KEY}/{SCOPE}\r\n\
         x-amz-date: {TIMESTAMP}\r\n"
    );
    let policy = serde_json::json!({
        "expiration": "1970-01-02T00:00:00.000Z",
        "conditions": [
            {"bucket": "bucket"},
            {"x-amz-algorithm": "AWS4-HMAC-SHA256"},
            ["eq", "$x-amz-date", TIMESTAMP],
            ["starts-with", "$x-amz-credential", ""],
            ["starts-with", "$key", "a/"],
            ["content-length-range", 1, 100],
        ],
    });
    format!("POST /bucket HTTP/1.1\r\n{fields}\r\n{policy}").into()
}
