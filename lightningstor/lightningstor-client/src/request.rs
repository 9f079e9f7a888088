//! Builds requests. Paths and queries are encoded once and signed in that form.

use http::{
    HeaderMap, HeaderValue, Method, Request, Uri,
    header::{CONTENT_LENGTH, HOST},
};
use lightningstor_sigv4::{Endpoint, Signer, encode_path, encode_value};
use time::OffsetDateTime;

use crate::{Account, ObjectRef, S3, S3Error, endpoint::BucketEndpoint, payload::Payload};

/// An S3 request before encoding and signing.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestSpec<'a> {
    pub(crate) method: Method,
    /// Empty for service-level requests.
    pub(crate) bucket: &'a str,
    /// Empty for bucket-level requests.
    pub(crate) key: &'a str,
    /// Unencoded query parameters. Values may be empty.
    pub(crate) query: Vec<(&'a str, &'a str)>,
    pub(crate) headers: HeaderMap,
}

impl RequestSpec<'_> {
    pub(crate) fn path(&self) -> String {
        let Self { bucket, key, .. } = self;
        encode_path(&if key.is_empty() { format!("/{bucket}") } else { format!("/{bucket}/{key}") })
    }

    fn query(&self) -> String {
        let pair = |(name, value): &(&str, &str)| match *value {
            "" => encode_value(name),
            value => format!("{}={}", encode_value(name), encode_value(value)),
        };
        self.query.iter().map(pair).collect::<Vec<_>>().join("&")
    }
}

/// Builds a signed request with the headers that its payload needs.
pub(crate) fn build_signed(
    spec: &RequestSpec<'_>,
    endpoint: &BucketEndpoint,
    account: &Account,
    payload: &Payload,
    now: OffsetDateTime,
) -> Result<Request<()>, S3Error> {
    let build_error = |reason: &str| S3Error::Strange(format!("the request cannot be made: {reason}"));
    let path = spec.path();
    let query = spec.query();
    let mut headers = spec.headers.clone();
    let host = HeaderValue::from_str(endpoint.authority.as_str());
    headers.insert(HOST, host.map_err(|error| build_error(&error.to_string()))?);
    let header_pairs: Vec<_> =
        headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
    let request = lightningstor_sigv4::Request {
        method: spec.method.as_str(),
        path: &path,
        query: &query,
        headers: &header_pairs,
    };
    let signer = Signer {
        access_key: &account.access_key,
        secret_key: &account.secret_key,
        session_token: account.session_token.as_deref(),
        endpoint: &Endpoint::s3(&endpoint.region),
        now,
    };
    let auth_headers =
        signer.sign_headers(&request, &payload.hash).map_err(|error| build_error(&error.to_string()))?;
    for (name, value) in auth_headers {
        headers.insert(name, HeaderValue::try_from(value).map_err(|error| build_error(&error.to_string()))?);
    }
    // `Content-Length` belongs to the transport and is not signed. Some servers require it even for an empty
    // body.
    if spec.method == Method::PUT || spec.method == Method::POST {
        headers.insert(CONTENT_LENGTH, payload.bytes().into());
    }
    let separator = if query.is_empty() { "" } else { "?" };
    let mut request = Request::new(());
    let uri = format!("{endpoint}{path}{separator}{query}").parse::<Uri>();
    *request.uri_mut() = uri.map_err(|error| build_error(&error.to_string()))?;
    *request.method_mut() = spec.method.clone();
    *request.headers_mut() = headers;
    Ok(request)
}

impl S3 {
    /// Returns a presigned download URL that is valid for `lifetime_s` seconds.
    ///
    /// # Errors
    /// If the lifetime is not between one second and seven days.
    pub fn presign(&self, at: ObjectRef<'_>, lifetime_s: u32) -> Result<String, S3Error> {
        let endpoint = self.endpoint_for(at.bucket);
        let spec = at.request_spec(Method::GET);
        // Browsers leave a default port out of the Host header.
        let host = endpoint.authority.as_str();
        let default_port = if endpoint.scheme == *"https" { ":443" } else { ":80" };
        let host = host.trim_end_matches(default_port);
        let path = spec.path();
        let request = lightningstor_sigv4::Request {
            method: "GET",
            path: &path,
            query: &spec.query(),
            headers: &[("host", host.as_bytes())],
        };
        let Account { access_key, secret_key, session_token, .. } = &*self.account();
        let signer = Signer {
            access_key,
            secret_key,
            session_token: session_token.as_deref(),
            endpoint: &Endpoint::s3(&endpoint.region),
            now: OffsetDateTime::now_utc(),
        };
        let query =
            signer.sign_query(&request, lifetime_s).map_err(|error| S3Error::Strange(error.to_string()))?;
        Ok(format!("{}://{host}{path}?{query}", endpoint.scheme))
    }
}

#[cfg(test)]
mod tests {
    use lightningstor_sigv4::{Caller, SigningKey, authenticate};

    use super::*;

    fn account() -> Account {
        Account {
            endpoint: "https://s3.test".to_owned(),
            region: "eu".to_owned(),
            access_key: "PK1".to_owned(),
            secret_key: "secret".to_owned(),
            session_token: None,
        }
    }

    fn request(spec: &RequestSpec<'_>, text: &str) -> Request<()> {
        let endpoint = BucketEndpoint::parse("https://s3.test", "eu").unwrap();
        build_signed(spec, &endpoint, &account(), &Payload::text(text), OffsetDateTime::UNIX_EPOCH).unwrap()
    }

    #[test]
    fn unusual_keys_are_preserved_and_signed() {
        for (key, path) in [
            ("a b+c%20", "/photos/a%20b%2Bc%2520"),
            ("/a//../b/", "/photos//a//../b/"),
            ("\u{fc}\u{1}?#", "/photos/%C3%BC%01%3F%23"),
        ] {
            let spec = RequestSpec {
                bucket: "photos",
                key,
                query: vec![("tagging", ""), ("versionId", "+/=")],
                ..RequestSpec::default()
            };
            let request = request(&spec, "");
            assert_eq!(
                request.uri().to_string(),
                format!("https://s3.test{path}?tagging&versionId=%2B%2F%3D")
            );
            let headers: Vec<_> =
                request.headers().iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
            let server_request = lightningstor_sigv4::Request {
                method: "GET",
                path,
                query: request.uri().query().unwrap(),
                headers: &headers,
            };
            let caller =
                authenticate(&server_request, &Endpoint::s3("eu"), OffsetDateTime::UNIX_EPOCH).unwrap();
            let Caller::Signed(claim) = caller else { panic!("the request is not signed") };
            let key = SigningKey::derive("secret", claim.scope());
            claim.verify(&key).unwrap();
        }
    }

    #[test]
    fn put_has_content_length_and_get_does_not() {
        let length = |method, text| {
            let spec = RequestSpec { method, bucket: "photos", ..RequestSpec::default() };
            request(&spec, text).headers().get(CONTENT_LENGTH).cloned()
        };
        assert_eq!(length(Method::PUT, ""), Some(HeaderValue::from_static("0")));
        assert_eq!(length(Method::PUT, "12"), Some(HeaderValue::from_static("2")));
        assert_eq!(length(Method::GET, ""), None);
    }
}
