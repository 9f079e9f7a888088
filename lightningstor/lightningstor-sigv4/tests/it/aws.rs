//! AWS's own signer, configured as in the S3 SDK.

use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::{
    http_request::{
        PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SignatureLocation,
        SigningSettings, UriPathNormalizationMode, sign,
    },
    sign::v4::{SigningParams, sign_chunk, sign_trailer},
};
use aws_smithy_runtime_api::{client::identity::Identity, http::Headers};

use crate::helpers::{ACCESS_KEY, SECRET_KEY, TestRequest, may_24};

/// Names and values.
type Pairs = Vec<(String, String)>;

pub(crate) struct Aws(Identity);

impl Aws {
    pub(crate) fn new(session_token: Option<String>) -> Self {
        Self(Credentials::new(ACCESS_KEY, SECRET_KEY, session_token, None, "test").into())
    }

    fn params(&self, settings: SigningSettings) -> SigningParams<'_, SigningSettings> {
        let params = SigningParams::builder().identity(&self.0).region("us-east-1").name("s3");
        params.time(SystemTime::from(may_24())).settings(settings).build().unwrap()
    }

    /// Adds the signature headers to a request. `payload` becomes the value of `x-amz-content-sha256`.
    pub(crate) fn sign_headers(&self, request: &mut TestRequest, payload: &str) {
        let body = SignableBody::Precomputed(payload.to_owned());
        let (headers, _) = self.instructions(request, body, SignatureLocation::Headers, None);
        request.headers.extend(headers);
    }

    /// Returns the unencoded query parameters that presign a request.
    pub(crate) fn sign_query(&self, request: &TestRequest, lifetime: Duration) -> Pairs {
        self.instructions(
            request,
            SignableBody::UnsignedPayload,
            SignatureLocation::QueryParams,
            Some(lifetime),
        )
        .1
    }

    fn instructions(
        &self,
        request: &TestRequest,
        body: SignableBody<'_>,
        location: SignatureLocation,
        lifetime: Option<Duration>,
    ) -> (Pairs, Pairs) {
        let mut settings = SigningSettings::default();
        settings.percent_encoding_mode = PercentEncodingMode::Single;
        settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        settings.signature_location = location;
        settings.expires_in = lifetime;
        let uri = format!("https://s3.example{}?{}", request.path, request.query);
        let headers = request.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let signable = SignableRequest::new(&request.method, uri, headers, body).unwrap();
        let (instructions, _) = sign(signable, &self.params(settings).into()).unwrap().into_parts();
        let (headers, parameters) = instructions.into_parts();
        let headers =
            headers.iter().map(|header| (header.name().to_owned(), header.value().to_owned())).collect();
        let parameters =
            parameters.into_iter().map(|(name, value)| (name.to_owned(), value.into_owned())).collect();
        (headers, parameters)
    }

    /// Returns the signed data chunks, the final chunk and the signed trailers, as separate buffers. `seed`
    /// is the request's signature.
    pub(crate) fn chunks(
        &self,
        seed: &str,
        data: &[&[u8]],
        trailers: &[(&'static str, String)],
    ) -> Vec<Vec<u8>> {
        let params = self.params(SigningSettings::default());
        let mut previous = seed.to_owned();
        let mut chunks = Vec::new();
        for data in data.iter().copied().chain([&b""[..]]) {
            let chunk = bytes::Bytes::copy_from_slice(data);
            previous = sign_chunk(&chunk, &previous, &params).unwrap().into_parts().1;
            let head = format!("{:x};chunk-signature={previous}\r\n", data.len());
            let end: &[u8] = if data.is_empty() { b"" } else { b"\r\n" };
            chunks.push([head.as_bytes(), data, end].concat());
        }
        let mut tail = String::new();
        if !trailers.is_empty() {
            let mut headers = Headers::new();
            for (name, value) in trailers {
                headers.insert(*name, value.clone());
                tail.push_str(&format!("{name}:{value}\r\n"));
            }
            let signature = sign_trailer(&headers, &previous, &params).unwrap().into_parts().1;
            tail.push_str(&format!("x-amz-trailer-signature:{signature}\r\n"));
        }
        chunks.push(format!("{tail}\r\n").into_bytes());
        chunks
    }
}

/// The signature in an `Authorization` header.
pub(crate) fn signature(request: &TestRequest) -> &str {
    request.header("authorization").rsplit_once("Signature=").unwrap().1
}
