//! Verifies who a user is, by password or through an OIDC provider, and starts sessions.
//!
//! Users and sessions are in [`photon_projects::users`], which every service caches. This module owns what only
//! voters may read:
//!
//! ```text
//! /control/identity/passwords/<user ID>        an Argon2id hash
//! /control/identity/second-factors/<user ID>   a sealed TOTP secret, and the hashes of recovery codes
//! /control/identity/policy                     whether all passwords need a second factor
//! /control/identity/provider                   the OIDC provider, with its sealed client secret
//! ```
//!
//! # Invariants
//! - A wrong password, an unknown user and a disabled user get the same answer after the same work.
//! - A new hash is stored before the old sessions end, and a login reads the user before the hash. A login
//!   with the old password therefore fails, or its session is among those that end.

mod claims;
mod http;
mod limiter;
mod oidc;
mod passwords;
mod provider;
mod second_factors;
mod totp;

use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use metadata_store::{Backend, Commit, Entity, MetadataStore, StoreError, Version, Write};
use photon_join_proto::login::{LogInRequest, NewSession};
use photon_projects::{
    EditError, Editor, token_uses,
    users::{Session, User, normalize_name},
};
use photon_runtime::{
    Authenticator, BoxError, Context, Token,
    audit::Call,
    errors::chain,
    feature_level::{self, FeatureGate},
};
use tokio::time::sleep;
use tonic::Status;

pub(crate) use self::passwords::NewPassword;
use self::{
    limiter::{Key, Limiter},
    passwords::{Hasher, PasswordRecord},
    second_factors::NextStep,
};
use crate::{Config, api::edit_error_status, server::spawn_until_shutdown};

const PASSWORD_SESSION_LIFETIME_MS: u64 = 7 * 24 * 3_600_000;
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);

/// A voter's part of logins. Clones share it.
#[derive(Clone)]
pub(crate) struct Identity(Arc<Shared>);

struct Shared {
    editor: Editor,
    /// The control namespace.
    store: Arc<dyn MetadataStore>,
    /// `None` with the embedded backend, where services see neither users nor tokens.
    uses: Option<Arc<dyn MetadataStore>>,
    /// Knows the names in the tokens file.
    operators: Authenticator,
    gate: FeatureGate,
    credentials_gate: FeatureGate,
    sealing_keys_file: PathBuf,
    limiter: Limiter,
    hasher: Hasher,
    discovery: oidc::DiscoveryCache,
}

/// The origin of a login.
pub(crate) struct Client {
    pub(crate) address: IpAddr,
    /// The program's description of itself.
    pub(crate) description: String,
    pub(crate) audit: Call,
}

impl Client {
    fn new_session(&self, lifetime_ms: u64) -> (Session, NewSession) {
        let token = Token::generate();
        let session = Session::new(token.sha256_hex(), self.address, &self.description, lifetime_ms);
        let response = NewSession {
            token: token.expose().to_owned(),
            expires_unix_ms: session.expires_unix_ms,
            ..NewSession::default()
        };
        (session, response)
    }
}

impl Identity {
    pub(super) fn start(
        editor: Editor,
        store: Arc<dyn MetadataStore>,
        config: &Config,
        context: &Context,
    ) -> Result<Self, photon_runtime::StartError> {
        let has_cluster = config.metadata.backend != Backend::Embedded;
        let uses = has_cluster
            .then(|| super::open_store(token_uses::NAMESPACE, editor.clone(), config, context))
            .transpose()?;
        let identity = Self(Arc::new(Shared {
            editor,
            store,
            uses,
            operators: context.authenticator.clone(),
            gate: context.feature_gate(feature_level::USERS),
            credentials_gate: context.feature_gate(feature_level::USER_CREDENTIALS),
            sealing_keys_file: config.join.credentials.join("sealing.toml"),
            limiter: Limiter::default(),
            hasher: Hasher::default(),
            discovery: oidc::DiscoveryCache::default(),
        }));
        spawn_until_shutdown(context, "token uses", identity.clone().sweep_periodically());
        Ok(identity)
    }

