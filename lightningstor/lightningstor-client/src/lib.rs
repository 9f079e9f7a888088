//! A client of S3, with the few operations that the cloud itself needs: for LightningSTOR, and for any other S3.
//!
//! [`S3`] is one account at one address. It knows buckets with their settings, and objects, which are stored in one piece ([`S3::put`]) or
//! in parts ([`S3::begin`]). Data comes and goes in pieces ([`Data`]), and is never held whole. Many tasks may use one client at once.
//!
//! # Invariants
//! - Nothing is stored that is not what was sent: all data goes with a checksum, and the server compares it.
//! - What may pass is tried again by [`patiently`]: here, where a request is small, and by the caller where its data comes from somewhere
//!   and has to be opened again.
//! - Nobody waits without end: a server that is silent for a minute is taken for dead.
//!
//! # What it refuses to do
//! It knows nothing of who uses it: no configuration, no command line. What else S3 can do is for S3's own tools.

mod checksum;
mod connection;
pub mod copy;
mod endpoint;
mod error;
mod lists;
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
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use http::{HeaderMap, Response};
use hyper::body::Incoming;
use photon_runtime::errors::chain;
use time::OffsetDateTime;
use tokio::time::sleep;

pub use self::{
    checksum::Crc,
    connection::{OpenError, Trusted},
    error::S3Error,
    lists::{Bucket, Listed, Pages},
    meter::{Attempt, Meter},
    objects::{At, Found, text},
    payload::Data,
    uploads::{Part, Upload},
};
use self::{connection::Http, endpoint::BucketEndpoint, payload::Payload, request::Ask, xml::Element};

/// A server that neither sends nor takes anything for so long is taken for dead.
const SILENCE: Duration = Duration::from_secs(60);
/// With the pauses between them, a server may be away for half a minute.
const ATTEMPTS_MAX: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Where S3 is spoken, and who asks.
pub struct Account {
    /// `https://host:port`
    pub endpoint: String,
    /// The region that requests are signed for.
    pub region: String,
    /// Whose requests they are.
    pub access_key: String,
    /// What they are signed with.
    pub secret_key: String,
    /// What temporary keys have beside them.
    pub session_token: Option<String>,
}

/// Without what nobody may read.
impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { endpoint, region, access_key, .. } = self;
        let mut shown = f.debug_struct("Account");
        shown.field("endpoint", endpoint).field("region", region).field("access_key", access_key);
        shown.finish_non_exhaustive()
    }
}

/// The client.
pub struct S3 {
    http: Http,
    account: Mutex<Arc<Account>>,
    home: BucketEndpoint,
    /// Buckets that turned out to be elsewhere; under no name, what was learned of the whole cloud.
    elsewhere: Mutex<HashMap<String, BucketEndpoint>>,
    /// Nobody waits for a server that has never answered: its address is wrong.
    has_answered: AtomicBool,
    /// Uploads in parts that were begun here and have not ended.
    begun: Mutex<Vec<Upload>>,
    /// What people can do where a server's certificate is not trusted.
    advice: &'static str,
}

impl fmt::Debug for S3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3").field("account", &self.account()).finish_non_exhaustive()
    }
}

/// An answer that was read to its end.
struct Answer {
    headers: HeaderMap,
    text: String,
}

impl S3 {
    /// Gets ready; nothing is asked yet.
    ///
    /// # Errors
    /// When the endpoint is no address, or the CA cannot be used.
    pub fn new(account: Account, trusted: &Trusted) -> Result<Self, OpenError> {
        let home = BucketEndpoint::parse(&account.endpoint, &account.region);
        let home = home.ok_or_else(|| OpenError::Address(account.endpoint.clone()))?;
        Ok(Self {
            http: connection::open(trusted)?,
            account: Mutex::new(Arc::new(account)),
            home,
            elsewhere: Mutex::default(),
            has_answered: AtomicBool::new(false),
            begun: Mutex::default(),
            advice: "",
        })
    }

    /// Says what people can do, wherever it tells that a server's certificate is not trusted.
    #[must_use]
    pub fn advising(self, advice: &'static str) -> Self {
        Self { advice, ..self }
    }

    /// Signs later requests with the keys of `account`, such as renewed temporary ones. The endpoint is unchanged.
    pub fn set_credentials(&self, account: Account) {
        *lock(&self.account) = Arc::new(account);
    }

    fn account(&self) -> Arc<Account> {
        Arc::clone(&lock(&self.account))
    }

