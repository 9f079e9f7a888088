//! The origin check, and the security headers of every response.

use axum::{extract::Request, middleware::Next, response::Response};
use http::{HeaderMap, HeaderValue};
use tonic::Status;

use crate::error::Result;

/// Handlers may set stricter values. The terminal library needs inline styles, and the VNC library `data:`
/// images.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(crate) async fn add_headers(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert_with(|| HeaderValue::from_static(value));
    }
    response
}

pub(crate) async fn same_origin(request: Request, next: Next) -> Result {
    if !is_same_origin(request.headers()) {
        return Err(Status::permission_denied("cross-site requests are refused").into());
    }
    Ok(next.run(request).await)
}

/// Another port of the same host is another origin: S3 and load balancers serve tenants' pages there.
fn is_same_origin(headers: &HeaderMap) -> bool {
    let header = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let matches_host = |origin: &str| {
        origin
            .split_once("://")
            .zip(header("host"))
            .is_some_and(|((_, authority), host)| authority.eq_ignore_ascii_case(host))
    };
    matches!(header("sec-fetch-site"), None | Some("same-origin" | "none"))
        && header("origin").is_none_or(matches_host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_host_and_port_pass() {
        for (name, value, passes) in [
            ("origin", "https://Cloud.test:7280", true),
            ("origin", "https://cloud.test:9000", false),
            ("origin", "https://cloud.test", false),
            ("origin", "https://cloud.test:7280.other.test", false),
            ("origin", "null", false),
            ("sec-fetch-site", "same-origin", true),
            ("sec-fetch-site", "same-site", false),
            ("sec-fetch-site", "cross-site", false),
        ] {
            let request = Request::builder().header("host", "cloud.test:7280").header(name, value);
            assert_eq!(is_same_origin(request.headers_ref().unwrap()), passes, "{name}: {value}");
        }
    }
}
