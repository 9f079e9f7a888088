//! Runs AWS's signing test suite, which the `aws-sigv4` crate ships. Each case has a signed request, its
//! canonical request, string to sign and signature, for both header and query signing.
//!
//! The suite targets services other than S3, whose clients normalize and encode paths before signing. For
//! such cases, the test transforms the path as those clients do.

use std::{fs, path::PathBuf};

use cargo_metadata::MetadataCommand;
use serde::Deserialize;

use super::*;
use crate::{
    Endpoint,
    authenticate::{parse_authorization, parse_presigned_params},
};

const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";

#[derive(Deserialize)]
struct Context {
    credentials: Credentials,
    normalize: bool,
    region: String,
    service: String,
    #[serde(default)]
    omit_session_token: bool,
}

#[derive(Deserialize)]
struct Credentials {
    secret_access_key: String,
}

struct Case {
    dir: PathBuf,
    context: Context,
}

/// A request parsed from one of the suite's text files.
struct SuiteRequest {
    method: String,
    path: String,
    query: String,
    headers: Vec<(String, String)>,
    body: String,
}

impl SuiteRequest {
    fn parse(text: &str) -> Self {
        let (head, body) = text.split_once("\n\n").unwrap_or_else(|| (text.trim_end(), ""));
        // A folded line continues the previous one (RFC 9112 §5.2).
        let head = head.replace("\n ", " ");
        let mut lines = head.lines();
        let (method, target) = lines.next().unwrap().split_once(' ').unwrap();
        let target = target.strip_suffix(" HTTP/1.1").unwrap_or(target);
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let headers =
            lines.map(|line| line.split_once(':').unwrap()).map(|(name, value)| (name.into(), value.into()));
        let method = method.into();
        let path = path.into();
        let query = query.into();
        Self { method, path, query, headers: headers.collect(), body: body.trim_end().into() }
    }

    fn with<T>(&self, read: impl FnOnce(&Request<'_>) -> T) -> T {
        let headers: Vec<_> =
            self.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        read(&Request { method: &self.method, path: &self.path, query: &self.query, headers: &headers })
    }
}

impl Case {
    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.join(file)).unwrap().trim_end().to_owned()
    }

    fn load_request(&self, file: &str) -> SuiteRequest {
        let mut suite_request = SuiteRequest::parse(&fs::read_to_string(self.dir.join(file)).unwrap());
        if self.context.normalize {
            suite_request.path = normalized(&suite_request.path);
        }
        suite_request
    }

    fn endpoint(&self) -> Endpoint {
        Endpoint { region: self.context.region.clone(), service: self.context.service.clone() }
    }

    fn header_claim(&self, suite_request: &SuiteRequest) -> Claim {
        suite_request.with(|request| {
            let signed_at = timestamp::parse(request.single_value("x-amz-date").unwrap().unwrap()).unwrap();
            let parts = parse_authorization(request.single_value("authorization").unwrap().unwrap()).unwrap();
            let params = parts.into_params(request, &self.endpoint(), signed_at).unwrap();
            claim(request, &Query::parse(request.query).unwrap(), params, &suite_request.body)
        })
    }

    fn query_claim(&self, suite_request: &SuiteRequest) -> Claim {
        suite_request.with(|request| {
            let query = Query::parse(request.query).unwrap();
            let signed_headers = query.required("X-Amz-SignedHeaders").unwrap();
            let params = parse_presigned_params(&query, &signed_headers, &self.endpoint()).unwrap();
            claim(request, &query, params, &suite_request.body)
        })
    }

    /// `form` is the prefix of the suite's file names: `header` or `query`.
    fn check(&self, form: &str, claim: &Claim) {
        let name = format!("{} {form}", self.dir.display());
        let canonical = String::from_utf8(claim.canonical_request.clone()).unwrap();
        assert_eq!(canonical, self.read(&format!("{form}-canonical-request.txt")), "{name}");
        assert_eq!(claim.string_to_sign(), self.read(&format!("{form}-string-to-sign.txt")), "{name}");
        assert_eq!(claim.signature.to_string(), self.read(&format!("{form}-signature.txt")), "{name}");
        let key = SigningKey::derive(&self.context.credentials.secret_access_key, &claim.scope);
        assert!(claim.verify(&key).is_ok(), "{name}");
    }
}

