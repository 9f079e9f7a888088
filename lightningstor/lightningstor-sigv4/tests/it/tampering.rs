//! Tampering with a captured signed request, presigned URL or form, including the parts that its signature
//! does not cover. Every attempt must be rejected.

use lightningstor_sigv4::Request;
use time::{Duration, OffsetDateTime};

use crate::{
    aws::{Aws, signature},
    forms,
    helpers::{Rejection, TestRequest, may_24, receive},
};

/// Columns: the original request, the changes (separated by ` ~ `), the expected S3 error code, and the
/// purpose of the change.
///
/// | change | |
/// | --- | --- |
/// | `+ name: value`, `- name`, `= name: value` | adds, removes or replaces a header |
/// | `?+ text`, `?- name`, `?= name=value` | adds, removes or replaces a query parameter |
/// | `f+ name: value`, `f- name`, `f= name: value` | adds, removes or replaces a form field |
/// | `method X`, `path X`, `bucket X` | changes the method or target |
/// | `later S`, `earlier S` | shifts the arrival time by S seconds |
/// | `text A -> B` | replaces text in the `Authorization` header, query and chunks |
/// | `swap A B`, `double A`, `drop A`, `cut N`, `more X` | edits chunks by index, or the end of the body |
const TABLE: &str = r#"
put    | + x-amz-copy-source: /private/salaries.csv              | AccessDenied                 | reads any object as the signer
put    | + x-amz-copy-source-range: bytes=0-99                   | AccessDenied                 | copies a part of it
put    | + x-amz-metadata-directive: REPLACE                     | AccessDenied                 | changes metadata
put    | + x-amz-grant-full-control: id=mallory                  | AccessDenied                 | gives the object away
put    | + x-amz-grant-read: uri=AllUsers                        | AccessDenied                 | makes the object public
put    | + x-amz-meta-owner: mallory                             | AccessDenied                 | adds metadata
put    | + X-AMZ-META-OWNER: mallory                             | AccessDenied                 | adds metadata, in uppercase
put    | + x-amz-tagging: public=yes                             | AccessDenied                 | meets a policy on tags
put    | + x-amz-website-redirect-location: https://mallory/     | AccessDenied                 | sends visitors elsewhere
put    | + x-amz-object-lock-mode: COMPLIANCE                    | AccessDenied                 | makes the object undeletable
put    | + x-amz-object-lock-retain-until-date: 2999-01-01       | AccessDenied                 | sets a long retention
put    | + x-amz-object-lock-legal-hold: ON                      | AccessDenied                 | locks it indefinitely
put    | + x-amz-bypass-governance-retention: true               | AccessDenied                 | deletes what is locked
put    | + x-amz-server-side-encryption: aws:kms                 | AccessDenied                 | changes the encryption
put    | + x-amz-server-side-encryption-customer-key: a2V5       | AccessDenied                 | encrypts it with the attacker's key
put    | + x-amz-storage-class: DEEP_ARCHIVE                     | AccessDenied                 | makes it slow to read
put    | + x-amz-checksum-crc32: AAAAAA==                        | AccessDenied                 | makes the upload fail
put    | + x-amz-write-offset-bytes: 0                           | AccessDenied                 | writes over a part
put    | + x-amz-security-token: stolen                          | AccessDenied                 | takes another role
put    | + x-amz-some-day: 1                                     | AccessDenied                 | uses a future header
put    | + x-amz-decoded-content-length: 1                       | AccessDenied                 | announces another length
put    | + x-amz-trailer: x-amz-checksum-crc32                   | AccessDenied                 | announces trailers
put    | + content-md5: 1B2M2Y8AsgTpgAmY7PhCfg==                 | AccessDenied                 | forges an integrity check
put    | + x-amz-acl: public-read                                | InvalidRequest               | ambiguous duplicate
put    | + host: mallory.example                                 | InvalidRequest               | ambiguous duplicate
put    | = x-amz-acl: public-read                                | SignatureDoesNotMatch        | makes the object public
put    | = x-amz-acl: private,public-read                        | SignatureDoesNotMatch        | makes the object public
put    | - x-amz-acl                                             | SignatureDoesNotMatch        | falls back to the default
put    | text ;x-amz-acl ->  ~ = x-amz-acl: public-read          | AccessDenied                 | takes it out of the signature
put    | text ;x-amz-acl ->  ~ - x-amz-acl                       | SignatureDoesNotMatch        | takes it out altogether
put    | = host: mallory.example                                 | SignatureDoesNotMatch        | goes to another bucket's host
put    | - host                                                  | SignatureDoesNotMatch        | goes to the default one
put    | text host; ->                                           | AccessDenied                 | makes it valid for any host
put    | method DELETE                                           | SignatureDoesNotMatch        | deletes instead
put    | path /photos/dog.jpg                                    | SignatureDoesNotMatch        | writes elsewhere
put    | path /Photos/cat.jpg                                    | SignatureDoesNotMatch        | into another bucket
put    | path /photos//cat.jpg                                   | SignatureDoesNotMatch        | another key, via slash collapsing
put    | path //photos/cat.jpg                                   | SignatureDoesNotMatch        | another bucket, via slash collapsing
put    | path /photos/./cat.jpg                                  | SignatureDoesNotMatch        | another key, via dot segments
put    | path /private/../photos/cat.jpg                         | SignatureDoesNotMatch        | another bucket, via dot segments
put    | path /photos/cat.jpg/                                   | SignatureDoesNotMatch        | a directory key
put    | path /photos/cat%252Ejpg                                | SignatureDoesNotMatch        | another key, via double decoding
put    | path /photos/cat.jpg%00.html                            | SignatureDoesNotMatch        | another key, via NUL truncation
put    | path /photos/cat.jpg%                                   | InvalidURI                   | ambiguous escape
put    | ?+ acl                                                  | SignatureDoesNotMatch        | writes the ACL instead
put    | ?+ tagging                                              | SignatureDoesNotMatch        | writes the tags instead
put    | ?+ uploadId=1&partNumber=1                              | SignatureDoesNotMatch        | adds a part to an upload
put    | ?+ %zz=1                                                | InvalidURI                   | ambiguous escape
put    | ?+ X-Amz-Expires=604800                                 | InvalidArgument              | turns it into a presigned URL
put    | ?+ X-Amz-Signature=0                                    | InvalidArgument              | the one unsigned parameter
put    | ?+ x-amz-signature=0                                    | InvalidArgument              | the unsigned parameter, in lowercase
put    | ?+ AWSAccessKeyId=mallory&Signature=0&Expires=1         | InvalidArgument              | two signatures
put    | + authorization: AWS mallory:0                          | InvalidRequest               | two signatures
put    | = authorization: AWS AKIAIOSFODNN7EXAMPLE:frJIUN8DYpKD  | InvalidRequest               | Signature Version 2
put    | = authorization: Bearer AKIAIOSFODNN7EXAMPLE            | InvalidRequest               | another authentication scheme
put    | = authorization: AWS4-HMAC-SHA256                       | AuthorizationHeaderMalformed | nothing signed
put    | text AWS4-HMAC-SHA256 -> AWS4-ECDSA-P256-SHA256         | InvalidRequest               | Signature Version 4A
put    | later 901                                               | RequestTimeTooSkewed         | replays it
put    | earlier 901                                             | RequestTimeTooSkewed         | dated in the future
put    | = x-amz-date: 20130524T001000Z ~ later 1500             | SignatureDoesNotMatch        | refreshes the timestamp
put    | + x-amz-date: 20130524T001000Z ~ later 1500             | InvalidRequest               | refreshes the timestamp
put    | - x-amz-date ~ + date: Fri, 24 May 2013 00:10:00 GMT    | AccessDenied                 | refreshes the timestamp
put    | - x-amz-date                                            | AccessDenied                 | removes the timestamp
put    | = x-amz-content-sha256: UNSIGNED-PAYLOAD                | SignatureDoesNotMatch        | writes something else
put    | - x-amz-content-sha256                                  | InvalidArgument              | writes something else
put    | more s                                                  | XAmzContentSHA256Mismatch    | writes something else
put    | cut 1                                                   | XAmzContentSHA256Mismatch    | writes half of it
put    | text us-east-1 -> eu-west-1                             | AuthorizationHeaderMalformed | another region's signature
put    | text /s3/ -> /ec2/                                      | AuthorizationHeaderMalformed | another service's signature
put    | text 20130524/ -> 20130523/                             | AuthorizationHeaderMalformed | yesterday's key
put    | text aws4_request -> aws5_request                       | AuthorizationHeaderMalformed | another kind of key
put    | text =AKIA -> =MALLORY                                  | SignatureDoesNotMatch        | impersonates another key
put    | text host;x-amz-acl -> x-amz-acl;host                   | AuthorizationHeaderMalformed | non-canonical header list
put    | text host; -> host;host;                                | AuthorizationHeaderMalformed | non-canonical header list
put    | text host; -> Host;                                     | AuthorizationHeaderMalformed | non-canonical header list
put    | text Signature= -> Signature=0, Signature=              | AuthorizationHeaderMalformed | ambiguous duplicate
get    | ?= versionId=2                                          | SignatureDoesNotMatch        | reads an older version
get    | ?- versionId                                            | SignatureDoesNotMatch        | reads the newest
get    | method DELETE                                           | SignatureDoesNotMatch        | deletes it
get    | + x-amz-checksum-mode: ENABLED                          | AccessDenied                 | also reads the checksum
link   | + x-amz-copy-source: /private/salaries.csv              | AccessDenied                 | reads any object as the signer
link   | + x-amz-acl: public-read                                | AccessDenied                 | makes the object public
link   | + x-amz-meta-owner: mallory                             | AccessDenied                 | adds metadata
link   | + x-amz-content-sha256: UNSIGNED-PAYLOAD                | AccessDenied                 | sets the payload mode
link   | + content-md5: 1B2M2Y8AsgTpgAmY7PhCfg==                 | AccessDenied                 | forges an integrity check
link   | + x-amz-date: 20130525T000000Z                          | AccessDenied                 | refreshes the timestamp
link   | + authorization: AWS4-HMAC-SHA256                       | InvalidArgument              | two signatures
link   | method DELETE                                           | SignatureDoesNotMatch        | deletes instead
link   | method GET                                              | SignatureDoesNotMatch        | reads instead
link   | path /photos/dog.jpg                                    | SignatureDoesNotMatch        | writes elsewhere
link   | = host: mallory.example                                 | SignatureDoesNotMatch        | goes to another bucket's host
link   | ?+ x-amz-acl=public-read                                | SignatureDoesNotMatch        | a header in the query
link   | ?+ x-amz-copy-source=/private/salaries.csv              | SignatureDoesNotMatch        | a header in the query
link   | ?+ uploadId=1&partNumber=1                              | SignatureDoesNotMatch        | adds a part to an upload
link   | ?+ acl                                                  | SignatureDoesNotMatch        | writes the ACL instead
link   | ?+ X-Amz-Security-Token=stolen                          | SignatureDoesNotMatch        | takes another role
link   | ?+ X-Amz-Content-Sha256=UNSIGNED-PAYLOAD                | SignatureDoesNotMatch        | sets the payload mode
link   | later 3601                                              | AccessDenied                 | uses it after expiry
link   | earlier 901                                             | AccessDenied                 | uses it before it is valid
link   | ?= X-Amz-Expires=604800 ~ later 3601                    | SignatureDoesNotMatch        | extends it to a week
link   | ?= X-Amz-Expires=604801                                 | AuthorizationQueryParametersError | for longer than a week
link   | ?= X-Amz-Expires=99999999999999999999                   | AuthorizationQueryParametersError | overflowing lifetime
link   | ?= X-Amz-Expires=-1                                     | AuthorizationQueryParametersError | negative lifetime
link   | ?= X-Amz-Expires=+60                                    | AuthorizationQueryParametersError | a number to lenient parsers
link   | ?- X-Amz-Expires                                        | AuthorizationQueryParametersError | no expiry
link   | ?+ X-Amz-Expires=604800                                 | AuthorizationQueryParametersError | ambiguous duplicate
link   | ?+ X-Amz-Signature=0                                    | AuthorizationQueryParametersError | ambiguous duplicate
link   | ?+ X-Amz-Credential=mallory                             | AuthorizationQueryParametersError | ambiguous duplicate
link   | ?= X-Amz-Date=20130524T010000Z ~ later 3601             | SignatureDoesNotMatch        | refreshes the timestamp
link   | ?- X-Amz-Algorithm                                      | AuthorizationQueryParametersError | leaves the algorithm open
link   | ?= X-Amz-Algorithm=AWS4-ECDSA-P256-SHA256               | InvalidRequest               | Signature Version 4A
link   | ?= X-Amz-SignedHeaders=host;x-amz-acl ~ + x-amz-acl: public-read | SignatureDoesNotMatch | signs a header afterwards
link   | ?= X-Amz-SignedHeaders=                                 | AccessDenied                 | makes it valid for any host
link   | text us-east-1 -> eu-west-1                             | AuthorizationQueryParametersError | another region's signature
link   | text X-Amz-Signature -> x-amz-signature                 | AuthorizationQueryParametersError | the unsigned parameter, in lowercase
anon   | ?+ AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE&Signature=0&Expires=9999999999 | InvalidRequest | Signature Version 2
anon   | ?+ X-Amz-Credential=AKIAIOSFODNN7EXAMPLE                | AuthorizationQueryParametersError | half a signature
anon   | + authorization: AWS4-HMAC-SHA256 Credential=x          | AuthorizationHeaderMalformed | half a signature
anon   | + x-amz-content-sha256: STREAMING-AWS4-HMAC-SHA256-PAYLOAD | MissingContentLength      | signed chunks without a seed
anon   | + x-amz-content-sha256: STREAMING-AWS4-HMAC-SHA256-PAYLOAD ~ + x-amz-decoded-content-length: 3 | InvalidArgument | signed chunks without a seed
chunks | swap 0 1                                                | SignatureDoesNotMatch        | mixes the content up
chunks | double 0                                                | SignatureDoesNotMatch        | writes a part twice
chunks | drop 0                                                  | SignatureDoesNotMatch        | leaves the beginning out
chunks | drop 1                                                  | IncompleteBody               | leaves the end out
chunks | drop 2                                                  | IncompleteBody               | leaves the last chunk out
chunks | drop 3                                                  | MalformedTrailerError        | leaves the trailers out
chunks | drop 3 ~ drop 2 ~ drop 1                                | IncompleteBody               | stops between two chunks
chunks | cut 120                                                 | MalformedTrailerError        | stops in the trailers
chunks | more 5                                                  | MalformedTrailerError        | appends data after the end
chunks | text first -> FIRST                                     | SignatureDoesNotMatch        | writes something else
chunks | text 5;chunk -> 4;chunk                                 | SignatureDoesNotMatch        | moves the chunk boundary
chunks | text 5;chunk -> ff;chunk                                | IncompleteBody               | swallows the next chunk
chunks | text 5;chunk -> +5;chunk                                | IncompleteBody               | a number to lenient parsers
chunks | text 5;chunk -> 10000000000000005;chunk                 | IncompleteBody               | overflows to five
chunks | text ;chunk-signature= -> ;signature=                   | IncompleteBody               | a chunk without a signature
chunks | text :c4/6Dw== -> :AAAAAA==                             | SignatureDoesNotMatch        | another checksum
chunks | text crc32:c -> meta-a:c                                | SignatureDoesNotMatch        | a header injected as a trailer
chunks | text x-amz-trailer-signature -> x-amz-trailer           | MalformedTrailerError        | trailers without a signature
chunks | = x-amz-decoded-content-length: 5                       | SignatureDoesNotMatch        | announces another length
chunks | = x-amz-trailer: x-amz-checksum-sha1                    | SignatureDoesNotMatch        | announces another checksum
chunks | = x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER | SignatureDoesNotMatch     | takes the chunks' signatures away
form   | f+ x-amz-meta-owner: mallory                            | AccessDenied                 | adds metadata
form   | f+ x-amz-storage-class: DEEP_ARCHIVE                    | AccessDenied                 | makes it slow to read
form   | f+ success_action_redirect: https://mallory/            | AccessDenied                 | redirects the user
form   | f= key: bob/cat.jpg                                     | AccessDenied                 | writes elsewhere
form   | f+ key: bob/cat.jpg                                     | AccessDenied                 | ambiguous duplicate
form   | f= acl: public-read                                     | AccessDenied                 | makes the object public
form   | f+ ACL: public-read                                     | AccessDenied                 | ambiguous duplicate
form   | f- acl                                                  | AccessDenied                 | falls back to the default
form   | bucket private                                          | AccessDenied                 | writes into another bucket
form   | f- policy                                               | InvalidArgument              | takes the policy away
form   | f= policy: e30=                                         | SignatureDoesNotMatch        | takes another policy
form   | f+ policy: e30=                                         | InvalidArgument              | ambiguous duplicate
form   | f+ x-amz-signature: 0                                   | InvalidArgument              | ambiguous duplicate
form   | f+ signature: 0                                         | InvalidRequest               | Signature Version 2
form   | f= x-amz-date: 20130524T001000Z                         | AccessDenied                 | refreshes the timestamp
form   | later 3600                                              | AccessDenied                 | posts it after expiry
form   | + x-amz-acl: public-read                                | AccessDenied                 | a header beside the fields
form   | + authorization: AWS4-HMAC-SHA256                       | InvalidArgument              | two signatures
form   | ?+ delete                                               | InvalidRequest               | another operation that is a POST
"#;

