//! The `Ports` gRPC service: ports, their bindings and their status.

use metadata_store::Version;
use photon_records::Listed;
use photon_runtime::{Action, Resource};
use prismnet_proto::v1::{
    Binding, CreatePortRequest, DeletePortRequest, DeletePortResponse, GetPortRequest, GetPortStatusRequest,
    GetPortStatusResponse, ListPortsRequest, ListPortsResponse, PlugPortRequest, Port, PortSpec,
    UnplugPortRequest, UpdatePortRequest, ports_server::Ports,
};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller, ResourceRef, require_spec, wire};
use crate::{
    editor::{CreatePort, DeletePort, EditError, Editor, PlugPort, Standing, Stored, UpdatePort},
    metadata::{
        keys::Kind,
        records::{BindingRecord, PortRecord},
    },
    refusals,
    spec::{self, InvalidField, quoted},
    status::{PortHealth, PortStatusInput, report_on_guest},
};

impl Api {
    async fn port_spec(
        &self,
        caller: &Caller,
        spec: Option<PortSpec>,
        port: Option<(&str, Uuid)>,
    ) -> Result<PortSpec, Status> {
        let spec = require_spec(spec)?;
        if spec.bandwidth_mbps() > 0 {
            self.isolation.require("a bandwidth limit").await?;
        }
        if let Some(forwards) = spec.forwards.as_ref().filter(|_| caller.is_operator()) {
            self.check_forwards(forwards, port).await?;
        }
        Ok(spec)
    }

    /// Validates a binding, including that its node exists. A binding to an unknown node would otherwise fail
    /// silently.
    async fn validate_binding(&self, requested: &Binding) -> Result<BindingRecord, EditError> {
        let record = spec::binding(requested, self.local_node.as_deref())?;
        if self.local_node.as_ref() != Some(&record.machine)
            && !self.nodes.all().await?.contains_key(&record.machine)
        {
            let accepted = "a node that runs PrismNET; see photon node list --service net";
            return Err(InvalidField::new("machine", quoted(&record.machine), accepted).into());
        }
        Ok(record)
    }

    /// Sets a port's binding, or clears it with `None`.
    async fn set_binding(
        &self,
        caller: &Caller,
        editor: &Editor,
        (project, port): (&str, &str),
        binding: Option<BindingRecord>,
    ) -> Result<Response<Port>, Status> {
        let ResourceRef { project, id } = self.find(caller, project, Kind::Port, port).await?;
        let current: Stored<PortRecord> = self.editor.object(Kind::Port, &project, id).await?;
        if current.record.binding == binding {
            // Skip the write, so that the port keeps its version.
            return Ok(Response::new(wire::port(current)));
        }
        let change = PlugPort { id, binding };
        let (record, version) = editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::port(Stored { project, id, version, record })))
    }
}

