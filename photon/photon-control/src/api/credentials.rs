//! The `Credentials` service.

use photon_client::operations::credentials::{self, is_cloud_wide};
use photon_join_proto::cloud::{
    Credential, HandOverCredentialsRequest, UserCredentials, UserRequest, credentials_server::Credentials,
};
use photon_projects::ownership::OwnerState;
use photon_runtime::{Action, audit};
use tonic::{Request, Response, Status};

use super::{Api, Reply, require_field};
use crate::control::identity::edit_status;

#[tonic::async_trait]
impl Credentials for Api {
    async fn list_credentials(&self, request: Request<UserRequest>) -> Reply<UserCredentials> {
        let user = self.authorize_operator(request, Action::Read)?.user;
        let mut found = self.find_credentials(user).await?;
        let support = self.identity()?.require_user_credentials("refusing credentials on every node").await;
        found.warnings.extend(support.err().map(|status| status.message().to_owned()));
        Ok(Response::new(found))
    }

    async fn hand_over_credentials(
        &self,
        request: Request<HandOverCredentialsRequest>,
    ) -> Reply<UserCredentials> {
        let HandOverCredentialsRequest { user, credentials: names, all, project } =
            self.authorize_operator(request, Action::Admin)?;
        require_field("user", &user)?;
        if all != names.is_empty() {
            return Err(Status::invalid_argument("give either credentials or all"));
        }
        let project_id = self.project_filter(None, &project).await?;
        let UserCredentials { mut credentials, warnings, .. } = self.find_credentials(user).await?;
        credentials.retain(|credential| project_id.as_ref().is_none_or(|id| credential.project_id == *id));
        if all {
            credentials.retain(|credential| !is_cloud_wide(credential));
        } else {
            let selection = names.iter().map(|name| select(&credentials, name, &warnings));
            credentials = selection.collect::<Result<_, _>>()?;
        }
        let call = audit::current();
        if let Some(first) = credentials.first()
            && credentials.iter().all(|credential| credential.project_id == first.project_id)
        {
            call.set_project(&first.project_id);
        }
        for credential in &mut credentials {
            self.editor()?.hand_over(&credential.id).await.map_err(edit_status)?;
            call.add_resource("credentials", &credential.name);
            OwnerState::HandedOver.name().clone_into(&mut credential.state);
        }
        Ok(Response::new(UserCredentials { credentials, ssh_keys: Vec::new(), warnings }))
    }
}

impl Api {
    async fn find_credentials(&self, user: String) -> Result<UserCredentials, Status> {
        require_field("user", &user)?;
        self.run_operation(async move |access| credentials::list(&access, &user).await).await
    }
}

/// Finds the only credential with this ID or name. The final dot of a TSIG key's name is optional.
fn select(credentials: &[Credential], name: &str, warnings: &[String]) -> Result<Credential, Status> {
    let is_match = |credential: &&Credential| {
        [&*credential.id, &credential.name, credential.name.trim_end_matches('.')].contains(&name)
    };
    let matches: Vec<_> = credentials.iter().filter(is_match).collect();
    let name = photon_runtime::hide(name);
    match matches[..] {
        [credential] => Ok(credential.clone()),
        [] if warnings.is_empty() => Err(Status::not_found(format!("the user owns no credential {name:?}"))),
        [] => Err(Status::unavailable(format!("{name:?} was not found: {}", warnings.join("; ")))),
        _ => {
            let describe = |credential: &&Credential| {
                let Credential { id, kind, project_name, detail, .. } = credential;
                format!("{id} ({kind}, {project_name} {detail})")
            };
            let ids: Vec<_> = matches.iter().map(describe).collect();
            Err(Status::invalid_argument(format!("{name:?} is ambiguous; give an ID: {}", ids.join(", "))))
        }
    }
}
