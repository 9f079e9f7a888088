//! The `Secrets` service.

use photon_client::{images_key, operations::exposure};
use photon_cluster::{CredentialStore, secrets::Kind};
use photon_join_proto::cloud::{
    Empty, ExposedSecret, ListExposedSecretsResponse, ListSecretsResponse, ReplaceSecretRequest,
    secrets_server::Secrets,
};
use photon_runtime::{Action, advice::invalid_field};
use tonic::{Request, Response, Status};

use super::{Api, Reply, edit_error_status, require_field};
use crate::secrets::{ImageKeys, to_status};

#[tonic::async_trait]
impl Secrets for Api {
    async fn list_secrets(&self, request: Request<Empty>) -> Reply<ListSecretsResponse> {
        self.authorize_operator(request, Action::Read)?;
        self.control()?.secrets.list().map(Response::new).map_err(|error| to_status(&error))
    }

    async fn replace_secret(&self, request: Request<ReplaceSecretRequest>) -> Reply<Empty> {
        let ReplaceSecretRequest { secret_kind, prepare } =
            self.authorize_operator(request, Action::Admin)?;
        require_field("secret_kind", &secret_kind)?;
        let kind = Kind::from_name(&secret_kind).ok_or_else(|| {
            let names: Vec<_> = Kind::ALL.iter().map(|kind| kind.name()).collect();
            invalid_field("secret_kind", format!("expected one of {}", names.join(", ")))
        })?;
        if prepare && kind != Kind::Ca {
            return Err(invalid_field("prepare", "only the CA can be prepared"));
        }
        // A node that was removed just now must not get the new secret.
        let records = self.records()?;
        records.nodes().await.map_err(|error| edit_error_status(&error))?;
        CredentialStore::new(&self.pki)
            .update_peers(&records.peers(), None)
            .map_err(|error| to_status(&error))?;
        self.control()?.secrets.replace(kind, prepare, self).await?;
        Ok(Response::new(Empty {}))
    }

    async fn list_exposed_secrets(&self, request: Request<Empty>) -> Reply<ListExposedSecretsResponse> {
        self.authorize_operator(request, Action::Read)?;
        let control = self.control()?;
        let mut response = self.run_operation(async |access| exposure::list(&access).await).await?;
        let mut add = |kind: &str, name| {
            response.secrets.push(ExposedSecret { project: String::new(), kind: kind.to_owned(), name });
        };
        for target in control.backups.status().await?.targets {
            add("backup repository", format!("{} ({})", target.name, target.location));
        }
        for channel in control.notifications.list().await {
            add("notification channel", channel.name);
        }
        for name in CredentialStore::new(&self.pki).other_token_names().map_err(|error| to_status(&error))? {
            add("token of photon pki", name);
        }
        let factors = control.identity.second_factors("").await?.second_factors;
        let count = factors.iter().filter(|factor| factor.is_enabled).count();
        if count > 0 {
            add("TOTP secrets", format!("users: {count}; see: photon user list"));
        }
        let provider = control.identity.provider_settings().await?;
        if provider.has_client_secret {
            add("OIDC client secret", provider.issuer);
        }
        response.secrets.sort_by(|a, b| a.project.cmp(&b.project));
        Ok(Response::new(response))
    }
}

#[tonic::async_trait]
impl ImageKeys for Api {
    async fn create(&self) -> Result<String, Status> {
        self.run_operation(async |access| images_key::create(&access).await).await
    }

    async fn delete(&self, key: String) -> Result<(), Status> {
        self.run_operation(async move |access| images_key::delete(&access, &key).await).await
    }
}
