//! Templates: saved, already booted guests from which instances resume. Each node builds its own copy and
//! reports its state in the record.

use std::collections::BTreeSet;

use metadata_store::Version;
use plasmavmc_placement::{PlacementRequest, Resources};
use plasmavmc_proto::v1::{CreateInstanceRequest, CreateTemplateRequest, create_instance_request::Source};
use uuid::Uuid;

use super::{Change, EditError, read::owning_project, transaction::Transaction};
use crate::{
    hardware::Hardware,
    metadata::{
        keys::{self, Kind},
        records::{ImageRecord, InstanceRecord, ReservedRecord, TemplateCopy, TemplateRecord, TemplateState},
    },
    quota::{Quota, QuotaError},
    spec,
};

/// The boot source of a new instance.
#[derive(Debug)]
pub(super) struct Origin {
    /// The initial record, derived from the request and the source.
    pub(super) new: InstanceRecord,
    pub(super) image: Option<(Uuid, ImageRecord)>,
    pub(super) template: Option<TemplateRecord>,
}

/// Creates a template and assigns a node with free capacity to build it immediately.
#[derive(Debug)]
pub(crate) struct CreateTemplate<'a> {
    pub(crate) request: &'a CreateTemplateRequest,
}

impl Change for CreateTemplate<'_> {
    type Output = (Uuid, TemplateRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let image = transaction.resolve_id(Kind::Image, &self.request.image).await?;
        let image_record = transaction.image(image).await?;
        let new = spec::new_template(self.request, &image_record)?;
        // The guest that builds the template is not charged, but must not exceed the whole quota.
        for (kind, requested) in [(Quota::Cpus, new.cpus.into()), (Quota::MemoryMib, new.memory_mib.into())] {
            let (count, limit) = transaction.usage.usage_and_limit(kind);
            if requested > limit {
                return Err(QuotaError::TooMany { kind, limit, count, wanted: requested }.into());
            }
        }
        let pending_copy = TemplateCopy { state: TemplateState::Wanted, error: String::new() };
        let copies = [(transaction.choose_build_node(&new).await?, pending_copy)].into();
        let hardware = Some(transaction.with_cpu_features(Hardware::default()).await?);
        let record = TemplateRecord { image, copies, hardware, stamp: transaction.stamp(), ..new };
        let id = Uuid::now_v7();
        transaction.usage.allocate(Quota::Templates, 1)?;
        transaction.rename(Kind::Template, id, "", &record.name).await?;
        transaction.add_image_reference(image, id)?;
        transaction.add(Kind::Template, id, &record)?;
        Ok((id, record))
    }
}

/// Deletes a template. Instances launched from it keep running.
#[derive(Debug)]
pub(crate) struct DeleteTemplate {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteTemplate {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, TemplateRecord) =
            transaction.object_at_version(Kind::Template, self.id, self.expected).await?;
        transaction.remove_template(self.id, (version, &record)).await
    }
}

/// Records the state of a node's copy of a template. Does nothing if the template is gone or the state is
/// unchanged.
#[derive(Debug)]
pub(crate) struct RecordTemplateCopy<'a> {
    pub(crate) id: Uuid,
    pub(crate) node: &'a str,
    pub(crate) copy: TemplateCopy,
}

impl Change for RecordTemplateCopy<'_> {
    /// Whether anything has changed.
    type Output = bool;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        let key = keys::object(Kind::Template, transaction.project, self.id);
        let Some((version, mut record)) = transaction.records.read::<TemplateRecord>(&key).await? else {
            return Ok(false);
        };
        if record.copies.get(self.node) == Some(&self.copy) {
            return Ok(false);
        }
        record.copies.insert(self.node.to_owned(), self.copy.clone());
        transaction.replace((Kind::Template, self.id), version, &record)?;
        Ok(true)
    }
}

impl Transaction<'_, '_> {
    /// Resolves the boot source of a new instance.
    pub(super) async fn origin(&mut self, request: &CreateInstanceRequest) -> Result<Origin, EditError> {
        let Some(Source::Template(id_or_name)) = &request.source else {
            let image = self.source_image(request).await?;
            let new = spec::new_instance(request, image.as_ref().map(|(_, record)| record))?;
            return Ok(Origin { new, image, template: None });
        };
        let id = self.resolve_id(Kind::Template, id_or_name).await?;
        let (_, template): (_, TemplateRecord) = self.object(Kind::Template, id).await?;
        let image = self.image_of(&template).await?;
        let new = spec::new_instance(request, Some(&image.1))?;
        let new = spec::apply_template(request, (id, &template), new)?;
        Ok(Origin { new, image: Some(image), template: Some(template) })
    }

    /// Reads a template's image, even if deleted: the record is kept while the template references it.
    async fn image_of(&mut self, template: &TemplateRecord) -> Result<(Uuid, ImageRecord), EditError> {
        let id = template.image;
        let not_found = || EditError::Missing { kind: Kind::Image, id_or_name: id.to_string() };
        let project = owning_project(self.records.store(), id).await?.ok_or_else(not_found)?;
        let key = keys::object(Kind::Image, &project, id);
        let (version, record) = self.records.read(&key).await?.ok_or_else(not_found)?;
        self.records.require_unchanged(key, version);
        Ok((id, record))
    }

    /// Chooses a node to build a template. No capacity is reserved, because the guest boots only once.
    async fn choose_build_node(&self, template: &TemplateRecord) -> Result<String, EditError> {
        let resources =
            Resources { cpus: template.cpus, memory_mib: template.memory_mib.into(), ..Resources::default() };
        let request = PlacementRequest { resources, ..PlacementRequest::default() };
        if let Ok(choice) = self.hosts.choose_node(&request, rand::random()).await? {
            return Ok(choice.node);
        }
        // The node cache may be stale.
        self.hosts.refresh().await?;
        Ok(self.hosts.choose_node(&request, rand::random()).await??.node)
    }

    /// Schedules an instance, preferring nodes that have its template ready.
    pub(super) async fn schedule_near_template(
        &mut self,
        request: &PlacementRequest<'_>,
        template: Option<&TemplateRecord>,
        add_reservation: impl Fn(&mut ReservedRecord) + Send + Sync,
    ) -> Result<String, EditError> {
        let is_ready = |(node, copy): (&String, &TemplateCopy)| {
            (copy.state == TemplateState::Ready).then(|| node.clone())
        };
        let copies = template.filter(|_| request.machine.is_none()).map(|template| &template.copies);
        let ready: BTreeSet<String> = copies.into_iter().flatten().filter_map(is_ready).collect();
        if !ready.is_empty() {
            match self
                .schedule(&PlacementRequest { among: Some(&ready), ..request.clone() }, &add_reservation)
                .await
            {
                Err(EditError::Unschedulable(_)) => {}
                result => return result,
            }
        }
        self.schedule(request, &add_reservation).await
    }

    pub(super) async fn remove_template(
        &mut self,
        id: Uuid,
        (version, record): (Version, &TemplateRecord),
    ) -> Result<(), EditError> {
        self.usage.release(Quota::Templates, 1);
        self.rename(Kind::Template, id, &record.name, "").await?;
        self.release_image_reference(record.image, id);
        self.remove(Kind::Template, id, version);
        Ok(())
    }
}
