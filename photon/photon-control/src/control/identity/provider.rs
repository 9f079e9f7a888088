//! Validates and stores the settings of the OIDC provider.

use metadata_store::{Entity, Write};
use photon_join_proto::cloud::{OidcSettings, SetProviderRequest};
use photon_runtime::{SealingKeys, Secret, advice::invalid_field, errors::chain, https::usable_roots};
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{Identity, edit_status, http, oidc};

const KEY: &str = photon_projects::layout::control::PROVIDER;
const SECRET_PURPOSE: &str = "OIDC client secret";
const TEXT_BYTES_MAX: usize = 1_024;
const SCOPES_MAX: usize = 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Provider {
    pub(super) issuer: String,
    pub(super) client_id: String,
    sealed_client_secret: Option<String>,
    pub(super) scopes: Vec<String>,
    pub(super) name_claim: String,
    pub(super) groups_claim: String,
    pub(super) ca_pem: String,
}

impl Entity for Provider {
    const KIND: &'static str = "OidcProvider";
    const SCHEMA: u32 = 1;
}

impl Provider {
    /// Validates everything but the secret.
    fn from_request(request: &SetProviderRequest) -> Result<Self, Status> {
        let issuer = text("issuer", &request.issuer, "")?;
        if !http::is_protected(&issuer) || issuer.contains(['?', '#', '@']) {
            let accepted = "an https:// URL without a query or credentials, or http:// on a loopback address";
            return Err(invalid_field("issuer", format!("expected {accepted}")));
        }
        let ca_pem = request.ca_pem.trim().to_owned();
        if ca_pem.contains("PRIVATE KEY")
            || (!ca_pem.is_empty() && usable_roots(ca_pem.as_bytes()).is_empty())
        {
            return Err(invalid_field("ca_pem", "expected only certificates, in PEM format"));
        }
        let scopes = request.scopes.iter().flat_map(|scopes| scopes.split([' ', ',']));
        let scopes = scopes.filter(|scope| !["", "openid"].contains(scope));
        let scopes: Vec<_> = scopes.map(|scope| text("scopes", scope, "")).collect::<Result<_, _>>()?;
        if scopes.len() > SCOPES_MAX {
            return Err(invalid_field("scopes", format!("expected at most {SCOPES_MAX}")));
        }
        Ok(Self {
            issuer,
            client_id: text("client_id", &request.client_id, "")?,
            sealed_client_secret: None,
            scopes,
            name_claim: text("name_claim", &request.name_claim, "email")?,
            groups_claim: text("groups_claim", &request.groups_claim, "groups")?,
            ca_pem,
        })
    }
}

/// Returns a trimmed field, or `default` if it is empty. The error does not quote it.
fn text(field: &str, value: &str, default: &str) -> Result<String, Status> {
    let value = if value.trim().is_empty() { default } else { value.trim() };
    if !(1..=TEXT_BYTES_MAX).contains(&value.len()) || value.contains(char::is_control) {
        return Err(invalid_field(field, format!("expected one line of 1 to {TEXT_BYTES_MAX} bytes")));
    }
    Ok(value.to_owned())
}

impl Identity {
    pub(crate) async fn set_provider(&self, request: &SetProviderRequest) -> Result<(), Status> {
        let mut provider = Provider::from_request(request)?;
        self.require_support("single sign-on").await?;
        provider.sealed_client_secret = if request.client_secret.trim().is_empty() {
            let is_same =
                |old: &Provider| old.issuer == provider.issuer && old.client_id == provider.client_id;
            self.provider().await?.filter(is_same).and_then(|old| old.sealed_client_secret)
        } else {
            let secret = Secret::new(text("client_secret", &request.client_secret, "")?);
            Some(self.sealing_keys()?.seal(SECRET_PURPOSE, secret.expose()).map_err(internal)?)
        };
        let discovery = oidc::discover(&provider).await;
        let discovery = discovery.map_err(|status| Status::failed_precondition(status.message()))?;
        if provider.scopes.is_empty() {
            provider.scopes = discovery.default_scopes();
        }
        self.put(KEY.to_owned(), &provider).await?;
        self.end_oidc_sessions_except(&provider.issuer).await
    }

    pub(crate) async fn remove_provider(&self) -> Result<(), Status> {
        self.commit(Write::Delete { key: KEY.to_owned() }).await?;
        self.end_oidc_sessions_except("").await
    }

    /// Returns the settings without the groups' roles. All fields are empty if no provider is set.
    pub(crate) async fn provider_settings(&self) -> Result<OidcSettings, Status> {
        let Some(provider) = self.provider().await? else { return Ok(OidcSettings::default()) };
        Ok(OidcSettings {
            issuer: provider.issuer,
            client_id: provider.client_id,
            has_client_secret: provider.sealed_client_secret.is_some(),
            scopes: provider.scopes,
            name_claim: provider.name_claim,
            groups_claim: provider.groups_claim,
            ca_pem: provider.ca_pem,
            group_roles: Vec::new(),
        })
    }

    pub(super) async fn provider(&self) -> Result<Option<Provider>, Status> {
        self.get(KEY).await
    }

    pub(super) fn client_secret(&self, provider: &Provider) -> Result<Option<Secret>, Status> {
        let Some(sealed) = &provider.sealed_client_secret else { return Ok(None) };
        self.sealing_keys()?.open(SECRET_PURPOSE, sealed).map(Some).map_err(internal)
    }

    pub(super) fn sealing_keys(&self) -> Result<SealingKeys, Status> {
        SealingKeys::read("join.credentials", &self.0.sealing_keys_file).map_err(internal)
    }

    async fn end_oidc_sessions_except(&self, issuer: &str) -> Result<(), Status> {
        for user in self.0.editor.users().await.map_err(edit_status)? {
            if user.oidc.is_some_and(|identity| identity.issuer != issuer) && !user.sessions.is_empty() {
                self.0.editor.end_sessions(&user.id, |_| true).await.map_err(edit_status)?;
            }
        }
        Ok(())
    }
}

pub(super) fn internal(error: impl std::error::Error + 'static) -> Status {
    Status::internal(chain(&error).to_string())
}
