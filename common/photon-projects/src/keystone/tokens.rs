//! Keystone's token endpoints: login, validation and the service catalogue.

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

use super::{
    Address, Keystone, KeystoneError, Login, Offer, SCOPE_SEPARATOR, date, discovery::json_response,
    split_scope,
};
use crate::DEFAULT_PROJECT;

const SUBJECT_TOKEN_HEADER: HeaderName = HeaderName::from_static("x-subject-token");
const REGION: &str = "RegionOne";
/// The lifetime reported to clients, after which they log in again. Tokens do not really expire.
const REPORTED_LIFETIME_MS: u64 = 24 * 3_600 * 1_000;

/// The body of `POST /v3/auth/tokens`.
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

/// The authentication methods. The secret of each is a PhotonCloud token.
#[derive(Deserialize)]
struct Identity {
    password: Option<Password>,
    application_credential: Option<Credential>,
    token: Option<ExistingToken>,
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

/// An existing login token, used to switch to another project.
#[derive(Deserialize)]
struct ExistingToken {
    id: String,
}

impl Identity {
    /// Returns the method's name and its secret.
    fn secret(&self) -> Option<(&'static str, &str)> {
        let password = self.password.as_ref().map(|method| ("password", method.user.password.as_str()));
        let credential = self.application_credential.as_ref();
        let credential = credential.map(|method| ("application_credential", method.secret.as_str()));
        let token = self.token.as_ref().map(|method| ("token", split_scope(&method.id).0));
        password.or(credential).or(token)
    }
}

/// `POST /v3/auth/tokens`: logs in.
pub(super) async fn create(
    State(keystone): State<Keystone>,
    address: Address,
    body: Bytes,
) -> Result<Response, KeystoneError> {
    // A login changes nothing, and clients log in for each command.
    photon_runtime::audit::current().record_only_denial();
    let malformed = |error: serde_json::Error| {
        KeystoneError::new(StatusCode::BAD_REQUEST, format!("invalid login request: {error}"))
    };
    let Request { auth } = serde_json::from_slice(&body).map_err(malformed)?;
    let hint =
        "log in with a PhotonCloud token as the password, or as the secret of an application credential";
    let (method, secret) = auth.identity.secret().ok_or_else(|| KeystoneError::unauthorized(hint))?;
    let login = keystone.authenticate_caller(secret.trim())?;
    let login = keystone.apply_scope(login, &auth.scope["project"]).await?;
    let scope_suffix =
        login.project.as_ref().map(|project| format!("{SCOPE_SEPARATOR}{project}")).unwrap_or_default();
    let subject = HeaderValue::try_from(format!("{}{scope_suffix}", split_scope(secret.trim()).0));
    let subject = subject.map_err(|_invalid| KeystoneError::unauthorized(hint))?;
    let mut response = json_response(StatusCode::CREATED, &keystone.token_json(&login, method, &address));
    response.headers_mut().insert(SUBJECT_TOKEN_HEADER, subject);
    Ok(response)
}

/// `GET /v3/auth/tokens`: validates a login token and describes it.
pub(super) async fn show(
    State(keystone): State<Keystone>,
    address: Address,
    headers: HeaderMap,
) -> Result<Response, KeystoneError> {
    keystone.login(&headers)?;
    let subject = headers.get(SUBJECT_TOKEN_HEADER).cloned();
    let subject =
        subject.ok_or_else(|| KeystoneError::new(StatusCode::BAD_REQUEST, "X-Subject-Token is missing"))?;
    let unknown =
        |_error| KeystoneError::new(StatusCode::NOT_FOUND, "the token in X-Subject-Token is not known");
    let login = keystone.authenticate(subject.to_str().unwrap_or_default()).map_err(unknown)?;
    let mut response = json_response(StatusCode::OK, &keystone.token_json(&login, "password", &address));
    response.headers_mut().insert(SUBJECT_TOKEN_HEADER, subject);
    Ok(response)
}

/// `DELETE /v3/auth/tokens`: always forbidden. A login is valid as long as its token, which only operators
/// can revoke.
pub(super) async fn revoke(
    State(keystone): State<Keystone>,
    headers: HeaderMap,
) -> Result<Response, KeystoneError> {
    keystone.login(&headers)?;
    Err(KeystoneError::new(
        StatusCode::FORBIDDEN,
        "only operators can revoke tokens; use photon token revoke",
    ))
}

/// `GET /v3/auth/catalog`
pub(super) async fn catalogue(
    State(keystone): State<Keystone>,
    address: Address,
    headers: HeaderMap,
) -> Result<Response, KeystoneError> {
    keystone.login(&headers)?;
    Ok(json_response(StatusCode::OK, &json!({ "catalog": keystone.catalogue_json(&address), "links": {} })))
}

impl Keystone {
    /// Scopes the login to the project whose id or name is in `scope`. If there is neither, the login is
    /// unchanged.
    async fn apply_scope(&self, login: Login, scope: &Value) -> Result<Login, KeystoneError> {
        let Some(id_or_name) = scope["id"].as_str().or_else(|| scope["name"].as_str()) else {
            return Ok(login);
        };
        let project = self.visible_project(&login, id_or_name).await?;
        let missing = || KeystoneError::unauthorized("there is no such project for the owner of the token");
        Ok(Login { project: Some(project.ok_or_else(missing)?.id), ..login })
    }

    fn token_json(&self, login: &Login, method: &str, address: &Address) -> Value {
        let now = unix_ms();
        let (name, roles) = name_and_roles(&login.principal);
        let roles: Vec<_> = roles.iter().map(|role| json!({ "id": role, "name": role })).collect();
        // Clients cannot use a login without a project. Unscoped operators create resources in the default
        // project.
        let project = login.project.as_deref().unwrap_or(DEFAULT_PROJECT);
        let token = json!({
            "methods": [method],
            "user": { "id": name, "name": name, "domain": domain(), "password_expires_at": null },
            "project": { "id": project, "name": self.0.projects.name(project), "domain": domain() },
            "roles": roles,
            "catalog": self.catalogue_json(address),
            "issued_at": format!("{}.000000Z", date(now)),
            "expires_at": format!("{}.000000Z", date(now + REPORTED_LIFETIME_MS)),
            "audit_ids": [],
            "is_domain": false,
        });
        json!({ "token": token })
    }

    /// Returns the service catalogue: Keystone itself and the other APIs on this port.
    fn catalogue_json(&self, Address(address): &Address) -> Value {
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

/// Returns the only domain, under the name that clients expect.
pub(super) fn domain() -> Value {
    json!({ "id": "default", "name": "Default" })
}

/// Returns a principal's user name and OpenStack role names.
fn name_and_roles(principal: &Principal) -> (&str, &'static [&'static str]) {
    match principal {
        Principal::Operator { name, role: Role::Admin } => (name, &["admin", "member", "reader"]),
        Principal::Operator { name, role: Role::Viewer } => (name, &["reader"]),
        Principal::Member { name, role: MemberRole::Editor, .. } => (name, &["member", "reader"]),
        Principal::Member { name, role: MemberRole::Viewer, .. } => (name, &["reader"]),
        Principal::Service { service, .. } => (service, &["service"]),
    }
}
