//! The `UserSessions` service.

use photon_join_proto::cloud::{self, user_sessions_server::UserSessions};
use photon_projects::users::{Session, User, normalize_name};
use photon_runtime::{Action, audit};
use tonic::{Request, Response, Status};

use super::{Api, Reply, credential_sha256, require_field, roles::RoleView};
use crate::control::identity::{NewPassword, edit_status};

#[tonic::async_trait]
impl UserSessions for Api {
    async fn get_current_user(&self, request: Request<cloud::Empty>) -> Reply<cloud::User> {
        // Every open console polls this, so it reads only the cache.
        let sha256 = credential_sha256(&request).ok_or_else(no_session)?;
        let (user, roles) = self.projects.session(&sha256).ok_or_else(no_session)?;
        Ok(Response::new(RoleView::from_cache(&self.projects, &user, &roles).user(user)))
    }

    async fn list_sessions(
        &self,
        request: Request<cloud::ListSessionsRequest>,
    ) -> Reply<cloud::ListSessionsResponse> {
        let own_sha256 = credential_sha256(&request);
        let (users, next_page_token) = if self.is_operator(&request) {
            let cloud::ListSessionsRequest { user, page_token } =
                self.authorize_operator(request, Action::Read)?;
            if user.is_empty() {
                self.page_of_users(&page_token).await?
            } else {
                (vec![self.editor()?.user(&user).await.map_err(edit_status)?], String::new())
            }
        } else {
            let (user, _) = self.current_session(&request).await?;
            let filter = &request.get_ref().user;
            if !filter.is_empty()
                && *filter != user.id
                && normalize_name(filter).ok().as_ref() != Some(&user.name)
            {
                return Err(Status::permission_denied("only operators may list the sessions of other users"));
            }
            (vec![user], String::new())
        };
        let uses = self.identity()?.last_uses().await;
        let to_proto = |user: &User, session: &Session| cloud::UserSession {
            id: session.id().to_owned(),
            user_id: user.id.clone(),
            user_name: user.name.clone(),
            address: session.address.to_string(),
            client: session.client.clone(),
            created_unix_ms: session.created_unix_ms,
            expires_unix_ms: session.expires_unix_ms,
            last_used_unix_ms: uses.get(&session.sha256).copied().unwrap_or_default(),
            is_current: own_sha256.as_ref() == Some(&session.sha256),
        };
        // A session that this node's clock calls too new is listed, so that it can be ended.
        let now_unix_ms = photon_records::steady_clock::earliest_unix_ms();
        let mut sessions = Vec::new();
        for user in &users {
            let unexpired = user.sessions.iter().filter(|session| session.expires_unix_ms > now_unix_ms);
            sessions.extend(unexpired.map(|session| to_proto(user, session)));
        }
        Ok(Response::new(cloud::ListSessionsResponse { sessions, next_page_token }))
    }

    async fn end_session(&self, request: Request<cloud::EndSessionRequest>) -> Reply<cloud::Empty> {
        let id = request.get_ref().id.trim().to_ascii_lowercase();
        let users = if self.is_operator(&request) {
            self.authorize_operator(request, Action::Admin)?;
            self.editor()?.users().await.map_err(edit_status)?
        } else {
            vec![self.current_session(&request).await?.0]
        };
        require_field("id", &id)?;
        let owner = users.iter().find(|user| user.sessions.iter().any(|session| session.id() == id));
        let owner = owner.ok_or_else(|| {
            Status::not_found("there is no such session; list them with: photon session list")
        })?;
        audit::current().add_resource("user", &owner.name);
        self.editor()?.end_sessions(&owner.id, |session| session.id() == id).await.map_err(edit_status)?;
        Ok(Response::new(cloud::Empty {}))
    }

    async fn log_out(&self, request: Request<cloud::Empty>) -> Reply<cloud::Empty> {
        let (user, own) = self.current_session(&request).await?;
        audit::current().add_resource("session", own.id());
        self.editor()?.end_sessions(&user.id, |session| *session == own).await.map_err(edit_status)?;
        Ok(Response::new(cloud::Empty {}))
    }

    async fn change_password(&self, request: Request<cloud::ChangePasswordRequest>) -> Reply<cloud::Empty> {
        let (user, own) = self.current_session(&request).await?;
        let cloud::ChangePasswordRequest { current_password, new_password } = request.into_inner();
        let password = NewPassword::parse("new_password", &new_password)?;
        self.identity()?.confirm_password(&user, &current_password).await?;
        self.identity()?.set_password(&user, &password, Some(&own.sha256)).await?;
        Ok(Response::new(cloud::Empty {}))
    }
}

fn no_session() -> Status {
    Status::failed_precondition("this needs a user's session, and the caller has a token")
}

impl Api {
    /// Reads the caller's user and session from the database, which may be ahead of the cache.
    pub(super) async fn current_session<T>(&self, request: &Request<T>) -> Result<(User, Session), Status> {
        let sha256 = credential_sha256(request).ok_or_else(no_session)?;
        let (cached, _) = self.projects.session(&sha256).ok_or_else(no_session)?;
        let user = self.editor()?.user(&cached.id).await.map_err(edit_status)?;
        let session = user.sessions.iter().find(|session| session.sha256 == sha256).cloned();
        Ok((user, session.ok_or_else(|| Status::unauthenticated("the session has ended"))?))
    }
}
