//! Fetches daily signing keys from LightningSTOR, which owns the access keys and never reveals their secrets.
//!
//! What it tells is kept for that day, and counts for [`ASK_EVERY`]; then the next request asks again. So a key that was deleted lets nobody in
//! for longer. While LightningSTOR does not answer, what it has said last goes on to count.

use std::{
    collections::HashMap,
    error::Error as _,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use lightningstor_proto::v1::{
    GetSigningKeyRequest, GetSigningKeyResponse, access_keys_client::AccessKeysClient,
};
use lightningstor_sigv4::{Scope, SigningKey};
use photon_runtime::{
    ClientTls, ConfigError, Context, MemberRole, Principal, client::ClientError, errors::chain,
};
use tonic::{Code, Status, transport::Channel};

use super::fault::{self, Fault};
use crate::config::Ec2Config;

const ASK_EVERY: Duration = Duration::from_secs(5);
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const DAY: Duration = Duration::from_secs(24 * 3_600);
/// Each takes some hundred bytes.
const KNOWN_MAX: usize = 10_000;

/// The owners of access keys. Clones share what is known.
#[derive(Clone)]
pub(super) struct SigningKeys(Arc<Inner>);

struct Inner {
    storage: AccessKeysClient<Channel>,
    /// Its URL.
    api: String,
    tls: ClientTls,
    known: Mutex<HashMap<Place, Known>>,
    ask_every: Duration,
}

/// An access key, and what it signs.
type Place = (String, Scope);

/// Somebody who has an access key.
#[derive(Clone)]
pub(super) struct SigningIdentity {
    pub(super) key: SigningKey,
    pub(super) principal: Arc<Principal>,
}

#[derive(Clone)]
struct Known {
    signatory: SigningIdentity,
    /// When LightningSTOR has said so.
    said: Instant,
    /// When it was asked the last time.
    asked: Instant,
}

impl SigningKeys {
    /// Asks nobody yet. Needs a tokio runtime.
    pub(super) fn new(config: &Ec2Config, context: &Context) -> Result<Self, ConfigError> {
        let tls = context.tls.as_ref().map(|tls| tls.client()).unwrap_or_default();
        Self::asking(&config.storage_api, tls, ASK_EVERY)
    }

    fn asking(api: &str, tls: ClientTls, ask_every: Duration) -> Result<Self, ConfigError> {
        let wrong = |error: ClientError| {
            let found = format!("{api:?} ({})", chain(&error));
            ConfigError::invalid("ec2.storage_api", found, "the URL of LightningSTOR's control API")
        };
        let endpoint = tls.endpoint(api).map_err(wrong)?;
        let storage = AccessKeysClient::new(endpoint.timeout(ANSWER_WITHIN).connect_lazy());
        Ok(Self(Arc::new(Inner { storage, api: api.to_owned(), tls, known: Mutex::default(), ask_every })))
    }

    /// Whose access key this is, and what its signatures are checked with.
    pub(super) async fn find(&self, access_key: &str, scope: &Scope) -> Result<SigningIdentity, Fault> {
        let place = (access_key.to_owned(), scope.clone());
        let known = self.known().get(&place).cloned();
        if let Some(known) = known.as_ref().filter(|known| known.asked.elapsed() < self.0.ask_every) {
            return Ok(known.signatory.clone());
        }
        let now = Instant::now();
        let said = self.ask(&place).await;
        match (said, known) {
            (Ok(signatory), _) => {
                self.keep(place, Known { signatory: signatory.clone(), said: now, asked: now });
                Ok(signatory)
            }
            (Err(status), _) if status.code() == Code::NotFound => {
                self.known().remove(&place);
                let words = format!("There is no access key {access_key}; see all: photon storage key list");
                Err(Fault::new(fault::Code::AuthFailure, words))
            }
            (Err(status), Some(known)) if known.said.elapsed() < DAY => {
                tracing::warn!(why = self.why(&status), "using cached access keys");
                let signatory = known.signatory.clone();
                self.keep(place, Known { asked: now, ..known });
                Ok(signatory)
            }
            (Err(status), _) => {
                let why = self.why(&status);
                tracing::warn!(why, "could not look up the owner of an access key");
                let words = format!("LightningSTOR could not look up the access key: {why}");
                Err(Fault::new(fault::Code::Unavailable, words))
            }
        }
    }

    async fn ask(&self, (access_key, scope): &Place) -> Result<SigningIdentity, Status> {
        let Scope { date, region, service } = scope.clone();
        let request = GetSigningKeyRequest { id: access_key.clone(), date, region, service };
        let said = self.0.storage.clone().get_signing_key(request).await?.into_inner();
        let GetSigningKeyResponse { signing_key, project, is_read_only } = said;
        let key: &[u8; 32] =
            signing_key[..].try_into().map_err(|_other| Status::internal("its key is invalid"))?;
        let role = if is_read_only { MemberRole::Viewer } else { MemberRole::Editor };
        let principal = Principal::Member { name: access_key.clone(), project, role };
        Ok(SigningIdentity { key: SigningKey::from_bytes(key), principal: Arc::new(principal) })
    }

    fn keep(&self, place: Place, known: Known) {
        let mut all = self.known();
        if all.len() >= KNOWN_MAX {
            all.retain(|_, known| known.said.elapsed() < DAY);
        }
        if all.len() >= KNOWN_MAX {
            all.clear();
        }
        all.insert(place, known);
    }

    fn known(&self) -> MutexGuard<'_, HashMap<Place, Known>> {
        // Every change is whole.
        self.0.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Why LightningSTOR does not answer.
    fn why(&self, status: &Status) -> String {
        match status.source() {
            // Nobody there has said this.
            Some(_) => format!("{} ({})", self.0.tls.explain(status), self.0.api),
            None => status.message().to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::ec2::storage::Storage;

    fn scope() -> Scope {
        let [date, region, service] = ["20130524", "us-east-1", "ec2"].map(str::to_owned);
        Scope { date, region, service }
    }

    fn asking(storage: &Storage, ask_every: Duration) -> SigningKeys {
        SigningKeys::asking(&storage.api, ClientTls::default(), ask_every).unwrap()
    }

    #[tokio::test]
    async fn deleted_key_lets_nobody_in_after_the_next_question() {
        let storage = Storage::start().await;
        let (lazy, eager) = (asking(&storage, DAY), asking(&storage, Duration::ZERO));
        for signatories in [&lazy, &eager] {
            for _ in 0..2 {
                let found = signatories.find("PKeve", &scope()).await.unwrap();
                assert_eq!(found.principal.project(), Some("default"));
            }
        }
        assert_eq!(storage.questions(), 3);
        storage.delete("PKeve");
        assert!(lazy.find("PKeve", &scope()).await.is_ok());
        for _ in 0..2 {
            let refused = eager.find("PKeve", &scope()).await.err().unwrap();
            assert_eq!(refused.code, fault::Code::AuthFailure);
        }
    }

    #[tokio::test]
    async fn known_keys_go_on_to_count_while_nobody_answers() {
        let storage = Storage::start().await;
        let signatories = asking(&storage, Duration::ZERO);
        signatories.find("PKeve", &scope()).await.unwrap();
        storage.is_away(true);
        assert!(signatories.find("PKeve", &scope()).await.is_ok());
        let unknown = signatories.find("PKvic", &scope()).await.err().unwrap();
        assert_eq!(unknown.code, fault::Code::Unavailable);
        storage.is_away(false);
        assert!(signatories.find("PKvic", &scope()).await.is_ok());
    }
}