    /// Admits the first record of a kind that every service must understand.
    pub(crate) async fn require_support(&self, feature: &str) -> Result<(), Status> {
        if self.0.uses.is_none() {
            return Err(Status::failed_precondition(format!("{feature} needs a cloud with FlareDB")));
        }
        self.0.gate.require(feature).await
    }

    /// Like [`Self::require_support`], for [`feature_level::USER_CREDENTIALS`].
    pub(crate) async fn require_user_credentials(&self, feature: &str) -> Result<(), Status> {
        self.0.credentials_gate.require(feature).await?;
        self.require_support(feature).await
    }

    pub(crate) async fn create_user(&self, name: &str, password: &NewPassword) -> Result<User, Status> {
        let name = normalize_name(name).map_err(edit_status)?;
        if self.0.operators.is_operator_name(&name) {
            return Err(Status::already_exists(format!("{name:?} is the name of an operator's token")));
        }
        self.require_support("a user").await?;
        let record = self.0.hasher.hash(password).await?;
        let user = self.0.editor.create_user(&name).await.map_err(edit_status)?;
        self.put(password_key(&user.id), &record).await.map_err(|status| {
            let message =
                format!("{name} was created, but may have no password; reset it: {}", status.message());
            Status::new(status.code(), message)
        })?;
        Ok(user)
    }

    pub(crate) async fn delete_user(&self, id_or_name: &str) -> Result<User, Status> {
        let user = self.0.editor.delete_user(id_or_name).await.map_err(edit_status)?;
        // The ID is never reused, so a hash that remains is harmless.
        if let Err(status) = self.delete_secrets(&user).await {
            tracing::warn!(error = status.message(), "cannot delete the password hash of a deleted user");
        }
        Ok(user)
    }

    /// Removes a user's identity. A password from before the link does not become valid again.
    pub(crate) async fn unlink(&self, id_or_name: &str) -> Result<User, Status> {
        let user = self.0.editor.user(id_or_name).await.map_err(edit_status)?;
        if user.oidc.is_some() {
            self.delete_secrets(&user).await?;
        }
        self.0.editor.unlink_identity(&user.id).await.map_err(edit_status)
    }

    async fn delete_secrets(&self, user: &User) -> Result<(), Status> {
        self.commit(Write::Delete { key: password_key(&user.id) }).await?;
        self.commit(Write::Delete { key: second_factors::key(&user.id) }).await
    }

    /// Replaces a user's password, and ends all sessions except the one with the hash `kept_sha256`.
    pub(crate) async fn set_password(
        &self,
        user: &User,
        password: &NewPassword,
        kept_sha256: Option<&str>,
    ) -> Result<User, Status> {
        require_password_user(user)?;
        self.put(password_key(&user.id), &self.0.hasher.hash(password).await?).await?;
        self.0.editor.note_password_change(&user.id, kept_sha256).await.map_err(edit_status)
    }

    /// Verifies the password of a user who is logged in already.
    pub(crate) async fn confirm_password(&self, user: &User, password: &str) -> Result<(), Status> {
        require_password_user(user)?;
        let attempt = async {
            let is_correct = self.verify(Some(user), password).await?;
            is_correct.then_some(()).ok_or_else(|| Status::permission_denied("the current password is wrong"))
        };
        self.0.limiter.run(vec![Key::Confirmation(user.id.clone())], attempt).await
    }

    pub(crate) async fn log_in(&self, request: &LogInRequest, client: &Client) -> Result<NewSession, Status> {
        let name = normalize_name(&request.user).unwrap_or_default();
        let attempt = Box::pin(self.try_password(&name, request, client));
        self.0.limiter.run(Key::for_password(&name, client.address), attempt).await
    }

