//! The `Requests` service, over [`crate::why`].

use std::{net::IpAddr, sync::Arc};

use fiberlb_proto::v1::{CheckRequestRequest, CheckRequestResponse, requests_server::Requests};
use photon_runtime::{Action, Budget};
use tonic::{Request, Response, Status};

use super::{Caller, traffic::TrafficApi};
use crate::{
    api::Api,
    editor::EditError,
    spec::{InvalidField, quoted},
    traffic::NodeTraffic,
    why::{Inquiry, Scope, Services, Url},
};

/// Concurrent checks of a process. A project gets at most half of those that the others leave.
const CHECKS_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct RequestsApi {
    api: Api,
    /// `None`: this process has no data plane.
    local: Option<NodeTraffic>,
    checks: Budget,
}

impl RequestsApi {
    pub(crate) fn new(traffic: &TrafficApi) -> Self {
        Self { api: traffic.api.clone(), local: traffic.local.clone(), checks: Budget::default() }
    }
}

fn optional_address(field: &str, text: &str) -> Result<Option<IpAddr>, EditError> {
    match text.parse::<IpAddr>() {
        Ok(address) => Ok(Some(address.to_canonical())),
        Err(_) if text.is_empty() => Ok(None),
        Err(_) => Err(InvalidField::new(field, quoted(text), "an IP address").into()),
    }
}

#[tonic::async_trait]
impl Requests for RequestsApi {
    async fn check_request(
        &self,
        request: Request<CheckRequestRequest>,
    ) -> Result<Response<CheckRequestResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let message = request.get_ref();
        let project = self.api.projects.scope(&caller, &message.project).await?;
        let url = Url::parse(&message.url).map_err(EditError::from)?;
        let client = optional_address("from", &message.from)?;
        let address = optional_address("address", &message.address)?;
        let Some(local) = &self.local else {
            return Err(Status::failed_precondition("this process has no [node] section; ask one that has"));
        };
        let budget_key = caller.principal().project().unwrap_or_default().to_owned();
        let Some(_permit) = self.checks.try_acquire_share(budget_key, CHECKS_MAX) else {
            return Err(Status::resource_exhausted("too many requests are being checked; try again"));
        };
        let plan = Arc::clone(&local.plans.borrow());
        let inquiry = Inquiry {
            api: &self.api,
            local,
            plan: &plan,
            scope: Scope { project: project.as_deref(), is_member: !caller.sees_all() },
            services: Services::new(&self.api.editor.cloud, request.metadata()),
            client,
            address,
        };
        Ok(Response::new(inquiry.run(url).await))
    }
}
