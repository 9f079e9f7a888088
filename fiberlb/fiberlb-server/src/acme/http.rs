//! The HTTP client for a CA: TLS only, with time and size limits, and support for `Retry-After`.
//!
//! The ACME library only looks at the body of an error response, and ignores its `Retry-After`. This client
//! therefore turns error responses into errors that carry that time. Only `badNonce` is passed through,
//! because the library retries it with a fresh nonce.

use std::{
    future::poll_fn,
    pin::Pin,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::{BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, Request, Response, StatusCode, header::RETRY_AFTER};
use http_body::Body;
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioTimer},
};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient, Problem};
use photon_records::unix_ms;
use photon_runtime::{BoxError, https};
use rustls::ClientConfig;
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum response size. A certificate for 100 hosts with its chain is about 20 KiB.
const BYTES_MAX: usize = 1 << 20;

const PROBLEM_TYPE_PREFIX: &str = "urn:ietf:params:acme:error:";
const BAD_NONCE: &str = "badNonce";
/// Problem types that do not depend on the request, which may succeed later (RFC 8555 §6.5 to §6.7).
const TRANSIENT_PROBLEMS: [&str; 3] = [BAD_NONCE, "rateLimited", "serverInternal"];

/// The HTTP transport for the ACME library.
#[derive(Debug, Clone)]
pub(super) struct Http(Client<https::Connector, BodyWrapper<Bytes>>);

/// An error response from the CA.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub(super) struct CaRejection {
    /// The CA's description of the problem.
    pub(super) reason: String,
    /// The time from `Retry-After`, or 0 if there was none.
    pub(super) retry_after_unix_ms: u64,
    /// The CA is overloaded or failing, so a retry may succeed.
    pub(super) is_transient: bool,
}

impl Http {
    pub(super) fn new(tls: ClientConfig) -> Self {
        let mut connector = https::connector(tls, Some(CONNECT_TIMEOUT));
        connector.enforce_https();
        let mut client = Client::builder(TokioExecutor::new());
        client.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        Self(client.build(connector))
    }
}

impl HttpClient for Http {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let pending = https::send(&self.0, request);
        Box::pin(async move {
            let result = timeout(RESPONSE_TIMEOUT, async { read_response(pending?.await?).await }).await;
            let timed_out =
                |_elapsed| Err(format!("no response within {} s", RESPONSE_TIMEOUT.as_secs()).into());
            result.unwrap_or_else(timed_out).map_err(Error::Other)
        })
    }
}

/// Reads a whole response, and converts an error response into a [`CaRejection`].
async fn read_response<B: Body<Error: Into<BoxError>> + Unpin>(
    response: Response<B>,
) -> Result<BytesResponse, BoxError> {
    let (parts, mut body) = response.into_parts();
    let mut data = BytesMut::new();
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        if let Ok(piece) = frame.map_err(Into::<BoxError>::into)?.into_data() {
            data.put(piece);
        }
        if data.len() > BYTES_MAX {
            return Err(format!("the response exceeds {BYTES_MAX} bytes").into());
        }
    }
    let problem = serde_json::from_slice::<Problem>(&data).ok().filter(|_| !parts.status.is_success());
    let is_bad_nonce = problem.as_ref().and_then(problem_type) == Some(BAD_NONCE);
    if parts.status.is_success() || is_bad_nonce {
        return Ok(BytesResponse { parts, body: Box::new(data.freeze()) });
    }
    let is_transient = match &problem {
        _ if parts.status.is_server_error() || parts.status == StatusCode::TOO_MANY_REQUESTS => true,
        Some(problem) => is_transient_problem(problem),
        // Without a problem document, the error probably came from an intermediary.
        None => parts.status != StatusCode::NOT_FOUND,
    };
    let reason =
        problem.map_or_else(|| format!("HTTP status {}", parts.status), |problem| describe_problem(&problem));
    let retry_after_unix_ms = retry_unix_ms(&parts.headers, unix_ms());
    Err(CaRejection { reason, retry_after_unix_ms, is_transient }.into())
}

