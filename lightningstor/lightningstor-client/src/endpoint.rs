//! The endpoint and signing region of a bucket.
//!
//! Clouds with several regions answer a request that came to the wrong one with the name of the right one, or with an address.

use std::fmt;

use http::{
    HeaderMap, Uri,
    header::LOCATION,
    uri::{Authority, Scheme},
};

use crate::{objects::text, xml::Element};

/// AWS has an address for each region.
const AWS: &str = "amazonaws.com";

/// An address of S3 and its region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BucketEndpoint {
    pub(crate) scheme: Scheme,
    pub(crate) authority: Authority,
    pub(crate) region: String,
}

impl BucketEndpoint {
    /// Reads `https://host:port`; there is no S3 behind a path.
    pub(crate) fn parse(endpoint: &str, region: &str) -> Option<Self> {
        let parts = endpoint.parse::<Uri>().ok()?.into_parts();
        let scheme = parts.scheme.filter(|scheme| *scheme == Scheme::HTTPS || *scheme == Scheme::HTTP)?;
        let authority = parts.authority.filter(|authority| !authority.as_str().contains('@'))?;
        let is_bare = parts.path_and_query.is_none_or(|path| path.as_str() == "/");
        is_bare.then(|| Self { scheme, authority, region: region.to_owned() })
    }

    /// Where an answer says that a bucket is, if that is somewhere else. Nobody is followed out of TLS.
    pub(crate) fn corrected(&self, bucket: &str, headers: &HeaderMap, error: &Element) -> Option<Self> {
        let named = text(headers, "x-amz-bucket-region").unwrap_or_else(|| error.text_of("Region"));
        // MinIO has it in its message alone, in the words of AWS.
        let told = error.text_of("Message").split_once("expecting '").map_or("", |(_, told)| told);
        let region = if named.is_empty() { told.split('\'').next().unwrap_or_default() } else { named };
        let mut new = self.clone();
        if !region.is_empty() {
            region.clone_into(&mut new.region);
        }
        if let Some((scheme, authority)) = text(headers, LOCATION.as_str()).and_then(|to| address(to, bucket))
        {
            (new.scheme, new.authority) = (scheme, authority);
        } else if let Some(at) = self.authority.as_str().find(AWS).filter(|_| new.region != self.region) {
            let domain = self.authority.as_str().get(at..)?;
            new.authority = format!("s3.{}.{domain}", new.region).parse().ok()?;
        }
        let is_exposed = self.scheme == Scheme::HTTPS && new.scheme != Scheme::HTTPS;
        (new != *self && !is_exposed).then_some(new)
    }
}

/// The address of a link that has the bucket in its path, as our requests do.
fn address(link: &str, bucket: &str) -> Option<(Scheme, Authority)> {
    let uri: Uri = link.parse().ok()?;
    let named = uri.path().strip_prefix('/')?.split('/').next()?;
    let parts = (named == bucket).then(|| uri.clone().into_parts())?;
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

    fn place(endpoint: &str, region: &str) -> BucketEndpoint {
        BucketEndpoint::parse(endpoint, region).unwrap()
    }

    #[test]
    fn only_addresses_without_a_path_are_taken() {
        for (endpoint, address) in
            [("https://s3.test", "https://s3.test"), ("http://[::1]:9000/", "http://[::1]:9000")]
        {
            assert_eq!(place(endpoint, "eu").to_string(), address);
        }
        for wrong in
            ["s3.test", "s3.test:9000", "ftp://s3.test", "https://s3.test/minio", "https://a:b@s3.test"]
        {
            assert_eq!(BucketEndpoint::parse(wrong, "eu"), None, "{wrong}");
        }
    }

    #[test]
    fn requests_follow_a_bucket_to_its_region() {
        let (nothing, aws) = (HeaderMap::new(), place("https://s3.amazonaws.com", "us-east-1"));
        let named = "<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-west-1</Region></Error>";
        let named = Element::parse(named).unwrap();
        let moved = aws.corrected("photos", &nothing, &named);
        assert_eq!(moved, Some(place("https://s3.eu-west-1.amazonaws.com", "eu-west-1")));
        assert_eq!(moved.unwrap().corrected("photos", &nothing, &named), None);
        let told = "<Error><Message>The region is wrong; expecting 'eu-west-1'.</Message></Error>";
        for error in [named, Element::parse(told).unwrap()] {
            let moved = place("https://minio.test:9000", "us-east-1").corrected("photos", &nothing, &error);
            assert_eq!(moved, Some(place("https://minio.test:9000", "eu-west-1")));
        }
    }

    #[test]
    fn links_are_followed_but_not_out_of_tls() {
        let sent = |from: &str, to: &'static str| {
            let headers = HeaderMap::from_iter([(LOCATION, HeaderValue::from_static(to))]);
            place(from, "eu").corrected("photos", &headers, &Element::default())
        };
        let other = Some(place("https://b.test", "eu"));
        assert_eq!(sent("https://a.test", "https://b.test/photos/cat.jpg?x"), other);
        assert_eq!(sent("https://a.test", "http://b.test/photos/cat.jpg"), None);
        // The bucket is in the name of the host, where our requests do not have it.
        assert_eq!(sent("https://a.test", "https://photos.b.test/cat.jpg"), None);
    }
}
