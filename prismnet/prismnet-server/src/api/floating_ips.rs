//! Floating IPs: addresses outside that projects have.

use metadata_store::Version;
use photon_records::Listed;
use photon_runtime::Action;
use prismnet_proto::v1::{
    CreateFloatingIpRequest, DeleteFloatingIpRequest, DeleteFloatingIpResponse, FloatingIp, FloatingIpSpec,
    GetFloatingIpRequest, ListFloatingIpsRequest, ListFloatingIpsResponse, UpdateFloatingIpRequest,
    floating_ips_server::FloatingIps,
};
use tonic::{Request, Response, Status};

use super::{Api, Caller, Place, given, wire};
use crate::{
    editor::{CreateFloatingIp, DeleteFloatingIp, Stored, UpdateFloatingIp},
    metadata::{keys::Kind, records::FloatingIpRecord},
};

impl Api {
    async fn with_checked_name(
        &self,
        caller: &Caller,
        mut spec: FloatingIpSpec,
    ) -> Result<FloatingIpSpec, Status> {
        if let Some(name) = &mut spec.dns_name {
            *name = self.dns.check(name, caller.is_operator()).await?;
        }
        Ok(spec)
    }

    /// The names of floating IPs, if this is the first living node, which publishes them.
    pub(crate) async fn dns_names(self) -> Option<photon_addresses::dns::Names> {
        let living = self.machines.living().await.ok()?;
        let plan = self.witness.as_ref()?.plans.borrow();
        let is_current =
            plan.version > Version::ABSENT && living.values().all(|node| node.version <= plan.version);
        (is_current && living.keys().next() == self.machine.as_ref()).then(|| plan.dns_names())
    }
}

#[tonic::async_trait]
impl FloatingIps for Api {
    async fn create_floating_ip(
        &self,
        request: Request<CreateFloatingIpRequest>,
    ) -> Result<Response<FloatingIp>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let CreateFloatingIpRequest { project, spec } = request.into_inner();
        let (project, spec) = (
            self.projects.resolve(&caller, &project).await?,
            self.with_checked_name(&caller, given(spec)?).await?,
        );
        let change = CreateFloatingIp { spec: &spec };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::floating_ip(Stored { project, id, version, record })))
    }

    async fn get_floating_ip(
        &self,
        request: Request<GetFloatingIpRequest>,
    ) -> Result<Response<FloatingIp>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetFloatingIpRequest { project, floating_ip } = request.into_inner();
        let Place { project, id } = self.find(&caller, &project, Kind::FloatingIp, &floating_ip).await?;
        let stored = self.editor.object(Kind::FloatingIp, &project, id).await?;
        Ok(Response::new(wire::floating_ip(stored)))
    }

    async fn list_floating_ips(
        &self,
        request: Request<ListFloatingIpsRequest>,
    ) -> Result<Response<ListFloatingIpsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListFloatingIpsRequest { project, page_size, page_token } = request.into_inner();
        let page = (page_size, page_token.as_str());
        let is_wanted = |_: &FloatingIpRecord| true;
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::FloatingIp, &project), page, is_wanted).await?;
        let floating_ips = items.into_iter().map(wire::floating_ip).collect();
        Ok(Response::new(ListFloatingIpsResponse { floating_ips, next_page_token }))
    }

    async fn update_floating_ip(
        &self,
        request: Request<UpdateFloatingIpRequest>,
    ) -> Result<Response<FloatingIp>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateFloatingIpRequest { project, floating_ip, spec, expected_version } = request.into_inner();
        let Place { project, id } = self.find(&caller, &project, Kind::FloatingIp, &floating_ip).await?;
        let spec = self.with_checked_name(&caller, given(spec)?).await?;
        let change = UpdateFloatingIp { id, spec: &spec, expected: Version(expected_version) };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::floating_ip(Stored { project, id, version, record })))
    }

    async fn delete_floating_ip(
        &self,
        request: Request<DeleteFloatingIpRequest>,
    ) -> Result<Response<DeleteFloatingIpResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteFloatingIpRequest { project, floating_ip, expected_version } = request.into_inner();
        let Place { project, id } = self.find(&caller, &project, Kind::FloatingIp, &floating_ip).await?;
        let change = DeleteFloatingIp { id, expected: Version(expected_version) };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteFloatingIpResponse { version: version.0 }))
    }
}
