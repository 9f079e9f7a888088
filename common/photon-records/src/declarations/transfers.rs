//! Gives existing resources to another project file.

use std::collections::HashMap;

use metadata_store::{LazyStore, MetadataStore as _, StoreError, Version};
use photon_runtime::{advice::invalid_field, errors::chain};
use tonic::{Request, Status};

use super::{
    Lister, Mark,
    listing::{Complete, MarkPlace},
    marks,
    v1::{DeclarationChange, ListResourcesRequest, SetDeclarationsRequest},
};
use crate::validation::quoted;

const CHANGES_MAX: usize = 100;
const ATTEMPTS_MAX: usize = 10;

/// The service's listing authorizes the caller, and confines the changes to the project.
pub(super) async fn set_declarations(
    lister: &dyn Lister,
    store: &LazyStore,
    request: Request<SetDeclarationsRequest>,
) -> Result<(), Status> {
    let (metadata, mut extensions, SetDeclarationsRequest { project, changes }) = request.into_parts();
    if changes.len() > CHANGES_MAX {
        return Err(invalid_field("changes", format!("expected at most {CHANGES_MAX}")));
    }
    extensions.insert(Complete);
    let listing = lister
        .list_resources(Request::from_parts(metadata, extensions, ListResourcesRequest { project }))
        .await?;
    if !listing.may_write {
        return Err(Status::permission_denied("only editors may change what a project file owns"));
    }
    let names = listing.resources.iter().map(|resource| (resource.kind.as_str(), resource.id.as_str()));
    let places: HashMap<_, _> = names.zip(&listing.places).collect();

    let mut validated = Vec::new();
    for change in &changes {
        let place = places.get(&(&change.kind, &change.id)).ok_or_else(|| missing(change))?;
        let mark = Mark::validate(change.declaration.clone().unwrap_or_default(), place.bytes_max)?;
        validated.push((change, *place, mark.unwrap_or_default()));
    }
    for (change, place, mark) in validated {
        set_mark(store, change, place, mark).await?;
    }
    Ok(())
}

async fn set_mark(
    store: &LazyStore,
    change: &DeclarationChange,
    place: &MarkPlace,
    mark: Mark,
) -> Result<(), Status> {
    for _ in 0..ATTEMPTS_MAX {
        let record = store.get(&place.key, Version::ABSENT).await.map_err(to_status)?;
        let record = record.ok_or_else(|| missing(change))?;
        let mut marks = marks::read(&record).map_err(to_status)?;
        let owner = marks.insert(place.part.clone(), mark.clone()).unwrap_or_default().file;
        if owner != change.expected_file && owner != mark.file {
            return Err(Status::aborted(format!(
                "{} now belongs to the file {}",
                subject(change),
                quoted(&owner)
            )));
        }
        let value = marks::write(&record.key, &record.value, &marks).map_err(to_status)?;
        match store.compare_and_set(&record.key, record.version, value).await {
            Err(StoreError::Conflict(_)) => {}
            result => return result.map(drop).map_err(to_status),
        }
    }
    Err(Status::aborted(format!("{} keeps changing; try again", subject(change))))
}

fn subject(change: &DeclarationChange) -> String {
    format!("{} {}", quoted(&change.kind), quoted(&change.id))
}

fn missing(change: &DeclarationChange) -> Status {
    Status::not_found(format!("the project has no {}", subject(change)))
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn to_status(error: StoreError) -> Status {
    let message = chain(&error).to_string();
    if error.is_transient() { Status::unavailable(message) } else { Status::internal(message) }
}
