//! The `Identities` service.

use photon_join_proto::cloud::{
    InviteUserRequest, LinkUserRequest, User, UserRequest, identities_server::Identities,
};
use photon_projects::users::OidcIdentity;
use photon_runtime::{Action, advice::invalid_field};
use tonic::{Request, Response, Status};

use super::{Api, Reply, require_field};
use crate::control::identity::edit_status;

/// OpenID Connect Core §2.
const SUBJECT_BYTES_MAX: usize = 255;

#[tonic::async_trait]
impl Identities for Api {
    async fn invite_user(&self, request: Request<InviteUserRequest>) -> Reply<User> {
        let email = self.authorize_operator(request, Action::Admin)?.email;
        require_field("email", &email)?;
        if self.operators.is_operator_name(email.trim()) {
            return Err(Status::already_exists(format!("{email:?} is the name of an operator's token")));
        }
        self.identity()?.require_user_credentials("an invitation").await?;
        let user = self.editor()?.invite_user(&email).await.map_err(edit_status)?;
        self.describe_user(user).await.map(Response::new)
    }

    async fn link_user(&self, request: Request<LinkUserRequest>) -> Reply<User> {
        let LinkUserRequest { user, email, subject, duplicate } =
            self.authorize_operator(request, Action::Admin)?;
        require_field("user", &user)?;
        self.identity()?.require_user_credentials("a linked identity").await?;
        let editor = self.editor()?;
        let user = editor.user(&user).await.map_err(edit_status)?;
        let linked = match (email.trim(), subject.trim(), duplicate.trim()) {
            ("", "", "") => editor.link_email(&user.id, user.email.as_ref().unwrap_or(&user.name)).await,
            (email, "", "") => editor.link_email(&user.id, email).await,
            ("", subject, "") => editor.link_identity(&user.id, &self.identity_of(subject).await?).await,
            ("", "", duplicate) => editor.link_duplicate(&user.id, duplicate).await,
            _ => return Err(Status::invalid_argument("give at most one of email, subject and duplicate")),
        };
        self.describe_user(linked.map_err(edit_status)?).await.map(Response::new)
    }

    async fn unlink_user(&self, request: Request<UserRequest>) -> Reply<User> {
        let user = self.authorize_operator(request, Action::Admin)?.user;
        require_field("user", &user)?;
        let user = self.identity()?.unlink(&user).await?;
        self.describe_user(user).await.map(Response::new)
    }
}

impl Api {
    async fn identity_of(&self, subject: &str) -> Result<OidcIdentity, Status> {
        if subject.len() > SUBJECT_BYTES_MAX {
            return Err(invalid_field("subject", format!("expected at most {SUBJECT_BYTES_MAX} bytes")));
        }
        let issuer = self.identity()?.provider_settings().await?.issuer;
        if issuer.is_empty() {
            return Err(Status::failed_precondition(
                "a subject needs a provider; set one with: photon oidc set",
            ));
        }
        Ok(OidcIdentity::new(issuer, subject))
    }
}
