//! The `Tokens`, `JoinTokens` and `TokenLifetimes` services.

use std::time::Duration;

use photon_client::operations::tokens;
use photon_join_proto::cloud::{
    self, join_tokens_server::JoinTokens, token_lifetimes_server::TokenLifetimes, tokens_server::Tokens,
};
use photon_projects::{Grant, StoredToken, TokenCreator, TokenRecord, ownership::OwnerState};
use photon_runtime::{Action, UserRef, advice::invalid_field, audit};
use tonic::{Request, Response, Status};

use super::{Api, Reply, bearer_token, members::Membership, require_field};
use crate::control::identity::edit_status;

/// With the longest names, a page stays below the 4 MiB that clients accept.
const PAGE_SIZE: usize = 10_000;
const LIFETIME_S_MAX: u32 = 3_653 * 86_400;

#[tonic::async_trait]
impl Tokens for Api {
    async fn create_token(&self, request: Request<cloud::CreateTokenRequest>) -> Reply<cloud::Secret> {
        let user = self.projects.creator(&request)?;
        let (request, membership) = self.authorize_member(request, Action::Admin)?;
        self.insert_token(request, None, user, membership).await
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
        let (request, membership) = self.authorize_member(request, Action::Admin)?;
        let cloud::RevokeTokenRequest { name, project } = request;
        let call = audit::current();
        call.add_resource("token", &name);
        let project_id = self.project_filter(membership.as_ref(), &project).await?;
        let stored = self.editor()?.token(&name, project_id.as_deref()).await.map_err(edit_status)?;
        call.set_project(stored.token.grant.project().unwrap_or_default());
        if let Some(Membership { user, project, .. }) =
            membership.filter(|member| !self.may_revoke(member, &stored))
        {
            let message = format!(
                "{} may not revoke token {name} of project {}; ask an operator",
                user.name, project.name
            );
            return Err(Status::permission_denied(message));
        }
        self.edit(async move |editor| editor.revoke_stored_token(&stored).await).await?;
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
        let user = self.projects.creator(&request)?;
        let request = self.authorize_operator(request, Action::Admin)?;
        let creation = self.edit_as_operator(async move |editor, context| {
            tokens::create_join_token(&editor, &context.ca, request, user).await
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
        let user = self.projects.creator(&request)?;
        let (request, membership) = self.authorize_member(request, Action::Admin)?;
        let cloud::CreateExpiringTokenRequest { name, role, project, lifetime_s } = request;
        if !(1..=LIFETIME_S_MAX).contains(&lifetime_s) {
            let description = format!("{lifetime_s}, expected 1 to {LIFETIME_S_MAX}, which is ten years");
            return Err(invalid_field("lifetime_s", description));
        }
        self.identity()?.require_support("an expiring token").await?;
        let lifetime = Duration::from_secs(lifetime_s.into());
        self.insert_token(cloud::CreateTokenRequest { name, role, project }, Some(lifetime), user, membership)
            .await
    }

    async fn list_token_details(
        &self,
        request: Request<cloud::ListTokensRequest>,
    ) -> Reply<cloud::ListTokenDetailsResponse> {
        let (tokens, next_page_token) = self.page_of_tokens(request).await?;
        let uses = self.identity()?.last_uses().await;
        let to_proto = |stored: StoredToken| {
            let state = stored.owner.as_ref().map(|owner| self.projects.owner_state(owner));
            tokens::details(stored, state, &uses)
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
        user: Option<UserRef>,
        membership: Option<Membership>,
    ) -> Reply<cloud::Secret> {
        let name = &request.name;
        let call = audit::current();
        call.add_resource("token", name);
        if self.operators.is_operator_name(name) {
            let message = format!("{name:?} already exists as the name of an operator's token");
            return Err(Status::already_exists(message));
        }
        let (creator, grant) = match membership {
            Some(membership) => {
                let grant = self.member_grant(&membership, &request).await?;
                (TokenCreator::Member(membership.user), grant)
            }
            None => {
                let grant = tokens::parse_grant(self.editor()?, &request.role, &request.project).await;
                (
                    user.map_or(TokenCreator::OperatorToken, TokenCreator::Operator),
                    grant.map_err(edit_status)?,
                )
            }
        };
        let project_id = grant.project().unwrap_or_default().to_owned();
        let creation = self
            .edit(async move |editor| editor.create_token_as(creator, &request.name, grant, lifetime).await);
        let token = creation.await?;
        call.add_resource("project_id", &project_id);
        call.set_project(&project_id);
        Ok(Response::new(cloud::Secret { token: token.expose().to_owned() }))
    }

    /// Returns the requested grant if it does not exceed the member's own role.
    async fn member_grant(
        &self,
        member: &Membership,
        request: &cloud::CreateTokenRequest,
    ) -> Result<Grant, Status> {
        let project_id = member.select(&request.project)?;
        let project = if request.role.eq_ignore_ascii_case("admin") { "" } else { &project_id };
        let grant = tokens::parse_grant(self.editor()?, &request.role, project).await.map_err(edit_status)?;
        if !member.roles.cover(&grant) {
            return Err(Status::permission_denied(format!(
                "{} may not create a token with the role {}, which exceeds the user's own in project {}",
                member.user.name,
                grant.role(),
                member.project.name
            )));
        }
        self.identity()?.require_user_credentials("a member's token").await?;
        Ok(grant)
    }

    /// Members revoke their own tokens, and editors those of all members. The rest belong to the operators.
    fn may_revoke(&self, member: &Membership, stored: &StoredToken) -> bool {
        let Some(owner) = &stored.owner else { return false };
        let is_editor = member.roles.cover(&Grant::Editor { project: member.project.id.clone() });
        let is_allowed = owner.user_id == member.user.id || (is_editor && stored.is_members);
        is_allowed && self.projects.owner_state(owner) != OwnerState::HandedOver
    }

    /// Returns one page of the tokens that the caller may see, and the position at which the next one starts.
    async fn page_of_tokens(
        &self,
        request: Request<cloud::ListTokensRequest>,
    ) -> Result<(Vec<StoredToken>, String), Status> {
        let (request, membership) = self.authorize_member(request, Action::Read)?;
        let mut tokens = self.edit(async |editor| editor.stored_tokens().await).await?;
        if let Some(Membership { project, .. }) = membership {
            tokens.retain(|stored| stored.token.grant.project() == Some(&project.id));
        }
        tokens.retain(|stored| position(stored) >= request.page_token);
        tokens.sort_by_cached_key(position);
        let next_position = tokens.get(PAGE_SIZE).map(position).unwrap_or_default();
        tokens.truncate(PAGE_SIZE);
        Ok((tokens, next_position))
    }
}

/// Orders tokens by name. Members of several projects may use the same one.
fn position(stored: &StoredToken) -> String {
    match stored.token.grant.project().filter(|_| stored.is_members) {
        Some(project) => format!("{} {project}", stored.token.name),
        None => stored.token.name.clone(),
    }
}
