//! Issues temporary S3 credentials for the CLI and the console.

use lightningstor_proto::v1::{CreateSessionRequest, Session, sessions_server::Sessions};
use photon_projects::SYSTEM_PROJECT;
use photon_runtime::{Action, advice::invalid_field, token::credential_sha256};
use tonic::{Request, Response, Status};

use super::{Api, key_action, new_key_id, new_secret, visibility::Caller};
use crate::{
    background::system,
    catalog::SessionClaims,
    clock,
    metadata::records::{Account, Owner},
};

/// A session outlives the revocation of a token without an owner by at most this time. A user's ends with the
/// login or token.
const LIFETIME_S_MAX: u32 = 900;

#[tonic::async_trait]
impl Sessions for Api {
    async fn create_session(
        &self,
        request: Request<CreateSessionRequest>,
    ) -> Result<Response<Session>, Status> {
        let action = key_action(request.get_ref().is_read_only);
        let caller = Caller::admit(&request, action)?;
        let user_session = self.projects.creator(&request)?.and_then(|_user| credential_sha256(&request));
        // Earlier releases refuse a session that is tied to a token.
        let is_tied_to_token =
            user_session.as_ref().is_some_and(|sha256| self.projects.session(sha256).is_none());
        let gate = if is_tied_to_token { &self.credentials_gate } else { &self.objects.budgets.gate };
        let CreateSessionRequest { project, is_read_only, lifetime_s } = request.into_inner();
        if lifetime_s > LIFETIME_S_MAX {
            let description = format!("{lifetime_s}, expected at most {LIFETIME_S_MAX}");
            return Err(invalid_field("lifetime_s", description));
        }
        // Administrators may inspect the system's buckets, but not change them.
        let owner =
            if project == SYSTEM_PROJECT && is_read_only && caller.allow(Action::Admin, &project).is_ok() {
                system::owner()
            } else {
                let project = self.project(&caller, &project).await?;
                Owner { project: project.id, account: Account(project.account) }
            };
        caller.allow(action, &owner.project)?;
        // The console creates a read-only session for every page that it shows.
        photon_runtime::audit::current().set_is_change(!is_read_only);
        if self.is_endpoint_shared && !gate.is_open() {
            return Err(Status::unimplemented("sessions need all nodes to be upgraded; use an access key"));
        }
        let lifetime_s = if lifetime_s == 0 { LIFETIME_S_MAX } else { lifetime_s };
        let access_key = new_key_id("PS");
        let claims = SessionClaims {
            project: owner.project,
            account: owner.account,
            secret: new_secret(),
            is_read_only,
            is_operator: caller.is_operator(),
            expires_unix_ms: clock::unix_ms() + u64::from(lifetime_s) * 1_000,
            user_session,
        };
        let token = self.objects.catalog.seal_session(&access_key, &claims);
        Ok(Response::new(Session {
            access_key,
            secret_key: claims.secret,
            session_token: token.map_err(|error| Status::internal(error.to_string()))?,
            expires_unix_ms: claims.expires_unix_ms,
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
        }))
    }
}