    async fn try_password(
        &self,
        name: &str,
        request: &LogInRequest,
        client: &Client,
    ) -> Result<NewSession, Status> {
        let user = match self.0.editor.user(name).await {
            Ok(user) => Some(user),
            Err(EditError::Missing { .. } | EditError::Invalid { .. }) => None,
            Err(error) => return Err(edit_status(error)),
        };
        // An unknown name is not recorded, because it may be a password in the wrong field.
        if let Some(user) = &user {
            client.audit.set_user("", &user.name);
        }
        let is_correct = self.verify(user.as_ref(), &request.password).await?;
        if let Some(user) = user.filter(|user| is_correct && !user.is_disabled && user.oidc.is_none()) {
            let recovery_codes = match self.check_second_factor(&user, request).await? {
                NextStep::Session { recovery_codes } => recovery_codes,
                NextStep::Setup(totp) => {
                    client.audit.set_action("BeginTotp");
                    return Ok(NewSession {
                        totp_secret: totp.secret,
                        totp_uri: totp.uri,
                        ..NewSession::default()
                    });
                }
            };
            let (session, response) = client.new_session(PASSWORD_SESSION_LIFETIME_MS);
            if self.0.editor.start_password_session(&user, &session).await.map_err(edit_status)? {
                client.audit.set_user(&user.id, &user.name);
                client.audit.add_resource("session", session.id());
                return Ok(NewSession { recovery_codes, ..response });
            }
        }
        Err(Status::unauthenticated("the name or password is wrong, or the user is disabled"))
    }

    async fn verify(&self, user: Option<&User>, password: &str) -> Result<bool, Status> {
        let record =
            self.get::<PasswordRecord>(&password_key(user.map_or("absent", |user| &user.id))).await?;
        self.0.hasher.verify(record, password).await
    }

    /// Returns the last use of each token and session by its hash. It is empty if that cannot be read.
    pub(crate) async fn last_uses(&self) -> HashMap<String, u64> {
        let Some(uses) = &self.0.uses else { return HashMap::new() };
        token_uses::read_all(uses.as_ref()).await.unwrap_or_else(|error| {
            tracing::warn!(error = %chain(&error), "cannot read the last use of tokens");
            HashMap::new()
        })
    }

    async fn sweep_periodically(self) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            if let Err(error) = self.sweep().await {
                tracing::warn!(error = %chain(&*error), "cannot delete the uses of revoked tokens");
            }
        }
    }

    /// Deletes the uses of tokens and sessions that no longer exist. The uses are read first, so each belongs to
    /// a credential that was created before the lists.
    async fn sweep(&self) -> Result<(), BoxError> {
        let Some(store) = &self.0.uses else { return Ok(()) };
        let uses = token_uses::read_all(store.as_ref()).await?;
        let mut live: HashSet<_> =
            self.0.editor.stored_tokens().await?.into_iter().map(|token| token.sha256).collect();
        let sessions = self.0.editor.users().await?.into_iter().flat_map(|user| user.sessions);
        live.extend(sessions.map(|session| session.sha256));
        let stale: Vec<_> = uses.into_keys().filter(|sha256| !live.contains(sha256)).collect();
        Ok(token_uses::forget(store.as_ref(), &stale).await?)
    }

    async fn get<E: Entity>(&self, key: &str) -> Result<Option<E>, Status> {
        let record = self.0.store.get(key, Version::ABSENT).await.map_err(store_status)?;
        record.map(|record| record.decode()).transpose().map_err(store_status)
    }

    async fn put<E: Entity + Sync>(&self, key: String, record: &E) -> Result<(), Status> {
        self.commit(Write::Put { key, value: metadata_store::encode(record).map_err(store_status)? }).await
    }

    async fn commit(&self, write: Write) -> Result<(), Status> {
        let commit = Commit { writes: vec![write], ..Commit::default() };
        self.0.store.commit(commit).await.map(drop).map_err(store_status)
    }
}

fn require_password_user(user: &User) -> Result<(), Status> {
    match &user.oidc {
        None => Ok(()),
        Some(identity) => {
            let message = format!("{} logs in at {}, and has no password here", user.name, identity.issuer);
            Err(Status::failed_precondition(message))
        }
    }
}

fn password_key(user_id: &str) -> String {
    format!("{}{user_id}", photon_projects::layout::control::PASSWORDS)
}

pub(crate) fn edit_status(error: EditError) -> Status {
    edit_error_status(&error)
}

fn store_status(error: StoreError) -> Status {
    Status::new(photon_records::code(&error), chain(&error).to_string())
}
