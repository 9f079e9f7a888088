//! A signature is a function of the signed parts of a request, and depends on each of them.

use std::collections::BTreeMap;

use lightningstor_sigv4::{Endpoint, Request, Signer};
use time::{Duration, OffsetDateTime};

/// All inputs of a signature.
#[derive(Clone)]
struct Inputs {
    method: &'static str,
    path: &'static str,
    query: &'static str,
    headers: Vec<(&'static str, &'static [u8])>,
    payload: &'static str,
    lifetime_s: u32,
    secret_key: &'static str,
    session_token: Option<&'static str>,
    region: &'static str,
    now: OffsetDateTime,
}

type Change = (&'static str, fn(&mut Inputs));

/// Changes to the parts that both kinds of signature cover.
const CHANGES: [Change; 13] = [
    ("method", |inputs| inputs.method = "GET"),
    ("path", |inputs| inputs.path = "/photos/dog.jpg"),
    ("parameter name", |inputs| inputs.query = "partNumber=1&versionId=a"),
    ("parameter value", |inputs| inputs.query = "partNumber=2&uploadId=a"),
    ("host", |inputs| inputs.headers[0].1 = b"other.example"),
    ("header name", |inputs| inputs.headers[1].0 = "x-amz-meta-acl"),
    ("header value", |inputs| inputs.headers[1].1 = b"public-read"),
    ("added header", |inputs| inputs.headers.push(("content-type", b"image/jpeg"))),
    ("secret key", |inputs| inputs.secret_key = "other"),
    ("session token", |inputs| inputs.session_token = Some("token")),
    ("region", |inputs| inputs.region = "eu-west-1"),
    ("time", |inputs| inputs.now += Duration::SECOND),
    ("date", |inputs| inputs.now += Duration::DAY),
];

impl Inputs {
    fn new() -> Self {
        Self {
            method: "PUT",
            path: "/photos/cat.jpg",
            query: "partNumber=1&uploadId=a",
            headers: vec![("host", b"s3.example"), ("x-amz-acl", b"private")],
            payload: "UNSIGNED-PAYLOAD",
            lifetime_s: 60,
            secret_key: "secret",
            session_token: None,
            region: "us-east-1",
            now: OffsetDateTime::from_unix_timestamp(1_700_000_000).unwrap(),
        }
    }

    /// Returns the signature at the end of the text that `sign` produces.
    fn signature(&self, sign: impl FnOnce(&Signer<'_>, &Request<'_>) -> String) -> String {
        let endpoint = Endpoint::s3(self.region);
        let signer = Signer {
            access_key: "AK",
            secret_key: self.secret_key,
            session_token: self.session_token,
            endpoint: &endpoint,
            now: self.now,
        };
        let request =
            Request { method: self.method, path: self.path, query: self.query, headers: &self.headers };
        let text = sign(&signer, &request);
        let (_, signature) = text.rsplit_once("Signature=").unwrap();
        assert_eq!(signature.len(), 64, "{text}");
        signature.to_owned()
    }

    fn header_signature(&self) -> String {
        self.signature(|signer, request| signer.sign_headers(request, self.payload).unwrap().pop().unwrap().1)
    }

    fn query_signature(&self) -> String {
        self.signature(|signer, request| signer.sign_query(request, self.lifetime_s).unwrap())
    }
}

fn assert_all_differ(sign: fn(&Inputs) -> String, own_change: Change) {
    let mut signatures = BTreeMap::from([(sign(&Inputs::new()), "nothing")]);
    for (part, change) in CHANGES.into_iter().chain([own_change]) {
        let mut inputs = Inputs::new();
        change(&mut inputs);
        assert_eq!(signatures.insert(sign(&inputs), part), None, "changed: {part}");
    }
}

#[test]
fn equal_requests_have_equal_signatures() {
    let reordered = Inputs {
        query: "uploadId=a&partNumber=1",
        headers: vec![("x-amz-acl", b"private"), ("host", b"s3.example")],
        ..Inputs::new()
    };
    for inputs in [Inputs::new(), reordered] {
        assert_eq!(inputs.header_signature(), Inputs::new().header_signature());
        assert_eq!(inputs.query_signature(), Inputs::new().query_signature());
    }
}

#[test]
fn each_signed_part_changes_the_header_signature() {
    let payload: Change = ("payload", |inputs| {
        inputs.payload = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    });
    assert_all_differ(Inputs::header_signature, payload);
}

#[test]
fn each_signed_part_changes_the_query_signature() {
    assert_all_differ(Inputs::query_signature, ("lifetime", |inputs| inputs.lifetime_s += 1));
}
