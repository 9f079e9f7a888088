//! The endpoint and signing region of a bucket.
//!
//! A multi-region service responds to a request in the wrong region with the correct region or endpoint.

use std::fmt;

use http::{
    HeaderMap, Uri,
    header::LOCATION,
    uri::{Authority, Scheme},
};

use crate::{objects::text, xml::Element};

/// AWS has one endpoint per region under this domain.
const AWS: &str = "amazonaws.com";

/// An S3 endpoint and its signing region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BucketEndpoint {
    pub(crate) scheme: Scheme,
    pub(crate) authority: Authority,
    pub(crate) region: String,
}

impl BucketEndpoint {
    /// Parses `https://host:port`. URLs with a path are rejected.
    pub(crate) fn parse(endpoint: &str, region: &str) -> Option<Self> {
        let parts = endpoint.parse::<Uri>().ok()?.into_parts();
        let scheme = parts.scheme.filter(|scheme| *scheme == Scheme::HTTPS || *scheme == Scheme::HTTP)?;
        let authority = parts.authority.filter(|authority| !authority.as_str().contains('@'))?;
        let is_bare = parts.path_and_query.is_none_or(|path| path.as_str() == "/");
        is_bare.then(|| Self { scheme, authority, region: region.to_owned() })
    }

    /// Returns the endpoint that an error response redirects to, if it differs. Never downgrades from HTTPS
    /// to HTTP.
    pub(crate) fn redirect_target(&self, bucket: &str, headers: &HeaderMap, error: &Element) -> Option<Self> {
        let explicit_region =
            text(headers, "x-amz-bucket-region").unwrap_or_else(|| error.child_text("Region"));
        // MinIO gives the region only in the message, using AWS's wording.
        let message_tail = error
            .child_text("Message")
            .split_once("expecting '")
            .map_or("", |(_, message_tail)| message_tail);
        let region = if explicit_region.is_empty() {
            message_tail.split('\'').next().unwrap_or_default()
        } else {
            explicit_region
        };
        let mut target = self.clone();
        if !region.is_empty() {
            region.clone_into(&mut target.region);
        }
        if let Some((scheme, authority)) =
            text(headers, LOCATION.as_str()).and_then(|to| path_style_origin(to, bucket))
        {
            target.scheme = scheme;
            target.authority = authority;
        } else if let Some(at) = self.authority.as_str().find(AWS).filter(|_| target.region != self.region) {
            let domain = self.authority.as_str().get(at..)?;
            target.authority = format!("s3.{}.{domain}", target.region).parse().ok()?;
        }
        let is_downgrade = self.scheme == Scheme::HTTPS && target.scheme != Scheme::HTTPS;
        (target != *self && !is_downgrade).then_some(target)
    }
}

/// Returns the scheme and authority of a path-style URL for `bucket`.
fn path_style_origin(url: &str, bucket: &str) -> Option<(Scheme, Authority)> {
    let uri: Uri = url.parse().ok()?;
    let first_segment = uri.path().strip_prefix('/')?.split('/').next()?;
    let parts = (first_segment == bucket).then(|| uri.clone().into_parts())?;
    parts.scheme.zip(parts.authority)
}

impl fmt::Display for BucketEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme, self.authority)
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn parse_endpoint(endpoint: &str, region: &str) -> BucketEndpoint {
        BucketEndpoint::parse(endpoint, region).unwrap()
    }

    #[test]
    fn parse_accepts_only_bare_http_urls() {
        for (endpoint, address) in
            [("https://s3.test", "https://s3.test"), ("http://[::1]:9000/", "http://[::1]:9000")]
        {
            assert_eq!(parse_endpoint(endpoint, "eu").to_string(), address);
        }
        for invalid in
            ["s3.test", "s3.test:9000", "ftp://s3.test", "https://s3.test/minio", "https://a:b@s3.test"]
        {
            assert_eq!(BucketEndpoint::parse(invalid, "eu"), None, "{invalid}");
        }
    }

    #[test]
    fn requests_follow_a_bucket_to_its_region() {
        let no_headers = HeaderMap::new();
        let aws = parse_endpoint("https://s3.amazonaws.com", "us-east-1");
        let region_error =
            "<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-west-1</Region></Error>";
        let region_error = Element::parse(region_error).unwrap();
        let target = aws.redirect_target("photos", &no_headers, &region_error);
        assert_eq!(target, Some(parse_endpoint("https://s3.eu-west-1.amazonaws.com", "eu-west-1")));
        assert_eq!(target.unwrap().redirect_target("photos", &no_headers, &region_error), None);
        let message_error = "<Error><Message>The region is wrong; expecting 'eu-west-1'.</Message></Error>";
        for error in [region_error, Element::parse(message_error).unwrap()] {
            let target = parse_endpoint("https://minio.test:9000", "us-east-1").redirect_target(
                "photos",
                &no_headers,
                &error,
            );
            assert_eq!(target, Some(parse_endpoint("https://minio.test:9000", "eu-west-1")));
        }
    }

    #[test]
    fn redirects_never_downgrade_to_http() {
        let redirect = |from: &str, to: &'static str| {
            let headers = HeaderMap::from_iter([(LOCATION, HeaderValue::from_static(to))]);
            parse_endpoint(from, "eu").redirect_target("photos", &headers, &Element::default())
        };
        let other = Some(parse_endpoint("https://b.test", "eu"));
        assert_eq!(redirect("https://a.test", "https://b.test/photos/cat.jpg?x"), other);
        assert_eq!(redirect("https://a.test", "http://b.test/photos/cat.jpg"), None);
        // Virtual-hosted URLs are ignored, because this client uses path style.
        assert_eq!(redirect("https://a.test", "https://photos.b.test/cat.jpg"), None);
    }
}