/// A request in transit, with everything that a test can tamper with.
struct CapturedRequest {
    request: TestRequest,
    body: Vec<Vec<u8>>,
    bucket: String,
    fields: Vec<(String, String)>,
    now: OffsetDateTime,
}

impl CapturedRequest {
    fn new(kind: &str) -> Self {
        let put = "PUT /photos/cat.jpg\nhost: s3.example\nx-amz-acl: private";
        let chunked = "x-amz-decoded-content-length: 10\nx-amz-trailer: x-amz-checksum-crc32";
        let request = match kind {
            "put" => TestRequest::parse(put).signed(&lightningstor_sigv4::Digest::of(b"cat").to_string()),
            "get" => TestRequest::parse("GET /photos/cat.jpg?versionId=1\nhost: s3.example")
                .signed("UNSIGNED-PAYLOAD"),
            "link" => TestRequest::parse("PUT /photos/cat.jpg\nhost: s3.example").presigned(3600),
            "chunks" => TestRequest::parse(&format!("{put}\n{chunked}"))
                .signed("STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"),
            "anon" => TestRequest::parse("PUT /photos/cat.jpg\nhost: s3.example"),
            "form" => TestRequest::parse("POST /photos\nhost: s3.example"),
            other => panic!("{other}"),
        };
        let body = match kind {
            "get" | "form" => vec![],
            "chunks" => {
                let trailers = [("x-amz-checksum-crc32", "c4/6Dw==".to_owned())];
                Aws::new(None).chunks(signature(&request), &[b"first", b"other"], &trailers)
            }
            _ => vec![b"cat".to_vec()],
        };
        let policy = r#"{"expiration": "2013-05-24T01:00:00Z", "conditions":
            [$SIGNING, {"bucket": "photos"}, {"acl": "private"}, ["starts-with", "$key", "ann/"]]}"#;
        let fields = if kind == "form" {
            forms::sign(policy, &[("key", "ann/cat.jpg"), ("acl", "private")])
        } else {
            vec![]
        };
        Self { request, body, bucket: "photos".to_owned(), fields, now: may_24() }
    }

    fn change(&mut self, change: &str) {
        let (operation, argument) = change.split_once(' ').unwrap();
        let argument = argument.trim();
        let number = || argument.parse::<usize>().unwrap();
        match operation {
            "+" | "-" | "=" => edit(&mut self.request.headers, operation, argument, ": "),
            "f+" | "f-" | "f=" => edit(&mut self.fields, &operation[1..], argument, ": "),
            "?+" if self.request.query.is_empty() => self.request.query = argument.to_owned(),
            "?+" => self.request.query = format!("{}&{argument}", self.request.query),
            "?-" | "?=" => {
                let pairs = self.request.query.split('&').map(|pair| pair.split_once('=').unwrap());
                let mut pairs: Vec<_> =
                    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
                edit(&mut pairs, &operation[1..], argument, "=");
                let pairs: Vec<_> =
                    pairs.into_iter().map(|(name, value)| format!("{name}={value}")).collect();
                self.request.query = pairs.join("&");
            }
            "method" => self.request.method = argument.to_owned(),
            "path" => self.request.path = argument.to_owned(),
            "bucket" => self.bucket = argument.to_owned(),
            "later" => self.now += Duration::seconds(argument.parse().unwrap()),
            "earlier" => self.now -= Duration::seconds(argument.parse().unwrap()),
            "text" => self.replace(argument),
            "swap" => self.body.swap(0, 1),
            "double" => self.body.insert(number(), self.body[number()].clone()),
            "drop" => drop(self.body.remove(number())),
            "cut" => {
                let mut body = self.body.concat();
                body.truncate(body.len() - number());
                self.body = vec![body];
            }
            "more" => self.body.push(argument.into()),
            other => panic!("{other}"),
        }
    }

    /// Replaces the first occurrence in the `Authorization` header, the query and each chunk.
    fn replace(&mut self, argument: &str) {
        let (from, to) = argument.split_once(" ->").unwrap();
        let to = to.trim();
        let headers = self
            .request
            .headers
            .iter_mut()
            .filter(|(name, _)| name == "authorization")
            .map(|(_, value)| value);
        for text in headers.chain([&mut self.request.query]) {
            *text = text.replacen(from, to, 1);
        }
        for chunk in &mut self.body {
            *chunk = String::from_utf8(chunk.clone()).unwrap().replacen(from, to, 1).into_bytes();
        }
    }

    fn verify(&self) -> Result<(), Rejection> {
        if self.fields.is_empty() {
            return receive(&self.request, self.now, &self.body.concat(), 7).map(|_| ());
        }
        let check = |request: &Request<'_>| forms::check(request, &self.bucket, &self.fields, self.now);
        self.request.with_request(check).map(|_| ())
    }
}

