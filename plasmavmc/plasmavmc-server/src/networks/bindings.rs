//! Binds ports to guests' TAP devices.

use std::time::Duration;

use prismnet_proto::v1::{
    Binding, GetPortStatusRequest, PlugPortRequest, PortSpec, TapPlace, UnplugPortRequest, UpdatePortRequest,
    binding::Place,
};
use tokio::time::{Instant, sleep};
use tonic::Status;
use uuid::Uuid;

use super::{Networks, device, holders::as_holder, ignore_not_found};
use crate::metadata::records::NicRecord;

/// How long to wait for PrismNET to create a device. It normally takes a few milliseconds.
const DEVICE_TIMEOUT: Duration = Duration::from_secs(5);
/// The initial and maximum interval between checks for the device.
const POLL_INTERVAL_RANGE: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(20));

impl Networks {
    /// Binds a port to a TAP device on this node that the UID `user` can open, waits for the device and
    /// returns its name.
    ///
    /// Fails with `FAILED_PRECONDITION` if the port is bound elsewhere, where it may still be in use.
    pub(crate) async fn plug(
        &self,
        project: &str,
        nic: &NicRecord,
        node: &str,
        user: u32,
    ) -> Result<String, Status> {
        let name = device::name(nic.port, user);
        let place = Some(Place::Tap(TapPlace { device: name.clone(), user }));
        let request = PlugPortRequest {
            project: project.to_owned(),
            port: nic.port.to_string(),
            binding: Some(Binding { machine: node.to_owned(), place }),
        };
        let port = self.map_response(self.ports().plug_port(as_holder(request.clone())).await)?;
        // A restore has given the interface its earlier address, which only an unbound port accepts.
        if nic.ends_with_instance && port.mac_address != nic.mac {
            self.unplug(project, nic.port).await?;
            let spec = Some(PortSpec { mac_address: Some(nic.mac.clone()), ..PortSpec::default() });
            let update =
                UpdatePortRequest { project: project.to_owned(), port: port.id, spec, expected_version: 0 };
            self.map_response(self.ports().update_port(as_holder(update)).await)?;
            self.map_response(self.ports().plug_port(as_holder(request)).await)?;
        }
        self.wait_until_up(project, nic.port, (node, &name)).await?;
        Ok(name)
    }

    /// Unbinds a port from whichever node it is on. Succeeds if the port no longer exists.
    pub(crate) async fn unplug(&self, project: &str, port: Uuid) -> Result<(), Status> {
        let request = UnplugPortRequest { project: project.to_owned(), port: port.to_string() };
        ignore_not_found(self.map_response(self.ports().unplug_port(request).await).map(drop))
    }

    async fn wait_until_up(
        &self,
        project: &str,
        port: Uuid,
        (node, name): (&str, &str),
    ) -> Result<(), Status> {
        let deadline = Instant::now() + DEVICE_TIMEOUT;
        let mut interval = POLL_INTERVAL_RANGE.0;
        while Instant::now() < deadline {
            let is_up = device::is_up(name);
            if is_up.map_err(|error| Status::internal(format!("cannot inspect device {name}: {error}")))? {
                return Ok(());
            }
            sleep(interval).await;
            interval = (interval * 2).min(POLL_INTERVAL_RANGE.1);
        }
        Err(Status::unavailable(format!(
            "port {port} is not working on node {node}: {}",
            self.diagnose_port(project, port, node).await
        )))
    }

    /// Returns PrismNET's explanation of why a port does not work on a node.
    async fn diagnose_port(&self, project: &str, port: Uuid, node: &str) -> String {
        let request = GetPortStatusRequest { project: project.to_owned(), port: port.to_string() };
        let port_status = match self.map_response(self.ports().get_port_status(request).await) {
            Ok(port_status) => port_status,
            Err(status) => return status.message().to_owned(),
        };
        let local_finding =
            port_status.findings.into_iter().find(|finding| finding.machines.iter().any(|name| name == node));
        match local_finding.filter(|finding| !finding.is_well) {
            Some(finding) => finding.message,
            None => "PrismNET has not created the port's device; check that the PrismNET process belongs to this node".to_owned(),
        }
    }
}
