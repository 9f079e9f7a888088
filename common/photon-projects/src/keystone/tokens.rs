//! Logging in, and what a login is good for.

use axum::{
    body::Bytes,
    extract::State,
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode},
    response::Response,
};
use photon_records::unix_ms;
use photon_runtime::{MemberRole, Principal, Role};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Address, CHOSEN, Keystone, Login, Offer, Refusal, date, document::answer, split};
use crate::DEFAULT_PROJECT;

const SUBJECT: HeaderName = HeaderName::from_static("x-subject-token");
const REGION: &str = "RegionOne";
/// Tokens do not end by themselves. Clients log in anew after this time.
const ENDS_AFTER_MS: u64 = 24 * 3_600 * 1_000;

/// What `POST /v3/auth/tokens` has.
#[derive(Deserialize)]
struct Request {
    auth: Auth,
}

#[derive(Deserialize)]
struct Auth {
    identity: Identity,
    #[serde(default)]
    scope: Value,
}

/// By which method somebody logs in. Each has a secret, which is a token of ours.
#[derive(Deserialize)]
struct Identity {
    password: Option<Password>,
    application_credential: Option<Credential>,
    token: Option<Earlier>,
}

#[derive(Deserialize)]
struct Password {
    user: User,
}

#[derive(Deserialize)]
struct User {
    password: String,
}

#[derive(Deserialize)]
struct Credential {
    secret: String,
}

/// A login that is there already, to choose another project with.
#[derive(Deserialize)]
struct Earlier {
    id: String,
}

impl Identity {
    /// The method, and its secret.
    fn secret(&self) -> Option<(&'static str, &str)> {
        let password = self.password.as_ref().map(|by| ("password", by.user.password.as_str()));
        let credential = self.application_credential.as_ref();
        let credential = credential.map(|by| ("application_credential", by.secret.as_str()));
        let earlier = self.token.as_ref().map(|by| ("token", split(&by.id).0));
        password.or(credential).or(earlier)
    }
}

/// `POST /v3/auth/tokens`: logs in.
pub(super) async fn create(
    State(keystone): State<Keystone>,
    address: Address,
    body: Bytes,
) -> Result<Response, Refusal> {
    let malformed = |error: serde_json::Error| {
        Refusal::new(StatusCode::BAD_REQUEST, format!("invalid login request: {error}"))
    };
    let Request { auth } = serde_json::from_slice(&body).map_err(malformed)?;
    let accepted =
        "log in with a PhotonCloud token as the password, or as the secret of an application credential";
    let (method, secret) = auth.identity.secret().ok_or_else(|| Refusal::unknown(accepted))?;
    let login = keystone.read(secret.trim())?;
    let login = keystone.choose(login, &auth.scope["project"]).await?;
    let chosen = login.project.as_ref().map(|project| format!("{CHOSEN}{project}")).unwrap_or_default();
    let subject = HeaderValue::try_from(format!("{}{chosen}", split(secret.trim()).0));
    let subject = subject.map_err(|_invalid| Refusal::unknown(accepted))?;
    let mut response = answer(StatusCode::CREATED, &keystone.token(&login, method, &address));
    response.headers_mut().insert(SUBJECT, subject);
    Ok(response)
}

/// `GET /v3/auth/tokens`: what a login is good for.
pub(super) async fn show(
    State(keystone): State<Keystone>,
    address: Address,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    keystone.login(&headers)?;
    let subject = headers.get(SUBJECT).cloned();
    let subject =
        subject.ok_or_else(|| Refusal::new(StatusCode::BAD_REQUEST, "X-Subject-Token is missing"))?;
    let unknown = |_error| Refusal::new(StatusCode::NOT_FOUND, "the token in X-Subject-Token is not known");
    let login = keystone.read(subject.to_str().unwrap_or_default()).map_err(unknown)?;
    let mut response = answer(StatusCode::OK, &keystone.token(&login, "password", &address));
    response.headers_mut().insert(SUBJECT, subject);
    Ok(response)
}

/// `DELETE /v3/auth/tokens`: a login ends with its token, and that is not for its holder to end.
pub(super) async fn revoke(
    State(keystone): State<Keystone>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    keystone.login(&headers)?;
    Err(Refusal::new(StatusCode::FORBIDDEN, "operators revoke tokens, by photon token revoke"))
}

/// `GET /v3/auth/catalog`
pub(super) async fn catalogue(
    State(keystone): State<Keystone>,
    address: Address,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    keystone.login(&headers)?;
    Ok(answer(StatusCode::OK, &json!({ "catalog": keystone.offered(&address), "links": {} })))
}

impl Keystone {
    /// The login with the project that was asked for, which is given by its id or name; or with the one that it has.
    async fn choose(&self, login: Login, wanted: &Value) -> Result<Login, Refusal> {
        let Some(named) = wanted["id"].as_str().or_else(|| wanted["name"].as_str()) else { return Ok(login) };
        let found = self.project(&login, named).await?;
        let missing = || Refusal::unknown("there is no such project for the owner of the token");
        Ok(Login { project: Some(found.ok_or_else(missing)?.id), ..login })
    }

    fn token(&self, login: &Login, method: &str, address: &Address) -> Value {
        let now = unix_ms();
        let (name, roles) = described(&login.principal);
        let roles: Vec<_> = roles.iter().map(|role| json!({ "id": role, "name": role })).collect();
        // Clients have no use for a login without a project. Operators who have chosen none create things in the first one.
        let project = login.project.as_deref().unwrap_or(DEFAULT_PROJECT);
        let token = json!({
            "methods": [method],
            "user": { "id": name, "name": name, "domain": domain(), "password_expires_at": null },
            "project": { "id": project, "name": self.0.projects.name(project), "domain": domain() },
            "roles": roles,
            "catalog": self.offered(address),
            "issued_at": format!("{}.000000Z", date(now)),
            "expires_at": format!("{}.000000Z", date(now + ENDS_AFTER_MS)),
            "audit_ids": [],
            "is_domain": false,
        });
        json!({ "token": token })
    }

    /// The catalogue: Keystone itself, and what else is on this port.
    fn offered(&self, Address(address): &Address) -> Value {
        let identity = Offer { kind: "identity", path: "/v3", version: None };
        let offers = [identity].into_iter().chain(self.0.offers.iter().copied());
        let service = |Offer { kind, path, .. }| {
            let endpoint = |interface| {
                json!({
                    "id": format!("{kind}-{interface}"),
                    "interface": interface,
                    "region": REGION,
                    "region_id": REGION,
                    "url": format!("{address}{path}"),
                })
            };
            let endpoints = ["public", "internal", "admin"].map(endpoint);
            json!({ "id": kind, "type": kind, "name": kind, "endpoints": endpoints })
        };
        offers.map(service).collect()
    }
}

/// The only domain, by the name that clients expect.
pub(super) fn domain() -> Value {
    json!({ "id": "default", "name": "Default" })
}

/// The name of somebody, and what OpenStack calls their roles.
fn described(principal: &Principal) -> (&str, &'static [&'static str]) {
    match principal {
        Principal::Operator { name, role: Role::Admin } => (name, &["admin", "member", "reader"]),
        Principal::Operator { name, role: Role::Viewer } => (name, &["reader"]),
        Principal::Member { name, role: MemberRole::Editor, .. } => (name, &["member", "reader"]),
        Principal::Member { name, role: MemberRole::Viewer, .. } => (name, &["reader"]),
        Principal::Service { service, .. } => (service, &["service"]),
    }
}
