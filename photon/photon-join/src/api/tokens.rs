//! The `Tokens` service.

use photon_join_proto::cloud::{self, tokens_server::Tokens};
use photon_projects::{DEFAULT_PROJECT, EditError, Grant, TokenRecord};
use photon_runtime::Action;
use serde_json::Value;
use tonic::{Request, Response, Status};

use super::{Api, Reply, bearer_token};

const PAGE_SIZE: usize = 10_000;

#[tonic::async_trait]
impl Tokens for Api {
    async fn create_token(&self, request: Request<cloud::CreateTokenRequest>) -> Reply<cloud::Secret> {
        let cloud::CreateTokenRequest { name, role, project: project_name } =
            self.authorize_operator(request, Action::Admin)?;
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
            editor.create_token(&name, grant).await
        });
        Ok(Response::new(cloud::Secret { token: creation.await?.expose().to_owned() }))
    }

    async fn list_tokens(
        &self,
        request: Request<cloud::ListTokensRequest>,
    ) -> Reply<cloud::ListTokensResponse> {
        let first_name = self.authorize_operator(request, Action::Read)?.page_token;
        let mut tokens = self.edit(async |editor| editor.tokens().await).await?;
        tokens.retain(|token| token.name >= first_name);
        tokens.sort_by(|a, b| a.name.cmp(&b.name));
        let next_page_token = tokens.get(PAGE_SIZE).map(|token| token.name.clone()).unwrap_or_default();
        let to_proto = |TokenRecord { name, grant, created_unix_ms }| cloud::Token {
            name,
            role: grant.role().to_owned(),
            project_id: grant.project().unwrap_or_default().to_owned(),
            created_unix_ms,
        };
        Ok(Response::new(cloud::ListTokensResponse {
            tokens: tokens.into_iter().take(PAGE_SIZE).map(to_proto).collect(),
            next_page_token,
        }))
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