#[tonic::async_trait]
impl Ports for Api {
    async fn create_port(&self, request: Request<CreatePortRequest>) -> Result<Response<Port>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let editor = self.editor_for(&request)?;
        let CreatePortRequest { project, network, spec, binding } = request.into_inner();
        let ResourceRef { project, id: network } =
            self.find(&caller, &project, Kind::Network, &network).await?;
        let spec = self.port_spec(&caller, spec, None).await?;
        let binding = match &binding {
            Some(requested) => {
                caller.require(Action::Write, &Resource::Plugs)?;
                Some(self.validate_binding(requested).await?)
            }
            None => None,
        };
        let change = CreatePort { network, spec: &spec, binding };
        let ((id, record), version) = editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::port(Stored { project, id, version, record })))
    }

    async fn get_port(&self, request: Request<GetPortRequest>) -> Result<Response<Port>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetPortRequest { project, port } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Port, &port).await?;
        let stored = self.editor.object(Kind::Port, &project, id).await?;
        Ok(Response::new(wire::port(stored)))
    }

    async fn list_ports(
        &self,
        request: Request<ListPortsRequest>,
    ) -> Result<Response<ListPortsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListPortsRequest { project, network, page_size, page_token } = request.into_inner();
        let network = match network.as_str() {
            "" => None,
            name_or_id => Some(self.find_network(&caller, &project, name_or_id).await?.id),
        };
        let filter = |record: &PortRecord| network.is_none_or(|network| record.network == network);
        let page = (page_size, page_token.as_str());
        let Listed { items, next_page_token } =
            self.list(&caller, (Kind::Port, &project), page, filter).await?;
        let ports = items.into_iter().map(wire::port).collect();
        Ok(Response::new(ListPortsResponse { ports, next_page_token }))
    }

    async fn update_port(&self, request: Request<UpdatePortRequest>) -> Result<Response<Port>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let editor = self.editor_for(&request)?;
        let UpdatePortRequest { project, port, spec, expected_version } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Port, &port).await?;
        let spec = self.port_spec(&caller, spec, Some((&project, id))).await?;
        let change = UpdatePort { id, spec: &spec, expected: Version(expected_version) };
        let (record, version) = editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(wire::port(Stored { project, id, version, record })))
    }

    async fn delete_port(
        &self,
        request: Request<DeletePortRequest>,
    ) -> Result<Response<DeletePortResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let editor = if request.get_ref().force {
            caller.require(Action::Write, &Resource::Cluster)?;
            self.editor.acting(Standing::Forced)
        } else {
            self.editor_for(&request)?
        };
        let DeletePortRequest { project, port, expected_version, .. } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Port, &port).await?;
        let change = DeletePort { id, expected: Version(expected_version) };
        let ((), version) = editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeletePortResponse { version: version.0 }))
    }

    async fn plug_port(&self, request: Request<PlugPortRequest>) -> Result<Response<Port>, Status> {
        let caller = Caller::admit_to(&request, Action::Write, &Resource::Plugs)?;
        let editor = self.editor_for(&request)?;
        let PlugPortRequest { project, port, binding } = request.into_inner();
        let missing = || {
            EditError::from(InvalidField::new(
                "binding",
                "nothing",
                "the node and device to attach the port to",
            ))
        };
        let binding = self.validate_binding(&binding.ok_or_else(missing)?).await?;
        self.set_binding(&caller, &editor, (&project, &port), Some(binding)).await
    }

    async fn unplug_port(&self, request: Request<UnplugPortRequest>) -> Result<Response<Port>, Status> {
        let caller = Caller::admit_to(&request, Action::Write, &Resource::Plugs)?;
        let UnplugPortRequest { project, port } = request.into_inner();
        self.set_binding(&caller, &self.editor, (&project, &port), None).await
    }

    async fn get_port_status(
        &self,
        request: Request<GetPortStatusRequest>,
    ) -> Result<Response<GetPortStatusResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetPortStatusRequest { project, port } = request.into_inner();
        let ResourceRef { project, id } = self.find(&caller, &project, Kind::Port, &port).await?;
        let port: Stored<PortRecord> = self.editor.object(Kind::Port, &project, id).await?;
        let network = self.get_from_any_project(Kind::Network, &project, port.record.network).await?;
        let nodes = self.nodes.living().await.map_err(EditError::from)?;
        let subject = PortStatusInput::new(&port, &network);
        let is_active = subject.health(&nodes) == PortHealth::Healthy;
        let mut findings = subject.findings(&nodes);
        if let Some((node, refusal)) = subject.node.zip(refusals::find(id, &port.record, &nodes)) {
            let name = if port.record.name.is_empty() { id.to_string() } else { port.record.name.clone() };
            let message = match refusals::explain(refusal, &name, &port.record) {
                (reason, Some(fix)) => {
                    format!("{reason}; to allow it: {fix} --project {}", self.projects.name(&project))
                }
                (reason, None) => reason,
            };
            report_on_guest(&mut findings, node, !refusal.is_blocking, message);
        }
        let findings = findings.into_iter().map(wire::finding).collect();
        Ok(Response::new(GetPortStatusResponse { port: Some(wire::port(port)), is_active, findings }))
    }
}
