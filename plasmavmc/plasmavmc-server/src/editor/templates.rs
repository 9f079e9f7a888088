//! Templates: guests that have booted, and from which instances go on. Each machine boots its own, and says in the record how far that is.

use std::collections::BTreeSet;

use metadata_store::Version;
use plasmavmc_placement::{PlacementRequest, Resources};
use plasmavmc_proto::v1::{CreateInstanceRequest, CreateTemplateRequest, create_instance_request::Source};
use uuid::Uuid;

use super::{Change, EditError, read::home, transaction::Transaction};
use crate::{
    hardware::Hardware,
    metadata::{
        keys::{self, Kind},
        records::{ImageRecord, InstanceRecord, ReservedRecord, TemplateCopy, TemplateRecord, TemplateState},
    },
    quota::{Quota, QuotaError},
    spec,
};

/// What an instance begins with.
#[derive(Debug)]
pub(super) struct Origin {
    /// As far as the request and the rest of this say it.
    pub(super) new: InstanceRecord,
    pub(super) image: Option<(Uuid, ImageRecord)>,
    pub(super) template: Option<TemplateRecord>,
}

/// Creates a template, which a machine with room boots at once.
#[derive(Debug)]
pub(crate) struct CreateTemplate<'a> {
    pub(crate) request: &'a CreateTemplateRequest,
}

impl Change for CreateTemplate<'_> {
    type Made = (Uuid, TemplateRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let image = transaction.id(Kind::Image, &self.request.image).await?;
        let made_of = transaction.image(image).await?;
        let new = spec::template(self.request, &made_of)?;
        // The guest that builds the template is not charged, but must not exceed the whole quota.
        for (kind, wanted) in [(Quota::Cpus, new.cpus.into()), (Quota::MemoryMib, new.memory_mib.into())] {
            let (count, limit) = transaction.held.of(kind);
            if wanted > limit {
                return Err(QuotaError::TooMany { kind, limit, count, wanted }.into());
            }
        }
        let wanted = TemplateCopy { state: TemplateState::Wanted, error: String::new() };
        let copies = [(transaction.place_of(&new).await?, wanted)].into();
        let hardware = Some(transaction.with_cpu_features(Hardware::default()).await?);
        let record = TemplateRecord { image, copies, hardware, stamp: transaction.stamp(), ..new };
        let id = Uuid::now_v7();
        transaction.held.gain(Quota::Templates, 1)?;
        transaction.rename(Kind::Template, id, "", &record.name).await?;
        transaction.bind(image, id)?;
        transaction.add(Kind::Template, id, &record)?;
        Ok((id, record))
    }
}

/// Deletes a template. What was made of it goes on.
#[derive(Debug)]
pub(crate) struct DeleteTemplate {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteTemplate {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, TemplateRecord) =
            transaction.expected(Kind::Template, self.id, self.expected).await?;
        transaction.remove_template(self.id, (version, &record)).await
    }
}

/// Notes what a machine has of a template. If it is gone, or that is known, nothing changes.
#[derive(Debug)]
pub(crate) struct NoteTemplate<'a> {
    pub(crate) id: Uuid,
    pub(crate) machine: &'a str,
    pub(crate) copy: TemplateCopy,
}

impl Change for NoteTemplate<'_> {
    /// Whether anything has changed.
    type Made = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        let key = keys::object(Kind::Template, transaction.project, self.id);
        let Some((version, mut record)) = transaction.records.read::<TemplateRecord>(&key).await? else {
            return Ok(false);
        };
        if record.copies.get(self.machine) == Some(&self.copy) {
            return Ok(false);
        }
        record.copies.insert(self.machine.to_owned(), self.copy.clone());
        transaction.replace((Kind::Template, self.id), version, &record)?;
        Ok(true)
    }
}

impl Transaction<'_, '_> {
    /// Finds what an instance is to begin with.
    pub(super) async fn origin(&mut self, request: &CreateInstanceRequest) -> Result<Origin, EditError> {
        let Some(Source::Template(named)) = &request.source else {
            let image = self.source(request).await?;
            let new = spec::new_instance(request, image.as_ref().map(|(_, record)| record))?;
            return Ok(Origin { new, image, template: None });
        };
        let id = self.id(Kind::Template, named).await?;
        let (_, template): (_, TemplateRecord) = self.object(Kind::Template, id).await?;
        let image = self.image_of(&template).await?;
        let new = spec::new_instance(request, Some(&image.1))?;
        let new = spec::of_template(request, (id, &template), new)?;
        Ok(Origin { new, image: Some(image), template: Some(template) })
    }

    /// What a template was made of. Somebody may have deleted that: as long as anything is made of it, it is there.
    async fn image_of(&mut self, template: &TemplateRecord) -> Result<(Uuid, ImageRecord), EditError> {
        let id = template.image;
        let missing = || EditError::Missing { kind: Kind::Image, named: id.to_string() };
        let project = home(self.records.store(), id).await?.ok_or_else(missing)?;
        let key = keys::object(Kind::Image, &project, id);
        let (version, record) = self.records.read(&key).await?.ok_or_else(missing)?;
        self.records.keep(key, version);
        Ok((id, record))
    }

    /// A machine that has room for a guest. Nothing is reserved there, as it boots once.
    async fn place_of(&self, template: &TemplateRecord) -> Result<String, EditError> {
        let resources =
            Resources { cpus: template.cpus, memory_mib: template.memory_mib.into(), ..Resources::default() };
        let wish = PlacementRequest { resources, ..PlacementRequest::default() };
        if let Ok(found) = self.hosts.find(&wish, rand::random()).await? {
            return Ok(found.machine);
        }
        // What this process knows may be old.
        self.hosts.refresh().await?;
        Ok(self.hosts.find(&wish, rand::random()).await??.machine)
    }

    /// Chooses a machine for an instance: one that has its template, if there is room at any.
    pub(super) async fn settle_near(
        &mut self,
        wish: &PlacementRequest<'_>,
        template: Option<&TemplateRecord>,
        take: impl Fn(&mut ReservedRecord) + Send + Sync,
    ) -> Result<String, EditError> {
        let is_ready = |(machine, copy): (&String, &TemplateCopy)| {
            (copy.state == TemplateState::Ready).then(|| machine.clone())
        };
        let copies = template.filter(|_| wish.machine.is_none()).map(|template| &template.copies);
        let ready: BTreeSet<String> = copies.into_iter().flatten().filter_map(is_ready).collect();
        if !ready.is_empty() {
            match self.settle(&PlacementRequest { among: Some(&ready), ..wish.clone() }, &take).await {
                Err(EditError::NoRoom(_)) => {}
                settled => return settled,
            }
        }
        self.settle(wish, &take).await
    }

    pub(super) async fn remove_template(
        &mut self,
        id: Uuid,
        (version, record): (Version, &TemplateRecord),
    ) -> Result<(), EditError> {
        self.held.lose(Quota::Templates, 1);
        self.rename(Kind::Template, id, &record.name, "").await?;
        self.release(record.image, id);
        self.remove(Kind::Template, id, version);
        Ok(())
    }
}
