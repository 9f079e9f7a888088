//! An S3 client with the few operations that PhotonCloud needs. It works with LightningSTOR and any other S3
//! service.
//!
//! An [`S3`] client uses one account at one endpoint. It supports buckets, bucket settings, single-request
//! uploads ([`S3::put`]) and multipart uploads ([`S3::begin`]). Object data is streamed ([`Data`]), never
//! buffered whole. Tasks can share one client.
//!
//! # Invariants
//! - Every upload carries a checksum that the server verifies.
//! - Transient errors are retried with [`with_retries`]. The client retries small requests; callers retry
//!   streamed ones, because the data source must be reopened.
//! - A request times out after one minute without progress.
//!
//! # Non-goals
//! Configuration, command-line handling and the rest of the S3 API, which standard S3 tools cover.

mod checksum;
mod connection;
pub mod copy;
mod deprecated;
mod endpoint;
mod error;
mod lists;
mod locks;
mod meter;
pub mod multipart;
mod objects;
mod payload;
mod request;
mod settings;
mod uploads;
mod xml;

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use http::{HeaderMap, Response};
use hyper::body::Incoming;
use parking_lot::Mutex;
use photon_runtime::{errors::chain, https};
use time::OffsetDateTime;
use tokio::time::sleep;

#[allow(deprecated, reason = "released names stay available")]
pub use self::deprecated::{At, Found, patiently};
pub use self::{
    checksum::Crc,
    connection::{OpenError, Trusted},
    error::S3Error,
    lists::{Bucket, Listed, Pages},
    locks::Lock,
    meter::{Attempt, Meter},
    objects::{ObjectDownload, ObjectRef, text},
    payload::Data,
    uploads::{Part, Upload},
};
use self::{
    connection::Http, endpoint::BucketEndpoint, payload::Payload, request::RequestSpec, xml::Element,
};

/// A request fails if the server neither sends nor accepts data for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// With backoff, enough to outlast an outage of about 30 seconds.
const ATTEMPTS_MAX: u32 = 10;
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// An S3 endpoint and its credentials.
pub struct Account {
    /// `https://host:port`
    pub endpoint: String,
    /// The region that requests are signed for.
    pub region: String,
    /// The access key ID.
    pub access_key: String,
    /// The secret key that signs requests.
    pub secret_key: String,
    /// The session token of temporary credentials.
    pub session_token: Option<String>,
}

/// Omits the secret key and the session token.
impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { endpoint, region, access_key, .. } = self;
        let mut debug = f.debug_struct("Account");
        debug.field("endpoint", endpoint).field("region", region).field("access_key", access_key);
        debug.finish_non_exhaustive()
    }
}

/// Returns the account that signs the next request.
type AccountSource = Arc<dyn Fn() -> Arc<Account> + Send + Sync>;

fn fixed_account(account: Account) -> AccountSource {
    let account = Arc::new(account);
    Arc::new(move || Arc::clone(&account))
}

/// An S3 client.
pub struct S3 {
    http: Http,
    account: Mutex<AccountSource>,
    default_endpoint: BucketEndpoint,
    /// Endpoints learned from redirects, by bucket. The entry for the empty name overrides the default
    /// endpoint.
    redirects: Mutex<HashMap<String, BucketEndpoint>>,
    /// Connection errors are not retried before the first response, because the address is probably wrong.
    has_responded: AtomicBool,
    /// Unfinished multipart uploads that this client started.
    active_uploads: Mutex<Vec<Upload>>,
    /// A hint for the user, appended to certificate errors.
    certificate_hint: &'static str,
    /// Added to every request.
    headers: HeaderMap,
}

impl fmt::Debug for S3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3").field("account", &self.account()).finish_non_exhaustive()
    }
}

/// A response whose body has been read into memory.
struct BufferedResponse {
    headers: HeaderMap,
    text: String,
}

impl S3 {
    /// Creates a client without connecting.
    ///
    /// # Errors
    /// If the endpoint or the CA is invalid.
    pub fn new(account: Account, trusted: &Trusted) -> Result<Self, OpenError> {
        let default_endpoint = BucketEndpoint::parse(&account.endpoint, &account.region);
        let default_endpoint =
            default_endpoint.ok_or_else(|| OpenError::Address(account.endpoint.clone()))?;
        Ok(Self {
            http: connection::open(trusted)?,
            account: Mutex::new(fixed_account(account)),
            default_endpoint,
            redirects: Mutex::default(),
            has_responded: AtomicBool::new(false),
            active_uploads: Mutex::default(),
            certificate_hint: "",
            headers: HeaderMap::new(),
        })
    }

    /// Sets a hint for the user that is appended to certificate errors.
    #[must_use]
    pub fn with_certificate_hint(self, certificate_hint: &'static str) -> Self {
        Self { certificate_hint, ..self }
    }

    /// Returns a client that shares this one's connections, and adds `headers` to every request.
    #[must_use]
    pub fn with_headers(&self, headers: HeaderMap) -> Self {
        Self {
            http: self.http.clone(),
            account: Mutex::new(Arc::clone(&self.account.lock())),
            default_endpoint: self.default_endpoint.clone(),
            redirects: Mutex::new(self.redirects.lock().clone()),
            has_responded: AtomicBool::new(self.has_responded.load(Ordering::Relaxed)),
            active_uploads: Mutex::default(),
            certificate_hint: self.certificate_hint,
            headers,
        }
    }

    /// Signs later requests with the keys of `account`, such as renewed temporary ones. The endpoint is
    /// unchanged.
    pub fn set_credentials(&self, account: Account) {
        *self.account.lock() = fixed_account(account);
    }

