//! The `Domains` service.

use photon_client::operations::domains;
use photon_join_proto::cloud::{self, domains_server::Domains};
use photon_runtime::Action;
use tonic::{Request, Response};

use super::{Api, Reply, require_field};

#[tonic::async_trait]
impl Domains for Api {
    async fn grant_domain(&self, request: Request<cloud::GrantDomainRequest>) -> Reply<cloud::Empty> {
        let request = self.authorize_operator(request, Action::Admin)?;
        require_field("domain", &request.domain)?;
        require_field("project", &request.project)?;
        self.edit_as_operator(async move |editor, context| domains::grant(&editor, &context, &request).await)
            .await?;
        Ok(Response::new(cloud::Empty {}))
    }

    async fn list_domain_grants(
        &self,
        request: Request<cloud::Empty>,
    ) -> Reply<cloud::ListDomainGrantsResponse> {
        self.authorize_operator(request, Action::Read)?;
        let grants = self.edit(async |editor| domains::list(&editor).await).await?;
        Ok(Response::new(cloud::ListDomainGrantsResponse { grants }))
    }

    async fn revoke_domain(&self, request: Request<cloud::RevokeDomainRequest>) -> Reply<cloud::Empty> {
        let domain = self.authorize_operator(request, Action::Admin)?.domain;
        require_field("domain", &domain)?;
        self.edit(async move |editor| editor.revoke_domain(&domain).await).await?;
        Ok(Response::new(cloud::Empty {}))
    }
}
