//! The `Tokens` and `TokenLifetimes` services.

use std::time::Duration;

use photon_join_proto::cloud::{self, token_lifetimes_server::TokenLifetimes, tokens_server::Tokens};
use photon_projects::{DEFAULT_PROJECT, EditError, Grant, StoredToken, TokenRecord};
use photon_runtime::Action;
use serde_json::Value;
use tonic::{Request, Response, Status};

use super::{Api, Reply, bearer_token};

const PAGE_SIZE: usize = 10_000;
const LIFETIME_S_MAX: u32 = 3_653 * 86_400;

#[tonic::async_trait]
impl Tokens for Api {
    async fn create_token(&self, request: Request<cloud::CreateTokenRequest>) -> Reply<cloud::Secret> {
        self.insert_token(self.authorize_operator(request, Action::Admin)?, None).await
    }

    async fn list_tokens(
        &self,
        request: Request<cloud::ListTokensRequest>,
    ) -> Reply<cloud::ListTokensResponse> {
        let (tokens, next_page_token) = self.page_of_tokens(request).await?;
        let to_proto = |TokenRecord { name, grant, created_unix_ms }| cloud::Token {
            name,
            role: grant.role().to_owned(),
            project_id: grant.project().unwrap_or_default().to_owned(),
            created_unix_ms,
        };
        let tokens = tokens.into_iter().map(|stored| to_proto(stored.token)).collect();
        Ok(Response::new(cloud::ListTokensResponse { tokens, next_page_token }))
    }

    async fn revoke_token(&self, request: Request<cloud::RevokeTokenRequest>) -> Reply<cloud::Empty> {
        let name = self.authorize_operator(request, Action::Admin)?.name;
        self.edit(async move |editor| editor.revoke_token(&name).await).await?;
        Ok(Response::new(cloud::Empty {}))
    }

    async fn create_console_link(&self, request: Request<cloud::Empty>) -> Reply<cloud::ConsoleLink> {
        let token = bearer_token(&request)
            .ok_or_else(|| Status::permission_denied("this call requires a bearer token"))?;
        let console = self.console.as_ref().map_err(|reason| {
            Status::failed_precondition(format!("the web console is not running: {reason}"))
        })?;
        Ok(Response::new(cloud::ConsoleLink { url: console.login_link(token)? }))
    }

    async fn create_join_token(
        &self,
        request: Request<cloud::CreateJoinTokenRequest>,
    ) -> Reply<cloud::Secret> {
        let cloud::CreateJoinTokenRequest { voter, uses, minutes } =
            self.authorize_operator(request, Action::Admin)?;
        let options = [
            (voter, "--voter".to_owned()),
            (uses > 0, format!("--uses={uses}")),
            (minutes > 0, format!("--minutes={minutes}")),
        ];
        let mut arguments = vec!["token", "create", "--join", "--output=json"];
        arguments.extend(options.iter().filter(|(is_given, _)| *is_given).map(|(_, option)| option.as_str()));
        let [output, _] = self.run_photon_checked(&arguments).await?;
        let output: Value = serde_json::from_str(&output).unwrap_or_default();
        let token =
            output["token"].as_str().ok_or_else(|| Status::internal("photon did not print a token"))?;
        Ok(Response::new(cloud::Secret { token: token.to_owned() }))
    }
}

#[tonic::async_trait]
impl TokenLifetimes for Api {
    async fn create_expiring_token(
        &self,
        request: Request<cloud::CreateExpiringTokenRequest>,
    ) -> Reply<cloud::Secret> {
        let cloud::CreateExpiringTokenRequest { name, role, project, lifetime_s } =
            self.authorize_operator(request, Action::Admin)?;
        if !(1..=LIFETIME_S_MAX).contains(&lifetime_s) {
            let message =
                format!("lifetime_s: {lifetime_s}, expected 1 to {LIFETIME_S_MAX}, which is ten years");
            return Err(Status::invalid_argument(message));
        }
        self.identity()?.require_support("an expiring token").await?;
        let lifetime = Duration::from_secs(lifetime_s.into());
        self.insert_token(cloud::CreateTokenRequest { name, role, project }, Some(lifetime)).await
    }

    async fn list_token_details(
        &self,
        request: Request<cloud::ListTokensRequest>,
    ) -> Reply<cloud::ListTokenDetailsResponse> {
        let (tokens, next_page_token) = self.page_of_tokens(request).await?;
        let uses = self.identity()?.last_uses().await;
        let to_proto = |StoredToken { token, sha256, expires_unix_ms, .. }| cloud::TokenDetails {
            name: token.name,
            role: token.grant.role().to_owned(),
            project_id: token.grant.project().unwrap_or_default().to_owned(),
            created_unix_ms: token.created_unix_ms,
            expires_unix_ms: expires_unix_ms.unwrap_or_default(),
            last_used_unix_ms: uses.get(&sha256).copied().unwrap_or_default(),
        };
        let tokens = tokens.into_iter().map(to_proto).collect();
        Ok(Response::new(cloud::ListTokenDetailsResponse { tokens, next_page_token }))
    }
}

impl Api {
    async fn insert_token(
        &self,
        request: cloud::CreateTokenRequest,
        lifetime: Option<Duration>,
    ) -> Reply<cloud::Secret> {
        let cloud::CreateTokenRequest { name, role, project: project_name } = request;
        if self.operators.is_operator_name(&name) {
            return Err(Status::already_exists(format!("{name:?} is the name of an operator's token")));
        }
        let creation = self.edit(async move |editor| {
            let project = editor
                .project(if project_name.is_empty() { DEFAULT_PROJECT } else { &project_name })
                .await?
                .id;
            let grant = match role.to_ascii_lowercase().as_str() {
                "viewer" => Grant::Viewer { project },
                "editor" => Grant::Editor { project },
                "admin" if project_name.is_empty() => Grant::Admin,
                _ => {
                    return Err(EditError::Invalid {
                        field: "role",
                        found: role,
                        accepted: "viewer, editor, or admin without a project",
                    });
                }
            };
            match lifetime {
                Some(lifetime) => editor.create_expiring_token(&name, grant, lifetime).await,
                None => editor.create_token(&name, grant).await,
            }
        });
        Ok(Response::new(cloud::Secret { token: creation.await?.expose().to_owned() }))
    }

    /// Returns one page of tokens, and the name with which the next one starts.
    async fn page_of_tokens(
        &self,
        request: Request<cloud::ListTokensRequest>,
    ) -> Result<(Vec<StoredToken>, String), Status> {
        let first_name = self.authorize_operator(request, Action::Read)?.page_token;
        let mut tokens = self.edit(async |editor| editor.stored_tokens().await).await?;
        tokens.retain(|stored| stored.token.name >= first_name);
        tokens.sort_by(|a, b| a.token.name.cmp(&b.token.name));
        let next_name = tokens.get(PAGE_SIZE).map(|stored| stored.token.name.clone()).unwrap_or_default();
        tokens.truncate(PAGE_SIZE);
        Ok((tokens, next_name))
    }
}
