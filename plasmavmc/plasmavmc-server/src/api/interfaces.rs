//! API handlers that attach and detach the network interfaces of existing instances.

use std::net::IpAddr;

use futures::FutureExt as _;
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    AttachInterfaceRequest, DetachInterfaceRequest, InterfaceSpec, Operation, interfaces_server::Interfaces,
};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller};
use crate::{
    editor::{AttachInterface, Author, DetachInterface, EditError, Editor, Stored},
    metadata::{
        cleanups::Cleanup,
        keys::Kind,
        records::{InstanceRecord, NicRecord},
    },
    spec::{self, InvalidField, quoted},
};

impl Api {
    /// Creates or claims a port and adds it to an instance, or does neither.
    async fn add_interface(
        self,
        instance: Stored<InstanceRecord>,
        author: Author,
        interface: InterfaceSpec,
    ) -> Result<Stored<InstanceRecord>, Status> {
        let Stored { project, id, record, .. } = instance;
        let attach = async |editor: Editor| {
            let nic = self.networks.add_port(&project, id, &record, &interface).await?;
            Ok(editor.edit(&project, &author, &AttachInterface { id, nic: &nic }).await?)
        };
        let subject = format!("an interface of instance {}", record.name);
        let task = Cleanup::UnusedPorts { instance: id };
        let (record, version) = self.undoing_failure(&project, &subject, task, attach).await?;
        Ok(Stored { project, id, version, record })
    }

    /// Returns the port of the one interface that `selector` identifies.
    async fn select_interface(
        &self,
        instance: &Stored<InstanceRecord>,
        selector: &str,
    ) -> Result<Uuid, Status> {
        let invalid = |accepted: String| {
            Status::from(EditError::from(InvalidField::new("interface", quoted(selector), accepted)))
        };
        let mut ports = matching_ports(&instance.record, selector);
        if ports.is_empty() && (1..=spec::TEXT_BYTES_MAX).contains(&selector.len()) {
            for id in self.networks.ids_by_name(&instance.project, selector).await? {
                ports.extend(matching_ports(&instance.record, &id));
            }
            ports.dedup();
        }
        let macs: Vec<&str> = instance.record.all_nics().map(|nic| nic.mac.as_str()).collect();
        let macs = macs.join(", ");
        match ports.as_slice() {
            [port] => Ok(*port),
            [] => Err(invalid("a network, port, MAC address or IP address of the instance".to_owned())),
            _ => Err(invalid(format!("a MAC address, because several interfaces match: {macs}"))),
        }
    }
}

/// Returns the ports of the interfaces that have this port ID, network ID, MAC address or IP address.
fn matching_ports(record: &InstanceRecord, selector: &str) -> Vec<Uuid> {
    let id = selector.parse::<Uuid>().ok();
    let address = selector.parse::<IpAddr>().ok();
    let is_match = |nic: &&NicRecord| {
        id.is_some_and(|id| id == nic.port || id == nic.network)
            || address.is_some_and(|address| nic.addresses.contains(&address))
            || nic.mac.eq_ignore_ascii_case(selector)
    };
    record.all_nics().filter(is_match).map(|nic| nic.port).collect()
}

#[tonic::async_trait]
impl Interfaces for Api {
    async fn attach_interface(
        &self,
        request: Request<AttachInterfaceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let AttachInterfaceRequest { project, instance, interface } = request.into_inner();
        let instance = self.get(&caller, &project, (Kind::Instance, &instance)).await?;
        let interface = interface.unwrap_or_default();
        spec::validate_interface(&interface).map_err(EditError::from)?;
        // Run detached, so that a cancelled call does not leak the port.
        let attachment = self.clone().add_interface(instance, caller.author(), interface);
        let stored = self.detached.run("interface attachment", attachment.boxed()).await?;
        self.operation_response(stored).await
    }

    async fn detach_interface(
        &self,
        request: Request<DetachInterfaceRequest>,
    ) -> Result<Response<Operation>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DetachInterfaceRequest { project, instance, interface } = request.into_inner();
        let instance = self.get(&caller, &project, (Kind::Instance, &instance)).await?;
        let port = self.select_interface(&instance, &interface).await?;
        let change = DetachInterface { id: instance.id, port };
        let (record, version) = self.editor.edit(&instance.project, &caller.author(), &change).await?;
        self.operation_response(Stored { version, record, ..instance }).await
    }
}
