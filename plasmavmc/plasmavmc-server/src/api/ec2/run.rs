//! The `RunInstances` action.

mod launch_spec;

use std::sync::Arc;

use data_encoding::HEXLOWER;
use futures::FutureExt as _;
use photon_runtime::{Action, Principal};
use plasmavmc_proto::v1::{
    CreateInstanceRequest, DeleteInstanceRequest, Instance, State, UpdateInstanceRequest,
    UpdateVolumeRequest, instances_server::Instances as _, volumes_server::Volumes as _,
};
use sha2::{Digest as _, Sha256};
use tonic::Status;

use self::launch_spec::LaunchSpec;
use super::{
    Call,
    call::request_as,
    fault::{Code, Fault},
    instance_view::InstanceView,
    instances::reservation,
    xml::Xml,
    zones::Zones,
};
use crate::api::Api;

pub(super) async fn run(mut call: Call) -> Result<Xml, Fault> {
    let mut spec = LaunchSpec::parse(&mut call.form)?;
    call.validate_and_authorize(Action::Write)?;
    let zones = Zones::load(&call).await?;
    spec.request.zone = zones.resolve(&spec.request.zone)?;
    let api = call.api().clone();
    let principal = Arc::clone(&call.principal);
    // Run detached, so that the launch completes or rolls back even if the caller disconnects.
    let creation = async move { Ok::<_, Status>(spec.create(&api, &principal).await) };
    let instances = call.api().detached.run("EC2 instance launch", creation.boxed()).await??;
    let instances: Vec<_> =
        instances.into_iter().map(|instance| InstanceView::new(instance, &zones)).collect();
    Ok(reservation(&instances, &call.account(call.project())))
}

impl LaunchSpec {
    /// Creates up to `MaxCount` instances. Rolls back if fewer than `MinCount` can be created.
    async fn create(&self, api: &Api, principal: &Arc<Principal>) -> Result<Vec<Instance>, Fault> {
        let mut instances = Vec::new();
        for index in 0..self.max_count {
            let request = CreateInstanceRequest { client_token: self.token(index), ..self.request.clone() };
            match create(api, principal, request).await {
                Ok(instance) => instances.push(instance),
                Err(_fault) if index >= self.min_count => break,
                Err(fault) => {
                    roll_back(api, principal, &instances).await;
                    return Err(fault);
                }
            }
        }
        if let Err(status) = self.configure(api, principal, &instances).await {
            roll_back(api, principal, &instances).await;
            return Err(status.into());
        }
        Ok(instances)
    }

    /// Applies the settings that are not part of the instances' creation.
    async fn configure(
        &self,
        api: &Api,
        principal: &Arc<Principal>,
        instances: &[Instance],
    ) -> Result<(), Status> {
        if self.volume != UpdateVolumeRequest::default() {
            for disk in instances.iter().filter_map(|instance| instance.volumes.first()) {
                let request = UpdateVolumeRequest { volume: disk.volume_id.clone(), ..self.volume.clone() };
                api.update_volume(request_as(principal, request)).await?;
            }
        }
        if self.is_protected {
            for Instance { id, .. } in instances {
                let request = UpdateInstanceRequest {
                    instance: id.clone(),
                    deletion_protection: Some(true),
                    ..Default::default()
                };
                api.update_instance(request_as(principal, request)).await?;
            }
        }
        Ok(())
    }

    /// Derives one instance's idempotency token from the request's client token.
    fn token(&self, index: u32) -> String {
        match self.client_token.as_str() {
            "" => String::new(),
            token => HEXLOWER.encode(&Sha256::digest(format!("{index}/{token}"))),
        }
    }
}

async fn create(
    api: &Api,
    principal: &Arc<Principal>,
    request: CreateInstanceRequest,
) -> Result<Instance, Fault> {
    let operation = api.create_instance(request_as(principal, request)).await?.into_inner();
    let instance = operation.instance.unwrap_or_default();
    match instance.state() {
        // An earlier request with the same token created the instance and was rolled back.
        State::Deleting => {
            let message = "The instance of this client token is being deleted; try again";
            Err(Fault::new(Code::Unavailable, message))
        }
        _ => Ok(instance),
    }
}

async fn roll_back(api: &Api, principal: &Arc<Principal>, instances: &[Instance]) {
    for Instance { id, .. } in instances {
        let request = DeleteInstanceRequest { instance: id.clone(), ..DeleteInstanceRequest::default() };
        if let Err(status) = api.delete_instance(request_as(principal, request)).await {
            tracing::warn!(
                instance = id,
                why = status.message(),
                "could not remove an instance after a failed launch"
            );
        }
    }
}
