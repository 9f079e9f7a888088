//! Requests to a CA: over TLS, bounded in time and size, and with its word of when to come back.
//!
//! The library that speaks ACME goes by what an answer has in it, and knows nothing of `Retry-After` beside a refusal. So refusals end here,
//! as errors that say it. Only those of a nonce pass, as the library tries again with the next one.

use std::{
    future::poll_fn,
    pin::Pin,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::{BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, Request, Response, StatusCode, header::RETRY_AFTER};
use http_body::Body;
use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::{TokioExecutor, TokioTimer},
};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient, Problem};
use photon_records::unix_ms;
use photon_runtime::BoxError;
use rustls::ClientConfig;
use tokio::time::timeout;

const CONNECT_WITHIN: Duration = Duration::from_secs(10);
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const IDLE_MAX: Duration = Duration::from_secs(30);
/// A certificate with 100 hosts and all those behind it has some 20 KiB.
const BYTES_MAX: usize = 1 << 20;

/// What kinds of problems begin with.
const KIND: &str = "urn:ietf:params:acme:error:";
const BAD_NONCE: &str = "badNonce";
/// Kinds that say nothing of what was asked for: the CA may do the same later (RFC 8555 §6.5 to §6.7).
const PASSING: [&str; 3] = [BAD_NONCE, "rateLimited", "serverInternal"];

/// Speaks HTTP with a CA.
#[derive(Debug, Clone)]
pub(super) struct Http(Client<HttpsConnector<HttpConnector>, BodyWrapper<Bytes>>);

/// The CA does not do what it was asked for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub(super) struct Refusal {
    /// In its words.
    pub(super) why: String,
    /// When it may be asked again; 0: it does not say.
    pub(super) until_unix_ms: u64,
    /// It is busy or broken, and may do the same later.
    pub(super) is_passing: bool,
}

impl Http {
    pub(super) fn new(tls: ClientConfig) -> Self {
        let mut tcp = HttpConnector::new();
        // TLS is put around it.
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_WITHIN));
        let mut connector = HttpsConnector::from((tcp, tls));
        connector.enforce_https();
        let mut client = Client::builder(TokioExecutor::new());
        client.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX);
        Self(client.build(connector))
    }
}

impl HttpClient for Http {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let sent = self.0.request(request);
        Box::pin(async move {
            let answered = timeout(ANSWER_WITHIN, async { read(sent.await?).await }).await;
            let late = |_elapsed| Err(format!("no response within {} s", ANSWER_WITHIN.as_secs()).into());
            answered.unwrap_or_else(late).map_err(Error::Other)
        })
    }
}

/// Takes a whole answer, unless it is a refusal.
async fn read<B: Body<Error: Into<BoxError>> + Unpin>(
    answer: Response<B>,
) -> Result<BytesResponse, BoxError> {
    let (parts, mut body) = answer.into_parts();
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
    let is_about_nonce = problem.as_ref().and_then(kind) == Some(BAD_NONCE);
    if parts.status.is_success() || is_about_nonce {
        return Ok(BytesResponse { parts, body: Box::new(data.freeze()) });
    }
    let is_passing = match &problem {
        _ if parts.status.is_server_error() || parts.status == StatusCode::TOO_MANY_REQUESTS => true,
        Some(problem) => is_passing(problem),
        // The CA has not said so itself, but something on the way to it.
        None => parts.status != StatusCode::NOT_FOUND,
    };
    let why = problem.map_or_else(|| format!("HTTP status {}", parts.status), |found| words(&found));
    let until_unix_ms = retry_unix_ms(&parts.headers, unix_ms());
    Err(Refusal { why, until_unix_ms, is_passing }.into())
}

fn kind(problem: &Problem) -> Option<&str> {
    problem.r#type.as_ref()?.strip_prefix(KIND)
}

/// Whether the CA may do later what it has refused.
pub(super) fn is_passing(problem: &Problem) -> bool {
    kind(problem).is_some_and(|kind| PASSING.contains(&kind))
}

/// What is wrong, in the CA's own words.
pub(super) fn words(problem: &Problem) -> String {
    let said = problem.detail.as_ref().or(problem.r#type.as_ref()).map(|said| said.trim().to_owned());
    let mut words = said.unwrap_or_else(|| "no reason given".to_owned());
    for part in &problem.subproblems {
        words += &format!("; {part}");
    }
    words
}

/// `Retry-After` has seconds, or a date (RFC 9110 §10.2.3).
fn retry_unix_ms(headers: &HeaderMap, now_unix_ms: u64) -> u64 {
    let told = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()).map(str::trim);
    let Some(told) = told else { return 0 };
    if let Ok(seconds) = told.parse::<u64>() {
        return now_unix_ms.saturating_add(seconds.saturating_mul(1_000));
    }
    let date = httpdate::parse_http_date(told).unwrap_or(SystemTime::UNIX_EPOCH);
    let since = date.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    async fn answer(status: u16, body: &str) -> Result<usize, BoxError> {
        let mut answer = Response::new(BodyWrapper::<Bytes>::from(body.as_bytes().to_vec()));
        *answer.status_mut() = StatusCode::from_u16(status).unwrap();
        answer.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("3600"));
        Ok(read(answer).await?.body.into_bytes().await?.len())
    }

    #[tokio::test]
    async fn refusal_has_the_words_of_the_ca_and_when_to_come_back() {
        let problem = r#"{"type":"urn:ietf:params:acme:error:rateLimited","detail":"too many certificates"}"#;
        let refused = answer(429, problem).await.unwrap_err().downcast::<Refusal>().unwrap();
        assert_eq!(refused.why, "too many certificates");
        assert!(refused.until_unix_ms > unix_ms() + 3_500_000);
        let broken = answer(502, "<html>").await.unwrap_err().downcast::<Refusal>().unwrap();
        assert_eq!(broken.why, "HTTP status 502 Bad Gateway");
        let gone = answer(404, "{}").await.unwrap_err().downcast::<Refusal>().unwrap();
        assert!(refused.is_passing && broken.is_passing && !gone.is_passing);
        for status in [400, 403] {
            let busy = answer(status, problem).await.unwrap_err().downcast::<Refusal>().unwrap();
            assert!(busy.is_passing && busy.until_unix_ms > 0, "{status}");
        }
        let wrong = problem.replace("rateLimited", "malformed");
        assert!(!answer(400, &wrong).await.unwrap_err().downcast::<Refusal>().unwrap().is_passing);
        assert!(answer(403, "<html>").await.unwrap_err().downcast::<Refusal>().unwrap().is_passing);
        // With these, the library goes on.
        let nonce = problem.replace("rateLimited", "badNonce");
        assert_eq!((answer(400, &nonce).await.unwrap(), answer(200, "{}").await.unwrap()), (nonce.len(), 2));
    }

    #[test]
    fn time_to_come_back_is_a_number_or_a_date() {
        let told = |value: &'static str| {
            retry_unix_ms(&HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(value))]), 5_000)
        };
        assert_eq!((told("10"), told(" 0 "), told("soon")), (15_000, 5_000, 0));
        assert_eq!(told("Sun, 06 Nov 1994 08:49:37 GMT"), 784_111_777_000);
        assert_eq!(retry_unix_ms(&HeaderMap::new(), 5_000), 0);
    }
}
