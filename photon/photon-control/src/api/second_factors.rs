//! The `SecondFactors` service.

use photon_join_proto::cloud::{self, Empty, second_factors_server::SecondFactors};
use photon_runtime::Action;
use tonic::{Request, Response, Status};

use super::{Api, Reply, credential_sha256, require_field};
use crate::control::identity::edit_status;

#[tonic::async_trait]
impl SecondFactors for Api {
    async fn list_second_factors(&self, request: Request<Empty>) -> Reply<cloud::ListSecondFactorsResponse> {
        let user_id = if self.is_operator(&request) {
            self.authorize_operator(request, Action::Read)?;
            String::new()
        } else {
            self.current_session(&request).await?.0.id
        };
        Ok(Response::new(self.identity()?.second_factors(&user_id).await?))
    }

    async fn begin_totp(&self, request: Request<cloud::BeginTotpRequest>) -> Reply<cloud::TotpSecret> {
        let (user, _) = self.current_session(&request).await?;
        let identity = self.identity()?;
        identity.confirm_password(&user, &request.get_ref().password).await?;
        identity.require_user_credentials("a second factor").await?;
        Ok(Response::new(identity.begin_totp(&user).await?))
    }

    async fn confirm_totp(&self, request: Request<cloud::TotpCodeRequest>) -> Reply<cloud::RecoveryCodes> {
        let (user, own) = self.current_session(&request).await?;
        let recovery_codes = self.identity()?.confirm_totp(&user, &request.get_ref().code).await?;
        self.editor()?.note_password_change(&user.id, Some(&own.sha256)).await.map_err(edit_status)?;
        Ok(Response::new(cloud::RecoveryCodes { recovery_codes }))
    }

    async fn remove_totp(&self, request: Request<cloud::TotpCodeRequest>) -> Reply<Empty> {
        let (user, _) = self.current_session(&request).await?;
        self.identity()?.redeem_code(&user, &request.get_ref().code).await?;
        self.identity()?.remove_totp(&user).await?;
        Ok(Response::new(Empty {}))
    }

    async fn require_totp(&self, request: Request<cloud::RequireTotpRequest>) -> Reply<Empty> {
        let own_sha256 = credential_sha256(&request);
        let cloud::RequireTotpRequest { user, all_users, is_required } =
            self.authorize_operator(request, Action::Admin)?;
        if all_users != user.is_empty() {
            return Err(Status::invalid_argument("give either user or all_users"));
        }
        let user =
            if all_users { None } else { Some(self.editor()?.user(&user).await.map_err(edit_status)?) };
        self.identity()?.require_totp(user, is_required, own_sha256.as_deref()).await?;
        Ok(Response::new(Empty {}))
    }

    async fn reset_totp(&self, request: Request<cloud::UserRequest>) -> Reply<Empty> {
        let user = self.authorize_operator(request, Action::Admin)?.user;
        require_field("user", &user)?;
        let user = self.editor()?.user(&user).await.map_err(edit_status)?;
        self.identity()?.remove_totp(&user).await?;
        self.editor()?.note_password_change(&user.id, None).await.map_err(edit_status)?;
        Ok(Response::new(Empty {}))
    }
}
