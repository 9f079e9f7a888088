//! Buckets that are addressed by host name: `bucket.s3.example.com/key` is `s3.example.com/bucket/key`.

use http::{Extensions, HeaderMap, Uri, header::HOST, request::Parts};
use photon_runtime::Origin;
use s3s::{S3Error, S3ErrorCode};

/// The domain names of the S3 endpoint.
#[derive(Debug)]
pub(super) struct Domains(Vec<String>);

impl Domains {
    pub(super) fn new(names: &[String]) -> Self {
        let mut names = names.to_vec();
        // Longest first, so that a domain that is a subdomain of another is not mistaken for a bucket.
        names.sort_by_key(|name| std::cmp::Reverse(name.len()));
        Self(names)
    }

    /// The bucket that a request addresses, from its host or else its path.
    pub(super) fn bucket_of(&self, uri: &Uri, headers: &HeaderMap) -> String {
        let in_path = || uri.path().trim_start_matches('/').split('/').next().unwrap_or_default().to_owned();
        self.bucket_from_host(host(headers)).unwrap_or_else(in_path)
    }

    /// Whether the host names a bucket.
    pub(super) fn is_virtual_hosted(&self, headers: &HeaderMap) -> bool {
        self.bucket_from_host(host(headers)).is_some()
    }

    /// Rewrites a virtual-hosted request to path style.
    pub(super) fn resolve(&self, request: &mut Parts) -> Result<(), S3Error> {
        let Some(bucket) = self.bucket_from_host(host(&request.headers)) else { return Ok(()) };
        let rest = request.uri.path_and_query().map_or("/", |rest| rest.as_str());
        let path = format!("/{bucket}{rest}");
        request.uri = Uri::try_from(path).map_err(|_invalid| S3Error::new(S3ErrorCode::InvalidURI))?;
        Ok(())
    }

    fn bucket_from_host(&self, host: &str) -> Option<String> {
        let name = host.rsplit_once(':').map_or(host, |(name, _port)| name).to_ascii_lowercase();
        let match_domain = |domain: &String| match name.strip_suffix(domain.as_str())? {
            "" => Some(None),
            bucket => bucket.strip_suffix('.').map(|bucket| Some(bucket.to_owned())),
        };
        self.0.iter().find_map(match_domain).flatten()
    }
}

/// The scheme and host that the client used, such as `https://s3.example.com`. Applications display the
/// object URLs built from it and store them as links.
pub(super) fn base_url(extensions: &Extensions, headers: &HeaderMap) -> String {
    let has_tls = extensions.get::<Origin>().is_some_and(|origin| origin.tls.is_some());
    let scheme = if has_tls { "https" } else { "http" };
    format!("{scheme}://{}", host(headers))
}

fn host(headers: &HeaderMap) -> &str {
    headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolve_uses_longest_matching_domain() {
        let domains = Domains::new(&["example.com".to_owned(), "s3.example.com".to_owned()]);
        for (host, uri, expected) in [
            ("b.s3.example.com:9000", "/a%2Fb//?uploads", "/b/a%2Fb//?uploads"),
            ("B.S3.example.com", "/", "/b/"),
            ("a.b.example.com", "/?prefix=x", "/a.b/?prefix=x"),
            ("s3.example.com:9000", "/b/k", "/b/k"),
            ("127.0.0.1:9000", "/b/k", "/b/k"),
            ("[::1]:9000", "/b/k", "/b/k"),
            ("xs3.example.com", "/k", "/xs3/k"),
            ("other.org", "/b/k", "/b/k"),
            ("notexample.com", "/b/k", "/b/k"),
        ] {
            let request = http::Request::builder().uri(uri).header(HOST, host).body(()).unwrap();
            let (mut parts, ()) = request.into_parts();
            domains.resolve(&mut parts).unwrap();
            assert_eq!(parts.uri, expected, "{host}");
        }
    }
}
