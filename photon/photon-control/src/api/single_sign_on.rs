//! The `SingleSignOn` service.

use photon_join_proto::cloud::{
    Empty, GroupRoleRequest, OidcSettings, SetProviderRequest, single_sign_on_server::SingleSignOn,
};
use photon_runtime::{Action, audit};
use tonic::{Request, Response};

use super::{
    Api, Reply, require_field,
    roles::{RoleView, parse_role, revocation_status},
};
use crate::control::identity::edit_status;

#[tonic::async_trait]
impl SingleSignOn for Api {
    async fn set_provider(&self, request: Request<SetProviderRequest>) -> Reply<OidcSettings> {
        let request = self.authorize_operator(request, Action::Admin)?;
        self.identity()?.set_provider(&request).await?;
        audit::current().add_resource("issuer", request.issuer.trim());
        self.oidc_settings().await
    }

    async fn get_provider(&self, request: Request<Empty>) -> Reply<OidcSettings> {
        self.authorize_operator(request, Action::Read)?;
        self.oidc_settings().await
    }

    async fn remove_provider(&self, request: Request<Empty>) -> Reply<Empty> {
        self.authorize_operator(request, Action::Admin)?;
        self.identity()?.remove_provider().await?;
        Ok(Response::new(Empty {}))
    }

    async fn grant_group_role(&self, request: Request<GroupRoleRequest>) -> Reply<Empty> {
        let GroupRoleRequest { group, role, project } = self.authorize_operator(request, Action::Admin)?;
        require_field("group", &group)?;
        let role = parse_role(self.editor()?, &role, &project).await?;
        self.identity()?.require_support("a group's role").await?;
        self.editor()?.grant_group_role(&group, &role).await.map_err(edit_status)?;
        Ok(Response::new(Empty {}))
    }

    async fn revoke_group_role(&self, request: Request<GroupRoleRequest>) -> Reply<Empty> {
        let GroupRoleRequest { group, role, project } = self.authorize_operator(request, Action::Admin)?;
        require_field("group", &group)?;
        let role = parse_role(self.editor()?, &role, &project).await?;
        let result = self.editor()?.revoke_group_role(&group, &role).await;
        result.map_err(|error| revocation_status(&group, error))?;
        Ok(Response::new(Empty {}))
    }
}

impl Api {
    async fn oidc_settings(&self) -> Reply<OidcSettings> {
        let group_roles = RoleView::read(self.editor()?).await?.group_roles();
        Ok(Response::new(OidcSettings { group_roles, ..self.identity()?.provider_settings().await? }))
    }
}
