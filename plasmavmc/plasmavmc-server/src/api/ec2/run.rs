//! New instances.

mod launch_spec;

use std::sync::Arc;

use futures::FutureExt as _;
use photon_runtime::{Action, Principal};
use plasmavmc_proto::v1::{
    CreateInstanceRequest, DeleteInstanceRequest, Instance, State, UpdateVolumeRequest,
    instances_server::Instances as _, volumes_server::Volumes as _,
};
use sha2::{Digest as _, Sha256};
use tonic::Status;

use self::launch_spec::LaunchSpec;
use super::{
    Call,
    call::by,
    fault::{Code, Fault},
    instance_view::InstanceView,
    instances::reservation,
    xml::Xml,
    zones::Zones,
};
use crate::api::Api;

pub(super) async fn run(mut call: Call) -> Result<Xml, Fault> {
    let mut order = LaunchSpec::read(&mut call.form)?;
    call.begin(Action::Write)?;
    let zones = Zones::read(&call).await?;
    order.request.zone = zones.named(&order.request.zone)?;
    let (api, principal) = (call.api().clone(), Arc::clone(&call.principal));
    // Also if whoever calls gives up meanwhile, all are there or none.
    let creation = async move { Ok::<_, Status>(order.create(&api, &principal).await) };
    let made = call.api().errands.run("instances of EC2's", creation.boxed()).await??;
    let made: Vec<_> = made.into_iter().map(|instance| InstanceView::new(instance, &zones)).collect();
    Ok(reservation(&made, &call.account(call.project())))
}

impl LaunchSpec {
    /// Creates as many instances as there may be. If that is less than there have to be, none stays.
    async fn create(&self, api: &Api, principal: &Arc<Principal>) -> Result<Vec<Instance>, Fault> {
        let mut made = Vec::new();
        for index in 0..self.most {
            let request = CreateInstanceRequest { client_token: self.token(index), ..self.request.clone() };
            match create(api, principal, request).await {
                Ok(instance) => made.push(instance),
                Err(_no_more) if index >= self.least => break,
                Err(fault) => {
                    undo(api, principal, &made).await;
                    return Err(fault);
                }
            }
        }
        if self.volume != UpdateVolumeRequest::default() {
            for instance in &made {
                let Some(disk) = instance.volumes.first() else { continue };
                let request = UpdateVolumeRequest { volume: disk.volume_id.clone(), ..self.volume.clone() };
                if let Err(status) = api.update_volume(by(principal, request)).await {
                    undo(api, principal, &made).await;
                    return Err(status.into());
                }
            }
        }
        Ok(made)
    }

    /// By what one of the instances is known if the same request comes again.
    fn token(&self, index: u32) -> String {
        match self.client_token.as_str() {
            "" => String::new(),
            token => format!("{:x}", Sha256::digest(format!("{index}/{token}"))),
        }
    }
}

async fn create(
    api: &Api,
    principal: &Arc<Principal>,
    request: CreateInstanceRequest,
) -> Result<Instance, Fault> {
    let begun = api.create_instance(by(principal, request)).await?.into_inner();
    let instance = begun.instance.unwrap_or_default();
    match instance.state() {
        // An earlier request with the same token has made it, and was not carried out as a whole.
        State::Deleting => {
            let words = "The instance of this client token is being deleted; try again";
            Err(Fault::new(Code::Unavailable, words))
        }
        _ => Ok(instance),
    }
}

async fn undo(api: &Api, principal: &Arc<Principal>, made: &[Instance]) {
    for Instance { id, .. } in made {
        let request = DeleteInstanceRequest { instance: id.clone(), ..DeleteInstanceRequest::default() };
        if let Err(status) = api.delete_instance(by(principal, request)).await {
            tracing::warn!(
                instance = id,
                why = status.message(),
                "could not remove an instance after a failed launch"
            );
        }
    }
}
