//! Chooses host names before instances exist, because their ports are created first under the same names.

use std::{
    collections::BTreeSet,
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use metadata_store::Scan;
use plasmavmc_proto::v1::{CreateInstanceRequest, create_instance_request::Source};
use tokio::sync;

use super::{Created, EditError, Editor, Stored, read::keyed, requests::made_before};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{ImageRecord, TemplateRecord, VolumeRecord},
    },
    spec::{self, HOST_NAME_BYTES_MAX},
};

/// What a number may have, with its hyphen.
const NUMBER_BYTES: usize = 8;
const NAME: &str = "Name";

/// What is to be done for a request, before there are ports.
#[derive(Debug)]
pub(crate) enum LaunchPlan {
    /// Nothing: it came before, and this is what it has made.
    Made(Box<Created>),
    /// An instance of this name is created.
    New(HostName),
}

/// The name of a new instance. While this is there, nobody gets the same name from this process.
#[derive(Debug)]
pub(crate) struct HostName {
    name: String,
    promise: Option<(Promised, String)>,
}

/// Names of instances that are not there yet, by their keys.
#[derive(Debug, Clone, Default)]
pub(super) struct Promised(Arc<Promises>);

#[derive(Debug, Default)]
struct Promises {
    /// One name is looked for after the other.
    turn: sync::Mutex<()>,
    names: Mutex<BTreeSet<String>>,
}

impl Promised {
    fn names(&self) -> MutexGuard<'_, BTreeSet<String>> {
        // Every change is whole.
        self.0.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Deref for HostName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.name
    }
}

impl Drop for HostName {
    fn drop(&mut self) {
        if let Some((promised, key)) = &self.promise {
            promised.names().remove(key);
        }
    }
}

impl Editor {
    /// Looks at a request before anything is made for it, and finds a name for the instance: as the request says, or after its tag `Name`
    /// or what it is made of, with a number that is free. Another process may take that first: then
    /// [`CreateInstance`](super::CreateInstance) says [`EditError::Exists`], and another call finds another name.
    pub(crate) async fn prospect(
        &self,
        project: &str,
        request: &CreateInstanceRequest,
    ) -> Result<LaunchPlan, EditError> {
        if let Some(made) = made_before(self.store(), project, request).await? {
            return Ok(LaunchPlan::Made(Box::new(made)));
        }
        let name = spec::new_instance(request, None)?.name;
        if !name.is_empty() {
            return Ok(LaunchPlan::New(HostName { name, promise: None }));
        }
        let made_of = self.made_of(project, request).await?;
        // In EC2's API, an instance has no other name than this tag.
        let stem = stem(request.tags.get(NAME).unwrap_or(&made_of));
        self.number(project, &stem).await.map(LaunchPlan::New)
    }

    /// The name of what an instance is made of.
    async fn made_of(&self, project: &str, request: &CreateInstanceRequest) -> Result<String, EditError> {
        Ok(match &request.source {
            Some(Source::Image(named)) => {
                let id = self.id(Kind::Image, project, named).await?;
                let image: Stored<ImageRecord> = self.get(Kind::Image, project, id).await?;
                image.record.name
            }
            Some(Source::Volume(named)) => {
                let id = self.id(Kind::Volume, project, named).await?;
                let volume: Stored<VolumeRecord> = self.get(Kind::Volume, project, id).await?;
                volume.record.name
            }
            Some(Source::Template(named)) => {
                let id = self.id(Kind::Template, project, named).await?;
                let template: Stored<TemplateRecord> = self.get(Kind::Template, project, id).await?;
                template.record.name
            }
            None => String::new(),
        })
    }

    /// A name that begins so and that nobody has.
    async fn number(&self, project: &str, stem: &str) -> Result<HostName, EditError> {
        let key = |name: &str| keys::name(Kind::Instance, project, name);
        let _turn = self.promised.0.turn.lock().await;
        // First what is promised: it may be there, and promised no more, before the store has answered.
        let mut taken = self.promised.names().clone();
        let scan = Scan { begins: stem.to_owned(), ..Scan::under(key("")) };
        taken.extend(keyed(self.store(), scan).await?);
        let mut number = 1_u32;
        while taken.contains(&key(&format!("{stem}{number}"))) {
            number += 1;
        }
        let name = format!("{stem}{number}");
        let key = key(&name);
        self.promised.names().insert(key.clone());
        Ok(HostName { name, promise: Some((self.promised.clone(), key)) })
    }
}

/// What names after something begin with, such as `debian-12-`.
fn stem(made_of: &str) -> String {
    let mut stem = String::new();
    for char in made_of.chars() {
        match char.is_ascii_alphanumeric() {
            true => stem.push(char.to_ascii_lowercase()),
            false if !stem.is_empty() && !stem.ends_with('-') => stem.push('-'),
            false => {}
        }
    }
    stem.truncate(HOST_NAME_BYTES_MAX - NUMBER_BYTES);
    match stem.trim_end_matches('-') {
        "" => "instance-".to_owned(),
        stem => format!("{stem}-"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_an_image_becomes_that_of_a_host() {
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