fn edit(pairs: &mut Vec<(String, String)>, operation: &str, argument: &str, separator: &str) {
    let (name, value) = argument.split_once(separator).unwrap_or((argument, ""));
    match operation {
        "+" => pairs.push((name.to_owned(), value.to_owned())),
        "-" => pairs.retain(|(other, _)| other != name),
        _ => pairs.iter_mut().filter(|(other, _)| other == name).for_each(|(_, old)| value.clone_into(old)),
    }
}

#[test]
fn tampered_requests_are_rejected() {
    for kind in ["put", "get", "link", "chunks", "anon", "form"] {
        CapturedRequest::new(kind).verify().unwrap();
    }
    let mut rows = 0;
    let mut failures = Vec::new();
    for row in TABLE.trim().lines() {
        let [kind, changes, expected, _] = row.split('|').map(str::trim).collect::<Vec<_>>()[..] else {
            panic!("{row}")
        };
        let mut captured = CapturedRequest::new(kind);
        changes.split(" ~ ").for_each(|change| captured.change(change));
        let result = captured.verify();
        if result.as_ref().map_err(|rejection| rejection.code.as_str()) != Err(expected) {
            failures.push(format!("{row}\n    {result:?}"));
        }
        rows += 1;
    }
    assert!(failures.is_empty(), "{} of {rows}:\n{}", failures.len(), failures.join("\n"));
    assert!(rows >= 80, "{rows}");
}
