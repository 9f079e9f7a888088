//! The access keys of project files. Applications depend on them, but they stop with their owner's access.

use metadata_store::{MetadataStore as _, StoreError};
use photon_checks::ResourceProblem;
use photon_projects::{Projects, ownership::OwnerState};
use photon_records::declarations::Mark;

use crate::metadata::{ServiceStore, keys, records::AccessKeyRecord};

/// Splits a declared name into the key's own and that of the instance which has this copy.
pub(crate) fn split_name(declared: &str) -> (&str, &str) {
    let mut parts = declared.split('/');
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
}

pub(super) async fn suspended(
    store: &ServiceStore,
    projects: &Projects,
) -> Result<Vec<ResourceProblem>, StoreError> {
    let mut problems = Vec::new();
    let mut entries = store.stream_under(keys::ACCESS_KEYS);
    while let Some(entry) = entries.try_next().await? {
        let record: AccessKeyRecord = entry.decode()?;
        let owner = record.ownership.filter(|owner| projects.owner_state(owner) == OwnerState::Suspended);
        let Some(owner) = owner else { continue };
        let Some(mark) = Mark::of(&entry)?.filter(|mark| !mark.file.is_empty()) else { continue };
        let id = &entry.key[keys::ACCESS_KEYS.len()..];
        let subject = match split_name(&mark.name) {
            (name, "") => name.to_owned(),
            (name, instance) => format!("{name} of instance {instance}"),
        };
        let user = &owner.user_name;
        let message = format!(
            "access key {subject}, from the file {}, is suspended, because the access of {user} has ended",
            mark.file
        );
        let fix = format!("an admin keeps it working with: photon user hand-over {user} {id}");
        problems.push(ResourceProblem::new("access-key", &record.project, &mark.name, message, fix));
    }
    Ok(problems)
}
