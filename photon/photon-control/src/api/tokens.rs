//! The `Tokens`, `JoinTokens` and `TokenLifetimes` services.

use std::time::Duration;

use photon_client::operations::tokens;
use photon_join_proto::cloud::{
    self, join_tokens_server::JoinTokens, token_lifetimes_server::TokenLifetimes, tokens_server::Tokens,
};
use photon_projects::{StoredToken, TokenRecord};
use photon_runtime::{Action, audit};
use tonic::{Request, Response, Status};

use super::{Api, Reply, bearer_token, require_field};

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
        audit::current().add_resource("token", &name);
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
        let request = self.authorize_operator(request, Action::Admin)?;
        let creation = self.edit_as_operator(async move |editor, context| {
            tokens::create_join_token(&editor, &context.ca, request).await
        });
        Ok(Response::new(cloud::Secret { token: creation.await?.expose() }))
    }
}

#[tonic::async_trait]
impl JoinTokens for Api {
    async fn list_join_tokens(&self, request: Request<cloud::Empty>) -> Reply<cloud::ListJoinTokensResponse> {
        self.authorize_operator(request, Action::Read)?;
        let tokens = self.edit(async |editor| tokens::join_tokens(&editor).await).await?;
        Ok(Response::new(cloud::ListJoinTokensResponse { tokens }))
    }

    async fn revoke_join_token(
        &self,
        request: Request<cloud::RevokeJoinTokenRequest>,
    ) -> Reply<cloud::Empty> {
        let id = self.authorize_operator(request, Action::Admin)?.id;
        require_field("id", &id)?;
        self.edit(async move |editor| editor.revoke_join_token(&id).await).await?;
        Ok(Response::new(cloud::Empty {}))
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
        let tokens = tokens.into_iter().map(|stored| tokens::details(stored, &uses)).collect();
        Ok(Response::new(cloud::ListTokenDetailsResponse { tokens, next_page_token }))
    }
}

impl Api {
    async fn insert_token(
        &self,
        request: cloud::CreateTokenRequest,
        lifetime: Option<Duration>,
    ) -> Reply<cloud::Secret> {
        let name = &request.name;
        let call = audit::current();
        call.add_resource("token", name);
        if self.operators.is_operator_name(name) {
            let message = format!("{name:?} already exists as the name of an operator's token");
            return Err(Status::already_exists(message));
        }
        let creation = self.edit(async move |editor| tokens::create(&editor, request, lifetime).await);
        let (token, project_id) = creation.await?;
        call.add_resource("project_id", &project_id);
        call.set_project(&project_id);
        Ok(Response::new(cloud::Secret { token: token.expose().to_owned() }))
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