fn problem_type(problem: &Problem) -> Option<&str> {
    problem.r#type.as_ref()?.strip_prefix(PROBLEM_TYPE_PREFIX)
}

/// Whether the rejected request may succeed later.
pub(super) fn is_transient_problem(problem: &Problem) -> bool {
    problem_type(problem).is_some_and(|kind| TRANSIENT_PROBLEMS.contains(&kind))
}

/// The CA's description of a problem and its subproblems.
pub(super) fn describe_problem(problem: &Problem) -> String {
    let detail = problem.detail.as_ref().or(problem.r#type.as_ref()).map(|detail| detail.trim().to_owned());
    let mut description = detail.unwrap_or_else(|| "no reason given".to_owned());
    for part in &problem.subproblems {
        description += &format!("; {part}");
    }
    description
}

/// Parses `Retry-After`, which is either seconds or a date (RFC 9110 §10.2.3). Returns 0 if it is missing or
/// invalid.
fn retry_unix_ms(headers: &HeaderMap, now_unix_ms: u64) -> u64 {
    let header = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()).map(str::trim);
    let Some(header) = header else { return 0 };
    if let Ok(seconds) = header.parse::<u64>() {
        return now_unix_ms.saturating_add(seconds.saturating_mul(1_000));
    }
    let date = httpdate::parse_http_date(header).unwrap_or(SystemTime::UNIX_EPOCH);
    let since = date.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    async fn receive(status: u16, body: &str) -> Result<usize, BoxError> {
        let mut response = Response::new(BodyWrapper::<Bytes>::from(body.as_bytes().to_vec()));
        *response.status_mut() = StatusCode::from_u16(status).unwrap();
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("3600"));
        Ok(read_response(response).await?.body.into_bytes().await?.len())
    }

    #[tokio::test]
    async fn rejection_carries_reason_and_retry_after() {
        let problem = r#"{"type":"urn:ietf:params:acme:error:rateLimited","detail":"too many certificates"}"#;
        let rate_limited = receive(429, problem).await.unwrap_err().downcast::<CaRejection>().unwrap();
        assert_eq!(rate_limited.reason, "too many certificates");
        assert!(rate_limited.retry_after_unix_ms > unix_ms() + 3_500_000);
        let bad_gateway = receive(502, "<html>").await.unwrap_err().downcast::<CaRejection>().unwrap();
        assert_eq!(bad_gateway.reason, "HTTP status 502 Bad Gateway");
        let not_found = receive(404, "{}").await.unwrap_err().downcast::<CaRejection>().unwrap();
        assert!(rate_limited.is_transient && bad_gateway.is_transient && !not_found.is_transient);
        for status in [400, 403] {
            let busy = receive(status, problem).await.unwrap_err().downcast::<CaRejection>().unwrap();
            assert!(busy.is_transient && busy.retry_after_unix_ms > 0, "{status}");
        }
        let malformed = problem.replace("rateLimited", "malformed");
        assert!(!receive(400, &malformed).await.unwrap_err().downcast::<CaRejection>().unwrap().is_transient);
        assert!(receive(403, "<html>").await.unwrap_err().downcast::<CaRejection>().unwrap().is_transient);
        // These responses are passed on to the library.
        let nonce = problem.replace("rateLimited", "badNonce");
        assert_eq!(
            (receive(400, &nonce).await.unwrap(), receive(200, "{}").await.unwrap()),
            (nonce.len(), 2)
        );
    }

    #[test]
    fn retry_after_parses_seconds_and_dates() {
        let parse = |value: &'static str| {
            retry_unix_ms(&HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(value))]), 5_000)
        };
        assert_eq!((parse("10"), parse(" 0 "), parse("soon")), (15_000, 5_000, 0));
        assert_eq!(parse("Sun, 06 Nov 1994 08:49:37 GMT"), 784_111_777_000);
        assert_eq!(retry_unix_ms(&HeaderMap::new(), 5_000), 0);
    }
}
