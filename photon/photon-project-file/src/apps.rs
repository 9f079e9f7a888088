//! Compose applications: ordinary instances, in which a program of ours runs Docker and Compose.
//!
//! All that is known about an application's versions is on its volume, so it stays true after an undo or a restore.

pub(crate) mod bundle;
mod checks;
pub(crate) mod deployment;
mod guest;
mod snapshots;
mod undo;

use std::time::Duration;

use anyhow::Result;
use plasmavmc_proto::v1::Instance;
use serde_json::{Value, json};
use tonic::Code;

pub use self::{
    guest::{Guest, Service, Status},
    undo::{Undo, undo},
};
use crate::{
    cloud::{Cloud, has_code},
    json::Json as _,
    kinds::app::{APP, TAG},
    resource::{ProjectFile, Resource},
    state::Listing,
};

/// Whether an instance runs an application.
pub fn is_app(instance: &Instance) -> bool {
    instance.tags.contains_key(TAG)
}

/// Returns the row of an application that has been deployed, or may have been.
pub(crate) async fn read(
    app: &Resource,
    file: &ProjectFile,
    listing: &Listing,
    cloud: &Cloud,
) -> Result<Option<Value>> {
    let find = |name: &str| listing.of_kind("instance").iter().find(|row| row["name"] == name);
    let Some(instance) = find(&app.id.name).or_else(|| find(&app.renamed_from)) else { return Ok(None) };
    let owner = instance["declared"]["file"].as_str().filter(|owner| !owner.is_empty()).unwrap_or(&file.name);
    let id = format!("app/{}", instance["id"].text());
    let mut row = json!({ "id": id, "name": app.id.name, "declared": { "file": owner } });
    let guest = Guest::of_row(cloud, instance)?;
    match guest.status(Duration::ZERO).await {
        Ok(Some(Status { values: Some(values), outcome, is_set_up, .. })) => {
            for field in APP.fields {
                row["extra"][field.key] =
                    values.get(field.key).cloned().unwrap_or_else(|| app.default(field));
            }
            row["unsettled"] = match outcome.as_str() {
                "" => Some("its last deployment has not ended"),
                "failed" => Some("its last deployment has failed"),
                _ => (!is_set_up).then_some("its guest is not set up"),
            }
            .into();
        }
        Ok(_) => return Ok(None),
        // A viewer cannot run programs in a guest.
        Err(error) if has_code(&error, Code::PermissionDenied) => {}
        Err(error) => {
            let reason = error.downcast_ref::<tonic::Status>().map(tonic::Status::message);
            let reason = reason.map_or_else(|| format!("{error:#}"), str::to_owned);
            row["unsettled"] =
                format!("its version cannot be read, and is replaced only if it differs: {reason}").into();
        }
    }
    Ok(Some(row))
}
