//! Recognizes the health checks of load balancers and of MinIO's tools.

use http::{Request, StatusCode, header::AUTHORIZATION};

/// No bucket can have this name.
const PATH: &str = "/_health";
const MINIO_PREFIX: &str = "/minio/health/";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HealthCheck {
    Live,
    Ready,
    /// Asks whether the node may be switched off, which `photon node check` answers.
    Maintenance,
}

impl HealthCheck {
    /// A signed request for one of MinIO's paths names an object of the bucket `minio`.
    pub(super) fn parse<B>(request: &Request<B>) -> Option<Self> {
        let path = request.uri().path();
        if path == PATH {
            return request.method().is_safe().then_some(Self::Ready);
        }
        let name = path.strip_prefix(MINIO_PREFIX)?;
        let query = request.uri().query().unwrap_or_default();
        let is_signed = request.headers().contains_key(AUTHORIZATION) || query.contains("Signature=");
        match name {
            _ if is_signed || !request.method().is_safe() => None,
            "live" => Some(Self::Live),
            "cluster" | "cluster/read" if query.contains("maintenance=true") => Some(Self::Maintenance),
            "ready" | "cluster" | "cluster/read" => Some(Self::Ready),
            _ => None,
        }
    }

    pub(super) fn status(self, is_ready: bool) -> StatusCode {
        match self {
            Self::Maintenance => StatusCode::NOT_IMPLEMENTED,
            Self::Ready if !is_ready => StatusCode::SERVICE_UNAVAILABLE,
            Self::Live | Self::Ready => StatusCode::OK,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_anonymous_reads_are_health_checks() {
        for (method, uri, expected) in [
            ("GET", "/_health", Some(503)),
            ("HEAD", "/minio/health/live", Some(200)),
            ("GET", "/minio/health/ready", Some(503)),
            ("GET", "/minio/health/cluster/read", Some(503)),
            ("GET", "/minio/health/cluster?maintenance=true", Some(501)),
            ("GET", "/minio/health/live?X-Amz-Signature=0", None),
            ("PUT", "/minio/health/live", None),
            ("GET", "/minio/health/other", None),
        ] {
            let request = Request::builder().method(method).uri(uri).body(()).unwrap();
            let status = HealthCheck::parse(&request).map(|check| check.status(false).as_u16());
            assert_eq!(status, expected, "{method} {uri}");
        }
    }
}
