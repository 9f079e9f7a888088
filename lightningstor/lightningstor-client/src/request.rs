//! Requests as they go out: encoded once, and signed as they are.

use http::{
    HeaderMap, HeaderValue, Method, Request, Uri,
    header::{CONTENT_LENGTH, HOST},
};
use lightningstor_sigv4::{Endpoint, Signer, encode_path, encode_value};
use time::OffsetDateTime;

use crate::{Account, At, S3, S3Error, endpoint::BucketEndpoint, payload::Payload};

/// What S3 is asked.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ask<'a> {
    pub(crate) method: Method,
    /// Empty: the whole cloud.
    pub(crate) bucket: &'a str,
    /// Empty: the bucket.
    pub(crate) key: &'a str,
    /// Names with their values, as they are; some need none.
    pub(crate) query: Vec<(&'a str, &'a str)>,
    pub(crate) headers: HeaderMap,
}

impl Ask<'_> {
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

/// The request, with the headers that its payload needs.
pub(crate) fn signed(
    ask: &Ask<'_>,
    place: &BucketEndpoint,
    account: &Account,
    payload: &Payload,
    now: OffsetDateTime,
) -> Result<Request<()>, S3Error> {
    let strange = |what: &str| S3Error::Strange(format!("the request cannot be made: {what}"));
    let (path, query) = (ask.path(), ask.query());
    let mut headers = ask.headers.clone();
    let host = HeaderValue::from_str(place.authority.as_str());
    headers.insert(HOST, host.map_err(|error| strange(&error.to_string()))?);
    let own: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
    let request = lightningstor_sigv4::Request {
        method: ask.method.as_str(),
        path: &path,
        query: &query,
        headers: &own,
    };
    let signer = Signer {
        access_key: &account.access_key,
        secret_key: &account.secret_key,
        session_token: account.session_token.as_deref(),
        endpoint: &Endpoint::s3(&place.region),
        now,
    };
    let added = signer.sign_headers(&request, &payload.hash).map_err(|error| strange(&error.to_string()))?;
    for (name, value) in added {
        headers.insert(name, HeaderValue::try_from(value).map_err(|error| strange(&error.to_string()))?);
    }
    // Not signed, because it is the connection's. Without any data as well, some servers want to read it.
    if ask.method == Method::PUT || ask.method == Method::POST {
        headers.insert(CONTENT_LENGTH, payload.bytes().into());
    }
    let question = if query.is_empty() { "" } else { "?" };
    let mut request = Request::new(());
    let uri = format!("{place}{path}{question}{query}").parse::<Uri>();
    *request.uri_mut() = uri.map_err(|error| strange(&error.to_string()))?;
    *request.method_mut() = ask.method.clone();
    *request.headers_mut() = headers;
    Ok(request)
}

impl S3 {
    /// A presigned URL that downloads an object for so many seconds.
    ///
    /// # Errors
    /// When that is not between a second and seven days.
    pub fn presign(&self, at: At<'_>, lifetime_s: u32) -> Result<String, S3Error> {
        let (place, ask) = (self.place_of(at.bucket), at.ask(Method::GET));
        // Browsers leave a default port out of the Host header.
        let (host, default_port) =
            (place.authority.as_str(), if place.scheme == *"https" { ":443" } else { ":80" });
        let (host, path) = (host.trim_end_matches(default_port), ask.path());
        let request = lightningstor_sigv4::Request {
            method: "GET",
            path: &path,
            query: &ask.query(),
            headers: &[("host", host.as_bytes())],
        };
        let Account { access_key, secret_key, session_token, .. } = &*self.account();
        let signer = Signer {
            access_key,
            secret_key,
            session_token: session_token.as_deref(),
            endpoint: &Endpoint::s3(&place.region),
            now: OffsetDateTime::now_utc(),
        };
        let query =
            signer.sign_query(&request, lifetime_s).map_err(|error| S3Error::Strange(error.to_string()))?;
        Ok(format!("{}://{host}{path}?{query}", place.scheme))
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

    fn request(ask: &Ask<'_>, text: &str) -> Request<()> {
        let place = BucketEndpoint::parse("https://s3.test", "eu").unwrap();
        signed(ask, &place, &account(), &Payload::text(text), OffsetDateTime::UNIX_EPOCH).unwrap()
    }

    #[test]
    fn keys_of_all_kinds_arrive_as_they_are_and_are_signed_so() {
        for (key, path) in [
            ("a b+c%20", "/photos/a%20b%2Bc%2520"),
            ("/a//../b/", "/photos//a//../b/"),
            ("\u{fc}\u{1}?#", "/photos/%C3%BC%01%3F%23"),
        ] {
            let ask = Ask {
                bucket: "photos",
                key,
                query: vec![("tagging", ""), ("versionId", "+/=")],
                ..Ask::default()
            };
            let request = request(&ask, "");
            assert_eq!(
                request.uri().to_string(),
                format!("https://s3.test{path}?tagging&versionId=%2B%2F%3D")
            );
            let headers: Vec<_> =
                request.headers().iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
            let arrived = lightningstor_sigv4::Request {
                method: "GET",
                path,
                query: request.uri().query().unwrap(),
                headers: &headers,
            };
            let caller = authenticate(&arrived, &Endpoint::s3("eu"), OffsetDateTime::UNIX_EPOCH).unwrap();
            let Caller::Signed(claim) = caller else { panic!("it is not signed") };
            let key = SigningKey::derive("secret", claim.scope());
            claim.verify(&key).unwrap();
        }
    }

    #[test]
    fn what_could_have_data_says_how_much() {
        let length = |method, text| {
            let ask = Ask { method, bucket: "photos", ..Ask::default() };
            request(&ask, text).headers().get(CONTENT_LENGTH).cloned()
        };
        assert_eq!(length(Method::PUT, ""), Some(HeaderValue::from_static("0")));
        assert_eq!(length(Method::PUT, "12"), Some(HeaderValue::from_static("2")));
        assert_eq!(length(Method::GET, ""), None);
    }
}
