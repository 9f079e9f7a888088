//! Ports that guests are plugged into.

use std::time::Duration;

use prismnet_proto::v1::{
    Binding, GetPortStatusRequest, PlugPortRequest, TapPlace, UnplugPortRequest, binding::Place,
};
use tokio::time::{Instant, sleep};
use tonic::Status;
use uuid::Uuid;

use super::{Networks, device, gone};
use crate::metadata::records::NicRecord;

/// How long PrismNET may take to make a device. It takes some milliseconds.
const DEVICE_WITHIN: Duration = Duration::from_secs(5);
/// Between two looks at whether it is there: at first, and at most.
const LOOK_EVERY: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(20));

impl Networks {
    /// Plugs a port in at this machine, where a user may open it, and waits until its device is there. Returns what that is called.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if it is plugged in somewhere else: whoever is there may need it.
    pub(crate) async fn plug(
        &self,
        project: &str,
        nic: &NicRecord,
        machine: &str,
        user: u32,
    ) -> Result<String, Status> {
        let name = device::name(nic.port, user);
        let place = Some(Place::Tap(TapPlace { device: name.clone(), user }));
        let request = PlugPortRequest {
            project: project.to_owned(),
            port: nic.port.to_string(),
            binding: Some(Binding { machine: machine.to_owned(), place }),
        };
        self.answer(self.ports().plug_port(request).await)?;
        self.until_up(project, nic.port, (machine, &name)).await?;
        Ok(name)
    }

    /// Takes a port out of wherever it is. One that is gone is fine.
    pub(crate) async fn unplug(&self, project: &str, port: Uuid) -> Result<(), Status> {
        let request = UnplugPortRequest { project: project.to_owned(), port: port.to_string() };
        gone(self.answer(self.ports().unplug_port(request).await).map(drop))
    }

    async fn until_up(&self, project: &str, port: Uuid, (machine, name): (&str, &str)) -> Result<(), Status> {
        let (until, mut pause) = (Instant::now() + DEVICE_WITHIN, LOOK_EVERY.0);
        while Instant::now() < until {
            let is_up = device::is_up(name);
            if is_up.map_err(|error| Status::internal(format!("cannot inspect device {name}: {error}")))? {
                return Ok(());
            }
            sleep(pause).await;
            pause = (pause * 2).min(LOOK_EVERY.1);
        }
        Err(Status::unavailable(format!(
            "port {port} does not work at node {machine}: {}",
            self.why(project, port, machine).await
        )))
    }

    /// Why a port does not work at a machine.
    async fn why(&self, project: &str, port: Uuid, machine: &str) -> String {
        let request = GetPortStatusRequest { project: project.to_owned(), port: port.to_string() };
        let told = match self.answer(self.ports().get_port_status(request).await) {
            Ok(told) => told,
            Err(status) => return status.message().to_owned(),
        };
        let here = told.findings.into_iter().find(|found| found.machines.iter().any(|name| name == machine));
        match here.filter(|found| !found.is_well) {
            Some(found) => found.message,
            None => "PrismNET has not made its device here; is its process the one of this node?".to_owned(),
        }
    }
}
