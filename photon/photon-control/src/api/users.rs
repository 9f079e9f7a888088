//! The `Users` service.

use photon_join_proto::cloud::{self, users_server::Users};
use photon_projects::users::User;
use photon_runtime::{Action, audit};
use tonic::{Request, Response, Status};

use super::{
    Api, Reply, require_field,
    roles::{RoleView, parse_role, revocation_status},
};
use crate::control::identity::{NewPassword, edit_status};

/// A user may have a hundred roles, and clients accept messages of 4 MiB.
const PAGE_SIZE: usize = 200;

#[tonic::async_trait]
impl Users for Api {
    async fn create_user(
        &self,
        request: Request<cloud::CreateUserRequest>,
    ) -> Reply<cloud::UserWithPassword> {
        let cloud::CreateUserRequest { name, password } = self.authorize_operator(request, Action::Admin)?;
        let password = NewPassword::parse_or_generate(&password)?;
        let user = self.identity()?.create_user(&name, &password).await?;
        self.user_with_password(user, &password).await
    }

    async fn list_users(&self, request: Request<cloud::ListUsersRequest>) -> Reply<cloud::ListUsersResponse> {
        let first_name = self.authorize_operator(request, Action::Read)?.page_token;
        let (users, next_page_token) = self.page_of_users(&first_name).await?;
        let view = RoleView::read(self.editor()?).await?;
        let users = users.into_iter().map(|user| view.user(user)).collect();
        Ok(Response::new(cloud::ListUsersResponse { users, next_page_token }))
    }

    async fn get_user(&self, request: Request<cloud::UserRequest>) -> Reply<cloud::User> {
        let user = self.authorize_operator(request, Action::Read)?.user;
        require_field("user", &user)?;
        self.describe_user(self.editor()?.user(&user).await.map_err(edit_status)?).await.map(Response::new)
    }

    async fn reset_password(
        &self,
        request: Request<cloud::ResetPasswordRequest>,
    ) -> Reply<cloud::UserWithPassword> {
        let cloud::ResetPasswordRequest { user, password } =
            self.authorize_operator(request, Action::Admin)?;
        require_field("user", &user)?;
        let password = NewPassword::parse_or_generate(&password)?;
        let user = self.editor()?.user(&user).await.map_err(edit_status)?;
        let user = self.identity()?.set_password(&user, &password, None).await?;
        self.user_with_password(user, &password).await
    }

    async fn grant_role(&self, request: Request<cloud::UserRoleRequest>) -> Reply<cloud::User> {
        let cloud::UserRoleRequest { user, role, project } =
            self.authorize_operator(request, Action::Admin)?;
        require_field("user", &user)?;
        let role = parse_role(self.editor()?, &role, &project).await?;
        let user = self.editor()?.grant_role(&user, &role).await.map_err(edit_status)?;
        self.describe_user(user).await.map(Response::new)
    }

    async fn revoke_role(&self, request: Request<cloud::UserRoleRequest>) -> Reply<cloud::User> {
        let cloud::UserRoleRequest { user, role, project } =
            self.authorize_operator(request, Action::Admin)?;
        require_field("user", &user)?;
        let role = parse_role(self.editor()?, &role, &project).await?;
        let result = self.editor()?.revoke_role(&user, &role).await;
        self.describe_user(result.map_err(|error| revocation_status(&user, error))?).await.map(Response::new)
    }

    async fn enable_user(&self, request: Request<cloud::UserRequest>) -> Reply<cloud::User> {
        self.set_user_disabled(request, false).await
    }

    async fn disable_user(&self, request: Request<cloud::UserRequest>) -> Reply<cloud::User> {
        self.set_user_disabled(request, true).await
    }

    async fn delete_user(&self, request: Request<cloud::UserRequest>) -> Reply<cloud::Empty> {
        let user = self.authorize_operator(request, Action::Admin)?.user;
        require_field("user", &user)?;
        let user = self.identity()?.delete_user(&user).await?;
        audit::current().add_resource("id", &user.id);
        Ok(Response::new(cloud::Empty {}))
    }
}

impl Api {
    /// Returns the users from `first_name` on, and the name with which the next page starts.
    pub(super) async fn page_of_users(&self, first_name: &str) -> Result<(Vec<User>, String), Status> {
        let mut users = self.editor()?.users().await.map_err(edit_status)?;
        users.retain(|user| user.name.as_str() >= first_name);
        let next_name = users.get(PAGE_SIZE).map(|user| user.name.clone()).unwrap_or_default();
        users.truncate(PAGE_SIZE);
        Ok((users, next_name))
    }

    pub(super) async fn describe_user(&self, user: User) -> Result<cloud::User, Status> {
        Ok(RoleView::read(self.editor()?).await?.user(user))
    }

    async fn user_with_password(&self, user: User, password: &NewPassword) -> Reply<cloud::UserWithPassword> {
        audit::current().add_resource("id", &user.id);
        let user = Some(self.describe_user(user).await?);
        Ok(Response::new(cloud::UserWithPassword { user, password: password.generated() }))
    }

    async fn set_user_disabled(
        &self,
        request: Request<cloud::UserRequest>,
        is_disabled: bool,
    ) -> Reply<cloud::User> {
        let user = self.authorize_operator(request, Action::Admin)?.user;
        require_field("user", &user)?;
        let user = self.editor()?.set_user_disabled(&user, is_disabled).await.map_err(edit_status)?;
        self.describe_user(user).await.map(Response::new)
    }
}
