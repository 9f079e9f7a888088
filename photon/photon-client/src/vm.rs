//! Lists and moves PlasmaVMC's instances and volumes, and reports errors in command-line terms.

mod drain;
pub mod errors;
pub mod operation;
pub mod transfer;

use anyhow::{Context as _, Result};
use plasmavmc_proto::v1::{
    CordonMachineRequest, Instance, ListInstancesRequest, ListMachinesRequest, ListVolumesRequest, Machine,
    MoveInstanceRequest, MoveMode, MoveVolumeRequest, Power, Volume,
};

use self::errors::TRANSLATION;
use crate::{connect::PlasmaVmc, pages::collect_pages, reporter::Reporter};

/// The calls to PlasmaVMC that `photon vm` and the operations on nodes share.
#[derive(Debug, Clone, Copy)]
pub struct Compute<'a> {
    /// The connection.
    pub client: &'a PlasmaVmc,
    /// Empty for the caller's default, which for an operator's lists is all projects.
    pub project: &'a str,
    /// Receives results and progress.
    pub reporter: &'a Reporter,
}

impl Compute<'_> {
    /// Lists all nodes that can host instances.
    pub async fn nodes(self) -> Result<Vec<Machine>> {
        let response = self.client.nodes().list_machines(self.client.request(ListMachinesRequest {})).await;
        Ok(TRANSLATION.check_response(response, || "the nodes cannot be listed".to_owned())?.machines)
    }

    /// Lists the instances. A non-empty `node` filters by node.
    pub async fn instances(self, node: &str) -> Result<Vec<Instance>> {
        collect_pages(async |page_token| {
            let project = self.project.to_owned();
            let request =
                ListInstancesRequest { project, page_size: 0, page_token, machine: node.to_owned() };
            let response = self.client.instances().list_instances(self.client.request(request)).await;
            let page =
                TRANSLATION.check_response(response, || "the instances cannot be listed".to_owned())?;
            Ok((page.instances, page.next_page_token))
        })
        .await
    }

    /// Lists the volumes on all nodes.
    pub async fn volumes(self) -> Result<Vec<Volume>> {
        collect_pages(async |page_token| {
            let request = ListVolumesRequest { project: self.project.to_owned(), page_size: 0, page_token };
            let response = self.client.volumes().list_volumes(self.client.request(request)).await;
            let page = TRANSLATION.check_response(response, || "the volumes cannot be listed".to_owned())?;
            Ok((page.volumes, page.next_page_token))
        })
        .await
    }

    /// Lists the detached volumes stored on `node`.
    pub async fn detached_volumes(self, node: &str) -> Result<Vec<Volume>> {
        let mut volumes = self.volumes().await?;
        volumes.retain(|volume| volume.machine == node && volume.instance_id.is_empty());
        Ok(volumes)
    }

    /// Stops scheduling new instances on a node, or resumes it.
    pub async fn cordon(self, node: &str, is_cancelled: bool) -> Result<()> {
        let request = CordonMachineRequest { machine: node.to_owned(), is_cancelled };
        let response = self.client.nodes().cordon_machine(self.client.request(request)).await;
        TRANSLATION.check_response(response, || format!("node {node} was not changed"))?;
        let effect = if is_cancelled { "gets new instances again" } else { "gets no new instances" };
        Ok(self.reporter.result(&format!("{node} {effect}"))?)
    }

    /// Migrates an instance and returns it, after the migration if `waits` is set.
    pub async fn move_instance(self, request: MoveInstanceRequest, waits: bool) -> Result<Option<Instance>> {
        let name_or_id = request.instance.clone();
        let error_context = || format!("instance {name_or_id} was not moved");
        let response = self.client.instances().move_instance(self.client.request(request)).await;
        let pending = TRANSLATION.check_response(response, error_context)?;
        if let Some(instance) = &pending.instance
            && instance.move_mode() == MoveMode::Restart
            && instance.power() != Power::Off
        {
            self.reporter.remark(&format!("{} is restarted on {}", instance.name, instance.destination));
        }
        if !waits {
            return Ok(pending.instance);
        }
        operation::wait(pending, self.client, self.project, self.reporter).await.with_context(error_context)
    }

    /// Moves a detached volume to `node`, or to any node if that is empty.
    pub async fn move_volume(self, volume: &str, node: String) -> Result<()> {
        let request =
            MoveVolumeRequest { project: self.project.to_owned(), volume: volume.to_owned(), machine: node };
        let response = self.client.transfers().move_volume(request).await;
        transfer::wait(response, None, format!("volume {volume} was not moved"), self.reporter)
            .await
            .map(drop)
    }
}
