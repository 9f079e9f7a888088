//! The operator's choice between copies and space.

use lightningstor_proto::v1::{SetCopiesRequest, SetCopiesResponse};
use photon_runtime::advice::invalid_field;
use tonic::Status;

use super::PlacementApi;
use crate::{
    api::store_status,
    metadata::keys,
    storage::placement::{Model, Preference, Shortage},
};

const ATTEMPTS_MAX: usize = 5;

impl PlacementApi {
    pub(super) async fn choose_copies(&self, request: SetCopiesRequest) -> Result<SetCopiesResponse, Status> {
        validate(&request)?;
        let cluster = self.blocks.disks().cluster();
        for _ in 0..ATTEMPTS_MAX {
            let survey = self.survey().await?;
            let view = &survey.view;
            if !view.is_upgraded() {
                return Err(Status::failed_precondition(
                    "some disks belong to an earlier release; upgrade and start their nodes, or remove them",
                ));
            }
            let (model, preference) = decide(&survey.model, &request)?;
            let record = view.promise_record(&model.topology, preference);
            let is_stored = cluster.put(keys::PROMISE, view.promise_version, &record).await;
            let is_stored = is_stored.map_err(|error| store_status(&error))?;
            cluster.await_view(|latest| latest.promise_version != view.promise_version).await;
            if is_stored {
                return Ok(SetCopiesResponse { copies: u32::try_from(record.copies).unwrap_or(u32::MAX) });
            }
        }
        Err(Status::aborted("too many concurrent changes to the copies; try again"))
    }
}

fn validate(&SetCopiesRequest { at_least, at_most, .. }: &SetCopiesRequest) -> Result<(), Status> {
    if ![0, 2, 3].contains(&at_least) {
        return Err(invalid_field("at_least", format!("{at_least}, expected 2 or 3")));
    }
    if at_most > 3 {
        return Err(invalid_field("at_most", format!("{at_most}, expected 1 to 3")));
    }
    if at_least > 0 && at_most > 0 {
        return Err(invalid_field("at_most", "cannot be combined with at_least"));
    }
    Ok(())
}

fn decide(model: &Model, request: &SetCopiesRequest) -> Result<(Model, Preference), Status> {
    match (request.at_least as usize, request.at_most as usize) {
        (0, 0) => Ok((model.next_promise(Preference::Automatic), Preference::Automatic)),
        (0, copies_max) => {
            let lower = model.prefer_space(copies_max).map_err(|_shortage| {
                Status::failed_precondition("the stored objects would then take more space, or would not fit")
            })?;
            if copies_max < model.topology.promise().copies && !request.reduces_redundancy {
                return Err(Status::failed_precondition(format!(
                    "stored objects would tolerate fewer failures; accept that with: \
                     photon storage copies --at-most {copies_max} --reduce-redundancy"
                )));
            }
            Ok((lower, Preference::Space { copies_max }))
        }
        (copies_min, _) => {
            let higher = model.prefer_copies(copies_min).map_err(|shortage| {
                Status::failed_precondition(match shortage {
                    Shortage::Space => "the stored objects would not fit; add a disk, or delete objects",
                    Shortage::Domains => "there are too few nodes or disks; add one",
                    Shortage::Availability => {
                        "some disks are off or have failed; bring them back, or remove them"
                    }
                })
            })?;
            Ok((higher, Preference::Copies))
        }
    }
}