    /// Asks for something small, until there is an answer or no hope is left.
    async fn ask(&self, ask: &Ask<'_>, text: &str) -> Result<Answer, S3Error> {
        patiently(async || {
            let (head, body) = self.once(ask, Payload::text(text)).await?.into_parts();
            Ok(Answer { headers: head.headers, text: payload::read(body).await? })
        })
        .await
    }

    /// Asks once.
    async fn once(&self, ask: &Ask<'_>, payload: Payload) -> Result<Response<Incoming>, S3Error> {
        let place = self.place_of(ask.bucket);
        let now = OffsetDateTime::now_utc();
        let request = request::signed(ask, &place, &self.account(), &payload, now)?;
        let pulse = payload.sent.pulse.clone();
        let answer = tokio::select! {
            answer = self.http.request(request.map(|()| payload.sent)) => answer,
            () = pulse.stops() => return Err(S3Error::Silent { at: place.to_string() }),
        };
        let answer = answer.map_err(|error| S3Error::Unreached {
            at: place.to_string(),
            why: connection::explain(&chain(&error).to_string(), self.advice),
            is_known: self.has_answered.load(Ordering::Relaxed),
        })?;
        self.has_answered.store(true, Ordering::Relaxed);
        if answer.status().is_success() { Ok(answer) } else { Err(self.refusal(ask, &place, answer).await) }
    }

    fn place_of(&self, bucket: &str) -> BucketEndpoint {
        let elsewhere = lock(&self.elsewhere);
        elsewhere.get(bucket).or_else(|| elsewhere.get("")).unwrap_or(&self.home).clone()
    }

    /// What an answer says that is no success. One that sends elsewhere is remembered.
    async fn refusal(&self, ask: &Ask<'_>, place: &BucketEndpoint, answer: Response<Incoming>) -> S3Error {
        let (head, body) = answer.into_parts();
        let told = payload::read(body).await.unwrap_or_default();
        let told = Element::parse(&told).unwrap_or_default();
        match place.corrected(ask.bucket, &head.headers, &told) {
            Some(elsewhere) => {
                lock(&self.elsewhere).insert(ask.bucket.to_owned(), elsewhere);
                S3Error::Elsewhere
            }
            None => S3Error::refused(head.status, &told),
        }
    }
}

impl Answer {
    fn xml(&self) -> Result<Element, S3Error> {
        let document = Element::parse(&self.text);
        document.ok_or_else(|| S3Error::Strange("it is not XML".to_owned()))
    }
}

/// What is shared is whole, also where a thread has died with it.
fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Does again, after longer and longer pauses, what fails in passing.
///
/// An async closure will do. The bound is not `AsyncFn`, because with that no task could be spawned that waits for this.
///
/// # Errors
/// The last one.
pub async fn patiently<T, F>(work: impl Fn() -> F) -> Result<T, S3Error>
where
    F: Future<Output = Result<T, S3Error>>,
{
    let mut pause = PAUSE_MIN;
    for _ in 1..ATTEMPTS_MAX {
        match work().await {
            Err(S3Error::Elsewhere) => {}
            Err(error) if error.is_passing() => {
                // Many that were sent away together do not come back together.
                sleep(pause.mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
                pause = (pause * 2).min(PAUSE_MAX);
            }
            done => return done,
        }
    }
    work().await
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;

    use futures::{StreamExt as _, stream};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_may_pass_is_tried_again_and_nothing_else() {
        let tried = async |error: fn() -> S3Error| {
            let attempts = AtomicU32::new(0);
            let failed = patiently(async || {
                attempts.fetch_add(1, Ordering::Relaxed);
                Err::<(), _>(error())
            });
            failed.await.unwrap_err();
            attempts.into_inner()
        };
        assert_eq!(tried(|| S3Error::Silent { at: String::new() }).await, ATTEMPTS_MAX);
        assert_eq!(tried(|| S3Error::Strange(String::new())).await, 1);
    }

    /// It is the compiler that checks this.
    #[test]
    fn tasks_of_many_threads_use_one_client() {
        fn shared<T: Send + Sync>(_client: &T) {}
        fn sent<T: Send>(_work: T) {}
        let account = Account {
            endpoint: "https://s3.test".to_owned(),
            region: "eu".to_owned(),
            access_key: "PK1".to_owned(),
            secret_key: "hidden".to_owned(),
            session_token: None,
        };
        let s3 = S3::new(account, &Trusted::System).unwrap();
        shared(&s3);
        sent(s3.buckets());
        let at = At::new("photos", "cat.jpg");
        sent(patiently(async || s3.put(at, HeaderMap::new(), 0, stream::empty().boxed()).await));
        assert!(!format!("{s3:?}").contains("hidden"), "{s3:?}");
    }
}
