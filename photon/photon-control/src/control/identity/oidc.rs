//! The authorization code flow of OpenID Connect, with PKCE, state and nonce.
//!
//! No voter remembers a login in progress. The client carries its secrets in a sealed ticket, so any voter can
//! finish it, and anonymous callers cannot fill a table. The provider accepts each code once.

use std::{sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use openidconnect::{
    AdditionalClaims, AuthType, AuthorizationCode, ClientId, ClientSecret, CsrfToken, EndpointMaybeSet,
    EndpointNotSet, EndpointSet, IssuerUrl, Nonce, OAuth2TokenResponse as _, PkceCodeChallenge,
    PkceCodeVerifier, RedirectUrl, Scope, TokenResponse as _, UserInfoClaims,
    core::{CoreAuthenticationFlow, CoreClient, CoreClientAuthMethod, CoreGenderClaim, CoreProviderMetadata},
};
use photon_join_proto::login::{LogInWithOidcRequest, NewSession, OidcRedirect};
use photon_projects::users::OidcIdentity;
use photon_records::unix_ms;
use photon_runtime::{Secret, advice::invalid_field, errors::chain};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::{sync::Mutex, time::Instant};
use tonic::Status;

use super::{
    Client, Identity,
    claims::Claims,
    edit_status,
    http::{self, ProviderClient},
    limiter::Key,
    provider::{Provider, internal},
};

/// A change of groups at the provider takes effect at the next login, so these sessions are short.
const SESSION_LIFETIME_MS: u64 = 12 * 3_600_000;
const TICKET_LIFETIME_MS: u64 = 600_000;
/// How long anonymous callers share one discovery, or its failure.
const DISCOVERY_LIFETIME: Duration = Duration::from_secs(10);
const REDIRECT_URI_BYTES_MAX: usize = 1_024;
/// Errors may quote the provider's response.
const ERROR_CHARS_MAX: usize = 400;

type RelyingParty = CoreClient<
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointMaybeSet,
    EndpointMaybeSet,
>;

#[derive(Serialize, Deserialize)]
struct Ticket {
    state: String,
    nonce: String,
    pkce_verifier: String,
    redirect_uri: String,
    created_unix_ms: u64,
}

/// The claims of the UserInfo endpoint that the standard does not define.
#[derive(Debug, Serialize, Deserialize)]
struct OtherClaims(Map<String, Value>);

impl AdditionalClaims for OtherClaims {}

/// A provider's endpoints and keys.
pub(super) struct Discovery {
    metadata: CoreProviderMetadata,
    http: ProviderClient,
}

#[derive(Default)]
pub(super) struct DiscoveryCache(Mutex<Option<CachedDiscovery>>);

struct CachedDiscovery {
    provider: Provider,
    fetched_at: Instant,
    result: Result<Arc<Discovery>, Status>,
}

impl DiscoveryCache {
    async fn get(&self, provider: &Provider) -> Result<Arc<Discovery>, Status> {
        let mut cached = self.0.lock().await;
        if let Some(cached) = cached.as_ref()
            && cached.provider == *provider
            && cached.fetched_at.elapsed() < DISCOVERY_LIFETIME
        {
            return cached.result.clone();
        }
        let result = discover(provider).await.map(Arc::new);
        *cached = Some(CachedDiscovery {
            provider: provider.clone(),
            fetched_at: Instant::now(),
            result: result.clone(),
        });
        result
    }
}

pub(super) async fn discover(provider: &Provider) -> Result<Discovery, Status> {
    let failure = |error: &(dyn std::error::Error + 'static)| {
        Status::unavailable(format!("the provider {} cannot be used: {}", provider.issuer, describe(error)))
    };
    let http = ProviderClient::new(&provider.ca_pem).map_err(internal)?;
    let issuer = IssuerUrl::new(provider.issuer.clone()).map_err(|error| failure(&error))?;
    let metadata =
        CoreProviderMetadata::discover_async(issuer, &http).await.map_err(|error| failure(&error))?;
    // Browsers are sent there, so it must not be a script.
    if !http::is_protected(metadata.authorization_endpoint()) {
        return Err(Status::unavailable("the provider's authorization endpoint does not use HTTPS"));
    }
    Ok(Discovery { metadata, http })
}

impl Discovery {
    pub(super) fn default_scopes(&self) -> Vec<String> {
        let mut supported = self.metadata.scopes_supported().into_iter().flatten();
        let groups = supported.any(|scope| scope.as_str() == "groups").then_some("groups");
        ["profile", "email"].into_iter().chain(groups).map(str::to_owned).collect()
    }

    fn relying_party(
        &self,
        provider: &Provider,
        secret: Option<Secret>,
        redirect: RedirectUrl,
    ) -> RelyingParty {
        let methods = self.metadata.token_endpoint_auth_methods_supported();
        let has_basic =
            methods.is_none_or(|methods| methods.contains(&CoreClientAuthMethod::ClientSecretBasic));
        let secret = secret.map(|secret| ClientSecret::new(secret.expose().to_owned()));
        CoreClient::from_provider_metadata(
            self.metadata.clone(),
            ClientId::new(provider.client_id.clone()),
            secret,
        )
        .set_auth_type(if has_basic { AuthType::BasicAuth } else { AuthType::RequestBody })
        .set_redirect_uri(redirect)
    }
}

impl Identity {
    pub(crate) async fn oidc_redirect(&self, redirect_uri: String) -> Result<OidcRedirect, Status> {
        let redirect = parse_redirect(&redirect_uri)?;
        let provider = self.provider().await?.ok_or_else(no_provider)?;
        let party = self.0.discovery.get(&provider).await?.relying_party(&provider, None, redirect);
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let (url, state, nonce) = party
            .authorize_url(
                CoreAuthenticationFlow::AuthorizationCode,
                CsrfToken::new_random,
                Nonce::new_random,
            )
            .add_scopes(provider.scopes.iter().cloned().map(Scope::new))
            .set_pkce_challenge(challenge)
            .url();
        let ticket = Ticket {
            state: state.secret().clone(),
            nonce: nonce.secret().clone(),
            pkce_verifier: verifier.secret().clone(),
            redirect_uri,
            created_unix_ms: unix_ms(),
        };
        let ticket = serde_json::to_string(&ticket).map_err(internal)?;
        let ticket = self.sealing_keys()?.seal(&ticket_purpose(&provider), &ticket).map_err(internal)?;
        Ok(OidcRedirect { url: url.into(), ticket })
    }

    pub(crate) async fn log_in_with_oidc(
        &self,
        request: &LogInWithOidcRequest,
        client: &Client,
    ) -> Result<NewSession, Status> {
        self.0
            .limiter
            .run(Key::for_oidc(client.address), Box::pin(self.finish_oidc_login(request, client)))
            .await
    }

    async fn finish_oidc_login(
        &self,
        request: &LogInWithOidcRequest,
        client: &Client,
    ) -> Result<NewSession, Status> {
        let provider = self.provider().await?.ok_or_else(no_provider)?;
        let ticket = self.open_ticket(&provider, request)?;
        let (subject, claims) = self.redeem(&provider, ticket, &request.code).await?;
        client.audit.add_resource("subject", &subject);
        let identity = OidcIdentity::new(&provider.issuer, subject);
        let mut person = claims.person(&provider.name_claim, &provider.groups_claim);
        person.is_name_reserved = self.0.operators.is_operator_name(person.name.trim());
        let (session, response) = client.new_session(SESSION_LIFETIME_MS);
        let user = self.0.editor.log_in_identity(&identity, &person, &session).await.map_err(edit_status)?;
        if let Some(user) = &user {
            client.audit.set_user(&user.id, &user.name);
        }
        match user {
            Some(user) if user.sessions.contains(&session) => {
                client.audit.add_resource("session", session.id());
                Ok(response)
            }
            Some(user) if user.is_disabled => {
                Err(Status::permission_denied(format!("{} is disabled", user.name)))
            }
            _ => Err(Status::permission_denied(claims.explain_refusal(&provider.groups_claim))),
        }
    }

    fn open_ticket(&self, provider: &Provider, request: &LogInWithOidcRequest) -> Result<Ticket, Status> {
        let text = self.sealing_keys()?.open_presented(&ticket_purpose(provider), &request.ticket).ok();
        let ticket: Option<Ticket> = text.and_then(|text| serde_json::from_str(text.expose()).ok());
        let ticket = ticket.filter(|ticket| unix_ms().abs_diff(ticket.created_unix_ms) < TICKET_LIFETIME_MS);
        let ticket =
            ticket.ok_or_else(|| Status::unauthenticated("this login has expired; start it again"))?;
        if ticket.state != request.state {
            return Err(Status::unauthenticated("the provider's answer has the state of another login"));
        }
        Ok(ticket)
    }

    /// Exchanges the code for an ID token, and verifies its signature, issuer, audience, expiry and nonce.
    /// Returns the subject and the claims.
    async fn redeem(
        &self,
        provider: &Provider,
        ticket: Ticket,
        code: &str,
    ) -> Result<(String, Claims), Status> {
        // The cached keys could predate a rotation.
        let discovery = discover(provider).await?;
        let redirect = parse_redirect(&ticket.redirect_uri)?;
        let party = discovery.relying_party(provider, self.client_secret(provider)?, redirect);
        let exchange = party.exchange_code(AuthorizationCode::new(code.to_owned()));
        let exchange = exchange.map_err(|error| refusal("has no token endpoint", &error))?;
        let exchange = exchange.set_pkce_verifier(PkceCodeVerifier::new(ticket.pkce_verifier));
        let tokens = exchange.request_async(&discovery.http).await;
        let tokens = tokens.map_err(|error| refusal("did not accept the code", &error))?;
        let id_token =
            tokens.id_token().ok_or_else(|| Status::unauthenticated("the provider sent no ID token"))?;
        let mut claims = Claims(payload(&id_token.to_string()));
        // Further audiences are harmless if the token was issued to this client (OpenID Connect Core §3.1.3.7).
        let is_own = claims.get("azp") == provider.client_id.as_str();
        let verifier = party.id_token_verifier().set_other_audience_verifier_fn(move |_audience| is_own);
        let subject = id_token
            .claims(&verifier, &Nonce::new(ticket.nonce))
            .map(|claims| claims.subject().clone())
            .map_err(|error| refusal("sent an invalid ID token", &error))?;
        // Providers may return these claims only from the UserInfo endpoint (OpenID Connect Core §5.4).
        let has = |claim: &str| !claims.get(claim).is_null();
        let is_sufficient = has(&provider.groups_claim) && has(&provider.name_claim);
        if !(is_sufficient && has("email") && has("email_verified"))
            && let Ok(request) = party.user_info(tokens.access_token().clone(), Some(subject.clone()))
        {
            let response: Result<UserInfoClaims<OtherClaims, CoreGenderClaim>, _> =
                request.request_async(&discovery.http).await;
            match response {
                Ok(user_info) => claims.add(serde_json::to_value(user_info).map_err(internal)?),
                Err(error) if is_sufficient => {
                    tracing::debug!(error = describe(&error), "no user information")
                }
                Err(error) => return Err(refusal("sent invalid user information", &error)),
            }
        }
        Ok((subject.to_string(), claims))
    }
}

fn parse_redirect(uri: &str) -> Result<RedirectUrl, Status> {
    let is_valid = uri.len() <= REDIRECT_URI_BYTES_MAX && http::is_protected(uri);
    RedirectUrl::new(uri.to_owned()).ok().filter(|_| is_valid).ok_or_else(|| {
        invalid_field("redirect_uri", "expected an https:// URL, or http:// on a loopback address")
    })
}

/// A code must not be sent to a provider that was set after the login began.
fn ticket_purpose(provider: &Provider) -> String {
    format!("OIDC login at {}", provider.issuer)
}

/// Returns all claims of a JWT, including those that the library does not model. It verifies nothing.
fn payload(jwt: &str) -> Map<String, Value> {
    let json = jwt.split('.').nth(1).and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
    json.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
}

fn no_provider() -> Status {
    Status::failed_precondition("this cloud has no OIDC provider; an operator sets one with: photon oidc set")
}

fn refusal(problem: &str, error: &(dyn std::error::Error + 'static)) -> Status {
    Status::unauthenticated(format!("the provider {problem}: {}", describe(error)))
}

fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    chain(error)
        .to_string()
        .chars()
        .filter(|character| !character.is_control())
        .take(ERROR_CHARS_MAX)
        .collect()
}