    /// Signs each later request with the keys that `source` returns at that time. The endpoint is unchanged.
    pub fn follow_credentials(&self, source: impl Fn() -> Account + Send + Sync + 'static) {
        *self.account.lock() = Arc::new(move || Arc::new(source()));
    }

    fn account(&self) -> Arc<Account> {
        let source = Arc::clone(&self.account.lock());
        source()
    }

    /// Sends a small request with retries, and buffers the response.
    async fn send_with_retry(&self, spec: &RequestSpec<'_>, text: &str) -> Result<BufferedResponse, S3Error> {
        with_retries(async || {
            let (head, body) = self.send_once(spec, Payload::text(text)).await?.into_parts();
            Ok(BufferedResponse { headers: head.headers, text: payload::read(body).await? })
        })
        .await
    }

    async fn send_once(
        &self,
        spec: &RequestSpec<'_>,
        payload: Payload,
    ) -> Result<Response<Incoming>, S3Error> {
        let endpoint = self.endpoint_for(spec.bucket);
        let now = OffsetDateTime::now_utc();
        let mut extended = spec.clone();
        extended.headers.extend(self.headers.clone());
        let request = request::build_signed(&extended, &endpoint, &self.account(), &payload, now)?;
        let watchdog = payload.body.watchdog.clone();
        let pending = https::send(&self.http, request.map(|()| payload.body));
        let pending = pending.map_err(|error| S3Error::Refused {
            status: http::StatusCode::FORBIDDEN,
            code: "DryRun".to_owned(),
            message: error.to_string(),
        })?;
        let response = tokio::select! {
            response = pending => response,
            () = watchdog.expired() => return Err(S3Error::Silent { at: endpoint.to_string() }),
        };
        let response = response.map_err(|error| S3Error::Unreached {
            at: endpoint.to_string(),
            why: connection::add_certificate_hint(&chain(&error).to_string(), self.certificate_hint),
            is_known: self.has_responded.load(Ordering::Relaxed),
        })?;
        self.has_responded.store(true, Ordering::Relaxed);
        if response.status().is_success() {
            Ok(response)
        } else {
            Err(self.handle_error_response(spec, &endpoint, response).await)
        }
    }

    fn endpoint_for(&self, bucket: &str) -> BucketEndpoint {
        let redirects = self.redirects.lock();
        redirects.get(bucket).or_else(|| redirects.get("")).unwrap_or(&self.default_endpoint).clone()
    }

    /// Converts an unsuccessful response to an error, and caches the endpoint if it is a redirect.
    async fn handle_error_response(
        &self,
        spec: &RequestSpec<'_>,
        endpoint: &BucketEndpoint,
        response: Response<Incoming>,
    ) -> S3Error {
        let (head, body) = response.into_parts();
        let document = payload::read(body).await.unwrap_or_default();
        let document = Element::parse(&document).unwrap_or_default();
        match endpoint.redirect_target(spec.bucket, &head.headers, &document) {
            Some(redirect) => {
                self.redirects.lock().insert(spec.bucket.to_owned(), redirect);
                S3Error::Elsewhere
            }
            None => S3Error::from_response(head.status, &document),
        }
    }
}

impl BufferedResponse {
    fn xml(&self) -> Result<Element, S3Error> {
        let document = Element::parse(&self.text);
        document.ok_or_else(|| S3Error::Strange("it is not XML".to_owned()))
    }
}

/// Runs an operation, retrying transient errors with exponential backoff.
///
/// Async closures are accepted. The bound is not `AsyncFn` because the resulting future could not be spawned.
///
/// # Errors
/// The first permanent error, or the error of the last attempt.
pub async fn with_retries<T, F>(operation: impl Fn() -> F) -> Result<T, S3Error>
where
    F: Future<Output = Result<T, S3Error>>,
{
    let mut backoff = BACKOFF_MIN;
    for _ in 1..ATTEMPTS_MAX {
        match operation().await {
            Err(S3Error::Elsewhere) => {}
            Err(error) if error.is_retryable() => {
                // Jitter keeps clients that failed together from retrying together.
                sleep(backoff.mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
                backoff = (backoff * 2).min(BACKOFF_MAX);
            }
            result => return result,
        }
    }
    operation().await
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;

    use futures::{StreamExt as _, stream};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn retries_only_transient_errors() {
        let count_attempts = async |error: fn() -> S3Error| {
            let attempts = AtomicU32::new(0);
            let retry = with_retries(async || {
                attempts.fetch_add(1, Ordering::Relaxed);
                Err::<(), _>(error())
            });
            retry.await.unwrap_err();
            attempts.into_inner()
        };
        assert_eq!(count_attempts(|| S3Error::Silent { at: String::new() }).await, ATTEMPTS_MAX);
        assert_eq!(count_attempts(|| S3Error::Strange(String::new())).await, 1);
    }

    /// The bounds are checked at compile time.
    #[test]
    fn client_and_its_futures_are_send() {
        fn assert_send_sync<T: Send + Sync>(_client: &T) {}
        fn assert_send<T: Send>(_work: T) {}
        let account = Account {
            endpoint: "https://s3.test".to_owned(),
            region: "eu".to_owned(),
            access_key: "PK1".to_owned(),
            secret_key: "hidden".to_owned(),
            session_token: None,
        };
        let s3 = S3::new(account, &Trusted::System).unwrap();
        assert_send_sync(&s3);
        assert_send(s3.buckets());
        let at = ObjectRef::new("photos", "cat.jpg");
        assert_send(with_retries(async || s3.put(at, HeaderMap::new(), 0, stream::empty().boxed()).await));
        assert!(!format!("{s3:?}").contains("hidden"), "{s3:?}");
    }
}
