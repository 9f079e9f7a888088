//! Resolves a port to its instance for PrismNET's metadata service. It uses the node's applied state, so it
//! works without the database.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use metadata_store::Version;
use photon_runtime::{Action, Resource, advice::invalid_field, authorize, principal};
use plasmavmc_proto::v1::{DescribeGuestRequest, DescribeGuestResponse, Guest, guests_server::Guests};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::Api;
use crate::plan::Instance;

impl Api {
    /// Returns the metadata that the instance's guest may read.
    fn guest_metadata(&self, instance: &Instance) -> Result<Guest, Status> {
        let record = instance.record();
        let project = instance.project();
        let first_boot = &record.first_boot;
        let user_data = STANDARD.decode(&first_boot.user_data);
        let account = self.projects.known(project).map(|project| project.account);
        Ok(Guest {
            instance_id: instance.id.to_string(),
            name: record.name.clone(),
            public_keys: first_boot.keys.clone().into_iter().collect(),
            // User data may contain secrets, so the error omits it.
            user_data: user_data.map_err(|_error| Status::internal("the user data is not in Base64"))?,
            tags: record.tags.clone().into_iter().collect(),
            ec2: Some(self.location.metadata(instance, account.unwrap_or_default())),
        })
    }
}

#[tonic::async_trait]
impl Guests for Api {
    async fn describe_guest(
        &self,
        request: Request<DescribeGuestRequest>,
    ) -> Result<Response<DescribeGuestResponse>, Status> {
        authorize(principal(&request)?, Action::Read, &Resource::Guests)?;
        let port = &request.get_ref().port_id;
        let invalid_id = |_error| invalid_field("port_id", format!("{port:?} is not a valid ID"));
        let port: Uuid = port.parse().map_err(invalid_id)?;
        // A process without a node runs no guests.
        let Some(reconciler) = &self.reconciler else {
            return Ok(Response::new(DescribeGuestResponse::default()));
        };
        let plan = reconciler.plan();
        if plan.version == Version::ABSENT {
            return Err(Status::unavailable("this node has not loaded its instances yet"));
        }
        let guest = plan.instance_by_port(port).map(|instance| self.guest_metadata(instance)).transpose()?;
        Ok(Response::new(DescribeGuestResponse { guest }))
    }
}
