//! Chooses host names before instances exist, because their ports are created first under the same names.

use std::{collections::BTreeSet, ops::Deref, sync::Arc};

use metadata_store::Scan;
use parking_lot::Mutex;
use plasmavmc_proto::v1::{CreateInstanceRequest, create_instance_request::Source};
use tokio::sync;

use super::{Created, EditError, Editor, Stored, read::scan_keys, requests::find_by_client_token};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{ImageRecord, TemplateRecord, VolumeRecord},
    },
    spec::{self, HOST_NAME_BYTES_MAX},
};

/// The space reserved for the numeric suffix, including its hyphen.
const SUFFIX_BYTES: usize = 8;
const NAME_TAG: &str = "Name";

/// How to handle a launch request, decided before any ports are created.
#[derive(Debug)]
pub(crate) enum LaunchPlan {
    /// The request is a retry, and this instance already exists.
    Existing(Box<Created>),
    /// Create an instance with this name.
    New(HostName),
}

/// The name of a new instance. A generated name stays reserved within this process until this is dropped.
#[derive(Debug)]
pub(crate) struct HostName {
    name: String,
    reservation: Option<(ReservedNames, String)>,
}

/// The store keys of names reserved for instances that are still being created.
#[derive(Debug, Clone, Default)]
pub(super) struct ReservedNames(Arc<ReservedNamesInner>);

#[derive(Debug, Default)]
struct ReservedNamesInner {
    /// Serializes searches for a free name.
    search_lock: sync::Mutex<()>,
    names: Mutex<BTreeSet<String>>,
}

impl Deref for HostName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.name
    }
}

impl Drop for HostName {
    fn drop(&mut self) {
        if let Some((reserved_names, key)) = &self.reservation {
            reserved_names.0.names.lock().remove(key);
        }
    }
}

impl Editor {
    /// Validates a request before anything is created, and chooses the instance's name.
    ///
    /// The default name is the `Name` tag or the boot source's name, followed by a free number. If another
    /// process takes that name first, [`CreateInstance`](super::CreateInstance) fails with
    /// [`EditError::Exists`], and calling this again yields another name.
    pub(crate) async fn plan_launch(
        &self,
        project: &str,
        request: &CreateInstanceRequest,
    ) -> Result<LaunchPlan, EditError> {
        if let Some(existing) = find_by_client_token(self.store(), project, request).await? {
            return Ok(LaunchPlan::Existing(Box::new(existing)));
        }
        let name = spec::new_instance(request, None)?.name;
        if !name.is_empty() {
            return Ok(LaunchPlan::New(HostName { name, reservation: None }));
        }
        let source_name = self.source_name(project, request).await?;
        // In the EC2 API, this tag is an instance's only name.
        let stem = stem(request.tags.get(NAME_TAG).unwrap_or(&source_name));
        self.reserve_name(project, &stem).await.map(LaunchPlan::New)
    }

    /// Returns the name of the instance's image, volume or template.
    async fn source_name(&self, project: &str, request: &CreateInstanceRequest) -> Result<String, EditError> {
        Ok(match &request.source {
            Some(Source::Image(id_or_name)) => {
                let id = self.resolve_id(Kind::Image, project, id_or_name).await?;
                let image: Stored<ImageRecord> = self.get(Kind::Image, project, id).await?;
                image.record.name
            }
            Some(Source::Volume(id_or_name)) => {
                let id = self.resolve_id(Kind::Volume, project, id_or_name).await?;
                let volume: Stored<VolumeRecord> = self.get(Kind::Volume, project, id).await?;
                volume.record.name
            }
            Some(Source::Template(id_or_name)) => {
                let id = self.resolve_id(Kind::Template, project, id_or_name).await?;
                let template: Stored<TemplateRecord> = self.get(Kind::Template, project, id).await?;
                template.record.name
            }
            None => String::new(),
        })
    }

    /// Reserves the first unused name of the form `<stem><number>`.
    async fn reserve_name(&self, project: &str, stem: &str) -> Result<HostName, EditError> {
        let key = |name: &str| keys::name(Kind::Instance, project, name);
        let _guard = self.reserved_names.0.search_lock.lock().await;
        // Read the reservations before the store: a name could be committed and released between the two
        // reads.
        let mut taken = self.reserved_names.0.names.lock().clone();
        let scan = Scan { begins: stem.to_owned(), ..Scan::under(key("")) };
        taken.extend(scan_keys(self.store(), scan).await?);
        let mut number = 1_u32;
        while taken.contains(&key(&format!("{stem}{number}"))) {
            number += 1;
        }
        let name = format!("{stem}{number}");
        let key = key(&name);
        self.reserved_names.0.names.lock().insert(key.clone());
        Ok(HostName { name, reservation: Some((self.reserved_names.clone(), key)) })
    }
}

/// Derives a host name prefix, such as `debian-12-`, from a resource's name.
fn stem(source_name: &str) -> String {
    let mut stem = String::new();
    for char in source_name.chars() {
        match char.is_ascii_alphanumeric() {
            true => stem.push(char.to_ascii_lowercase()),
            false if !stem.is_empty() && !stem.ends_with('-') => stem.push('-'),
            false => {}
        }
    }
    stem.truncate(HOST_NAME_BYTES_MAX - SUFFIX_BYTES);
    match stem.trim_end_matches('-') {
        "" => "instance-".to_owned(),
        stem => format!("{stem}-"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stem_is_valid_host_name_prefix() {
        for (image, expected) in [
            ("debian", "debian-"),
            ("Debian 12 (bookworm)", "debian-12-bookworm-"),
            ("--", "instance-"),
            ("日本", "instance-"),
        ] {
            assert_eq!(stem(image), expected);
        }
        assert_eq!(stem(&"x".repeat(200)).len(), 56);
    }
}
