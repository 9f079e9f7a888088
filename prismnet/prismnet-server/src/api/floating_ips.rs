//! The `FloatingIps` gRPC service.

use metadata_store::Version;
use photon_records::{Listed, declarations::dry_run};
use photon_runtime::Action;
use prismnet_proto::v1::{
    CreateFloatingIpRequest, DeleteFloatingIpRequest, DeleteFloatingIpResponse, FloatingIp, FloatingIpSpec,
    GetFloatingIpRequest, ListFloatingIpsRequest, ListFloatingIpsResponse, UpdateFloatingIpRequest,
    floating_ips_server::FloatingIps,
};
use tonic::{Request, Response, Status};

use super::{Api, Caller, ResourceRef, require_spec, wire};
use crate::{
    editor::{CreateFloatingIp, DeleteFloatingIp, Stored, UpdateFloatingIp},
    metadata::{keys::Kind, records::FloatingIpRecord},
};

const DNS_NAME_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

impl Api {
    async fn with_checked_name(
        &self,
        caller: &Caller,
        mut spec: FloatingIpSpec,
    ) -> Result<FloatingIpSpec, Status> {
        if let Some(name) = &mut spec.dns_name {
            let project = (!caller.is_operator()).then(|| caller.project());
            if project.is_some() && !name.is_empty() {
                self.editor.owners_gate.require("a DNS name from a project's member").await?;
            }
            let result = self.dns.check_for(name, project).await;
            *name = result.or_else(|refusal| dry_run::excuse_dns_name(name, refusal))?;
        }
        Ok(spec)
    }

    /// Waits for a limited time until FlashDNS serves the name that `spec` gives.
    async fn wait_for_dns_name(&self, spec: &FloatingIpSpec) {
        if spec.dns_name().is_empty() || dry_run::is_active() {
            return;
        }
        let mut names = photon_addresses::dns::ResourceNames::default();
        names.add(spec.dns_name(), "floating IP", "", None, []);
        self.dns.wake();
        self.dns.wait_until_served(&names, false, DNS_NAME_TIMEOUT).await;
    }

    /// Returns the DNS names of floating IPs to publish. Only the first live node publishes them, and only
    /// while its plan is current.
    pub(crate) async fn dns_names(self) -> Option<photon_addresses::dns::ResourceNames> {
        // Every node polls this, so the others must not decode all reports.
        if self.nodes.first_living().await.ok()? != self.local_node {
            return None;
        }
        let live_nodes = self.nodes.living().await.ok()?;
        let data_plane = self.data_plane.as_ref()?;
        let progress = *data_plane.progress.borrow();
        let plan = data_plane.plans.borrow();
        let is_current =
            progress > Version::ABSENT && live_nodes.values().all(|node| node.version <= progress);
        (is_current && live_nodes.keys().next() == self.local_node.as_ref()).then(|| plan.dns_names())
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
        let project = self.projects.resolve(&caller, &project).await?;
        let spec = self.with_checked_name(&caller, require_spec(spec)?).await?;
        let change = CreateFloatingIp { spec: &spec };
        let ((id, record), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        self.wait_for_dns_name(&spec).await;
        Ok(Response::new(wire::floating_ip(Stored { project, id, version, record })))
    }

    async fn get_floating_ip(
        &self,
        request: Request<GetFloatingIpRequest>,
    ) -> Result<Response<FloatingIp>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetFloatingIpRequest { project, floating_ip } = request.into_inner();
        let ResourceRef { project, id } =
            self.find(&caller, &project, Kind::FloatingIp, &floating_ip).await?;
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
        let filter = |_: &FloatingIpRecord| true;
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::FloatingIp, &project), page, filter).await?;
        let floating_ips = items.into_iter().map(wire::floating_ip).collect();
        Ok(Response::new(ListFloatingIpsResponse { floating_ips, next_page_token }))
    }

    async fn update_floating_ip(
        &self,
        request: Request<UpdateFloatingIpRequest>,
    ) -> Result<Response<FloatingIp>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateFloatingIpRequest { project, floating_ip, spec, expected_version } = request.into_inner();
        let ResourceRef { project, id } =
            self.find(&caller, &project, Kind::FloatingIp, &floating_ip).await?;
        let spec = self.with_checked_name(&caller, require_spec(spec)?).await?;
        let change = UpdateFloatingIp { id, spec: &spec, expected: Version(expected_version) };
        let (record, version) = self.editor.edit(&project, &caller.author(), &change).await?;
        self.wait_for_dns_name(&spec).await;
        Ok(Response::new(wire::floating_ip(Stored { project, id, version, record })))
    }

    async fn delete_floating_ip(
        &self,
        request: Request<DeleteFloatingIpRequest>,
    ) -> Result<Response<DeleteFloatingIpResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteFloatingIpRequest { project, floating_ip, expected_version } = request.into_inner();
        let ResourceRef { project, id } =
            self.find(&caller, &project, Kind::FloatingIp, &floating_ip).await?;
        let change = DeleteFloatingIp { id, expected: Version(expected_version) };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteFloatingIpResponse { version: version.0 }))
    }
}