/// These services sign the body's hash where S3 signs the value of `x-amz-content-sha256`.
fn claim(request: &Request<'_>, query: &Query, params: SignatureParams<'_>, body: &str) -> Claim {
    Claim::new(request, query, params, &Digest::of(body.as_bytes()).to_string(), Payload::Unsigned).unwrap()
}

/// Removes dot segments (RFC 3986 §5.2.4) and collapses repeated slashes.
fn normalized(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').filter(|segment| !matches!(*segment, "" | ".")) {
        if segment == ".." {
            segments.pop();
        } else {
            segments.push(segment);
        }
    }
    let end = if segments.is_empty() || !path.ends_with('/') { "" } else { "/" };
    format!("/{}{end}", segments.join("/"))
}

/// Locates the suite from the working directory, because the compile-time path may belong to another
/// checkout.
fn suite_dir() -> PathBuf {
    let options = vec!["--locked".to_owned()];
    let metadata = MetadataCommand::new().other_options(options).exec().unwrap();
    let package = metadata.packages.iter().find(|package| package.name.as_str() == "aws-sigv4").unwrap();
    package.manifest_path.with_file_name("aws-signing-test-suite").join("v4").into()
}

#[test]
fn aws_test_suite_verifies() {
    let dirs: Vec<PathBuf> = fs::read_dir(suite_dir()).unwrap().map(|entry| entry.unwrap().path()).collect();
    let (with_context, without_context): (Vec<_>, Vec<_>) =
        dirs.into_iter().partition(|dir| dir.join("context.json").exists());
    assert!(with_context.len() >= 38, "{} cases", with_context.len());
    for dir in with_context {
        let context = serde_json::from_str(&fs::read_to_string(dir.join("context.json")).unwrap()).unwrap();
        let case = Case { dir, context };
        case.check("header", &case.header_claim(&case.load_request("header-signed-request.txt")));
        let mut presigned = case.load_request("query-signed-request.txt");
        if case.context.omit_session_token {
            // Some services add the token after signing. S3 does not, and this crate rejects such requests.
            let signed = presigned.query.split('&').filter(|pair| !pair.starts_with("X-Amz-Security-Token="));
            presigned.query = signed.collect::<Vec<_>>().join("&");
        }
        case.check("query", &case.query_claim(&presigned));
    }
    let mut without_context: Vec<_> =
        without_context.iter().map(|dir| dir.file_name().unwrap().to_str().unwrap()).collect();
    without_context.sort_unstable();
    assert_eq!(
        without_context,
        ["double-encode-path", "double-url-encode"],
        "cases covered by the next test"
    );
}

/// These two cases lack `context.json` and some other files. They cover services that encode an already
/// encoded path.
#[test]
fn double_encoded_paths_verify() {
    for (name, region, service, secret_access_key, same_date) in [
        ("double-encode-path", "us-east-1", "service", "notrealrnrELgWzOk3IfjzDKtFBhDby", false),
        ("double-url-encode", "us-east-2", "lambda", SECRET, true),
    ] {
        let credentials = Credentials { secret_access_key: secret_access_key.to_owned() };
        let region = region.to_owned();
        let service = service.to_owned();
        let context = Context { credentials, normalize: false, region, service, omit_session_token: false };
        let case = Case { dir: suite_dir().join(name), context };
        let mut suite_request = case.load_request("header-signed-request.txt");
        suite_request.path = suite_request.path.replace('%', "%25");
        let claim = case.header_claim(&suite_request);
        assert!(claim.verify(&SigningKey::derive(secret_access_key, claim.scope())).is_ok(), "{name}");
        let canonical = String::from_utf8(claim.canonical_request).unwrap();
        // In one case, the suite's canonical request has a different date from its signature.
        let expected = case.read("header-canonical-request.txt");
        let expected =
            if same_date { expected } else { expected.replace("20210511T154045Z", "20150830T123600Z") };
        assert_eq!(canonical, expected, "{name}");
    }
}
