//! API handlers for images, whose data is kept in object storage.

use futures::{FutureExt as _, StreamExt as _, future::join_all};
use metadata_store::{Record, StoreError, Version};
use photon_projects::SYSTEM_PROJECT;
use photon_records::{Listed, declarations::dry_run};
use photon_runtime::{Action, Resource};
use plasmavmc_proto::v1::{
    DeleteImageRequest, DeleteImageResponse, GetImageRequest, Image, ImageSpec, ImportImageRequest,
    ListImagesRequest, ListImagesResponse, images_server::Images, import_image_request::Step,
};
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use super::{Api, Caller, ResourceRef, concurrency::CallKind, dry_runs::IMAGE_DATA, wire};
use crate::{
    editor::{Author, CreateImage, DeleteImage, EditError, Editor, Stored},
    images::{ImageError, UploadChunk},
    metadata::{
        cleanups::Cleanup,
        keys::{self, Kind},
        records::{ImageRecord, OwnerRecord},
    },
    quota::{Quota, QuotaUsage, gib},
    spec::{self, InvalidField},
};

const CHUNK_BYTES_MAX: usize = 1 << 20;
const PAGE_MAX: u32 = 1_000;
/// Marks page tokens that continue the listing of other projects' public images.
const PUBLIC_TOKEN_PREFIX: &str = "for-all.";

impl Api {
    /// Lists a page of a project's images. Without a project, lists the caller's own images followed by
    /// public ones.
    async fn list_visible_images(
        &self,
        caller: &Caller,
        project: &str,
        page: (u32, &str),
    ) -> Result<Listed<Stored<ImageRecord>>, Status> {
        if !project.is_empty() || caller.sees_all() {
            return self
                .list(caller, (Kind::Image, project), page, |record: &ImageRecord| !record.is_gone)
                .await;
        }
        if let Some(page_token) = page.1.strip_prefix(PUBLIC_TOKEN_PREFIX) {
            return self.list_public_images(caller, (page.0, page_token)).await;
        }
        let own_prefix = keys::collection_prefix(Kind::Image, Some(caller.project()));
        let mut listing =
            self.page(&own_prefix, page, |image: &Stored<ImageRecord>| !image.record.is_gone).await?;
        let size = if page.0 == 0 { PAGE_MAX } else { page.0.min(PAGE_MAX) };
        let remaining = size.saturating_sub(u32::try_from(listing.items.len()).unwrap_or(u32::MAX));
        if !listing.next_page_token.is_empty() {
            return Ok(listing);
        }
        if remaining == 0 {
            return Ok(Listed { next_page_token: PUBLIC_TOKEN_PREFIX.to_owned(), ..listing });
        }
        let public = self.list_public_images(caller, (remaining, "")).await?;
        listing.items.extend(public.items);
        Ok(Listed { next_page_token: public.next_page_token, ..listing })
    }

    /// Lists a page of other projects' public images.
    async fn list_public_images(
        &self,
        caller: &Caller,
        page: (u32, &str),
    ) -> Result<Listed<Stored<ImageRecord>>, Status> {
        let is_other_project = |owner: &OwnerRecord| owner.project != caller.project();
        let read = |record: &Record| {
            Ok::<_, StoreError>(Some(record.decode::<OwnerRecord>()?).filter(is_other_project))
        };
        let listing = photon_records::page(self.editor.store(), keys::PUBLIC, page, read).await;
        let Listed { items: owners, next_page_token } = listing.map_err(EditError::from)?;
        let lookups =
            owners.iter().map(|owner| self.editor.get::<ImageRecord>(Kind::Image, &owner.project, owner.id));
        let mut items = Vec::new();
        for image in join_all(lookups).await {
            match image {
                // The image was deleted after it was listed.
                Err(EditError::Missing { .. }) => {}
                image => items.push(image?),
            }
        }
        let is_last = next_page_token.is_empty();
        let next_page_token =
            if is_last { next_page_token } else { format!("{PUBLIC_TOKEN_PREFIX}{next_page_token}") };
        Ok(Listed { items, next_page_token })
    }

    /// Checks the spec, quotas and name before any data is uploaded. Returns the upload's size allowance.
    pub(super) async fn precheck_image(
        &self,
        project: &str,
        spec: &ImageSpec,
    ) -> Result<Allowance, EditError> {
        spec::validate_image(spec)?;
        let usage = self.editor.quota_usage(project).await?;
        usage.clone().allocate(Quota::Images, 1)?;
        usage.clone().allocate(Quota::ImageGib, 1)?;
        self.check_deleted_images(project, &usage).await?;
        let existing = match self.editor.resolve_id(Kind::Image, project, &spec.name).await {
            Ok(id) => self.editor.get::<ImageRecord>(Kind::Image, project, id).await,
            Err(error) => Err(error),
        };
        match existing {
            Ok(image) if image.project == project => {
                Err(EditError::Exists { kind: Kind::Image, name: spec.name.clone() })
            }
            // Another project's public image may have the same name.
            Ok(_) | Err(EditError::Missing { .. } | EditError::Ambiguous { .. }) => {
                Ok(Allowance { usage, sent_bytes: 0 })
            }
            Err(error) => Err(error),
        }
    }

    /// Deleted images stop counting against the quota immediately, but keep their data while in use. Their
    /// total size is checked separately against the same limit.
    async fn check_deleted_images(&self, project: &str, usage: &QuotaUsage) -> Result<(), EditError> {
        let prefix = keys::collection_prefix(Kind::Image, Some(project));
        let images = photon_records::resources::<ImageRecord>(self.editor.store(), &prefix).await?;
        let deleted = images.iter().filter(|image| image.record.is_gone);
        let deleted_gib: u64 = deleted.map(|image| gib(image.record.stored_bytes)).sum();
        let (_, limit_gib) = usage.usage_and_limit(Quota::ImageGib);
        if deleted_gib > limit_gib {
            return Err(EditError::Precondition(
                "deleted images that are still in use exceed the project's image quota; \
                 delete their instances, volumes and templates, or ask an operator for more",
            ));
        }
        Ok(())
    }

    /// Imports an image atomically.
    async fn import(
        self,
        (project, author): (String, Author),
        (spec, mut allowance): (ImageSpec, Allowance),
        messages: Streaming<ImportImageRequest>,
    ) -> Result<Stored<ImageRecord>, Status> {
        let id = Uuid::now_v7();
        let _permit = self.concurrency.admit(CallKind::Import, &project)?;
        let bytes_max = allowance.bytes_max();
        let chunks = messages.map(move |message| allowance.spend(parse_chunk(message)?));
        let upload = async {
            let import = self.images.import(id, &spec, chunks, bytes_max);
            let imported = self.detached.until_shutdown(import).await;
            Ok(imported.ok_or_else(|| {
                Status::unavailable("the server is shutting down; import the image again")
            })??)
        };
        Box::pin(self.add_image((project, author), id, upload)).await
    }

    /// Creates an image, whose data `upload` stores under `id`. After any failure, that data is deleted.
    pub(super) async fn add_image(
        &self,
        (project, author): (String, Author),
        id: Uuid,
        upload: impl Future<Output = Result<ImageRecord, Status>>,
    ) -> Result<Stored<ImageRecord>, Status> {
        self.images.account().ok_or(ImageError::NoStorage)?;
        let create = async |editor: Editor| {
            let record = upload.await?;
            Ok(editor.edit(&project, &author, &CreateImage { id, record }).await?)
        };
        let (record, version) =
            self.undoing_failure(&project, "", Cleanup::ImageData { image: id }, create).await?;
        Ok(Stored { project, id, version, record })
    }
}

/// Limits an upload to the project's remaining quota, so that an endless stream cannot fill the local disk.
#[derive(Debug)]
pub(super) struct Allowance {
    usage: QuotaUsage,
    sent_bytes: u64,
}

impl Allowance {
    fn bytes_max(&self) -> u64 {
        let (used_gib, limit_gib) = self.usage.usage_and_limit(Quota::ImageGib);
        limit_gib.saturating_sub(used_gib).saturating_mul(1 << 30)
    }

    /// Counts a chunk against the quota, and returns it if it fits.
    fn spend(&mut self, chunk: UploadChunk) -> Result<UploadChunk, Status> {
        if let UploadChunk::Data(data) = &chunk {
            self.sent_bytes += data.len() as u64;
            let result = self.usage.clone().allocate(Quota::ImageGib, gib(self.sent_bytes));
            result.map_err(|error| Status::resource_exhausted(error.to_string()))?;
        }
        Ok(chunk)
    }
}

/// Reads the spec, which must be the stream's first message.
async fn read_spec(messages: &mut Streaming<ImportImageRequest>) -> Result<ImageSpec, Status> {
    match messages.message().await? {
        Some(ImportImageRequest { step: Some(Step::Spec(spec)) }) => Ok(spec),
        _ => Err(EditError::from(InvalidField::new(
            "spec",
            "nothing",
            "the image's description, before its data",
        ))
        .into()),
    }
}

/// Validates a message that follows the spec.
fn parse_chunk(message: Result<ImportImageRequest, Status>) -> Result<UploadChunk, Status> {
    let (found, accepted) = match message?.step {
        Some(Step::Data(data)) if data.len() <= CHUNK_BYTES_MAX => return Ok(UploadChunk::Data(data.into())),
        Some(Step::BeginsInitrd(_)) => return Ok(UploadChunk::Initrd),
        Some(Step::Data(data)) => (format!("{} bytes", data.len()), "at most 1 MiB at a time"),
        Some(Step::Spec(_)) => ("another image".to_owned(), "one image in each call"),
        None => ("nothing".to_owned(), "data of the image"),
    };
    Err(EditError::from(InvalidField::new("data", found, accepted)).into())
}

#[tonic::async_trait]
impl Images for Api {
    async fn import_image(
        &self,
        request: Request<Streaming<ImportImageRequest>>,
    ) -> Result<Response<Image>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let mut messages = request.into_inner();
        let spec = read_spec(&mut messages).await?;
        if spec.is_public {
            caller.require(Action::Write, &Resource::Cluster)?;
        }
        let project = self.projects.resolve(&caller, &spec.project).await?;
        let allowance = self.precheck_image(&project, &spec).await?;
        if dry_run::skips(IMAGE_DATA) {
            let stored = self.add_stand_in_image(project, caller.author(), spec).await?;
            return Ok(Response::new(wire::image(stored)));
        }
        let import = self.clone().import((project, caller.author()), (spec, allowance), messages);
        let stored = self.detached.run("image import", import.boxed()).await?;
        Ok(Response::new(wire::image(stored)))
    }

    async fn get_image(&self, request: Request<GetImageRequest>) -> Result<Response<Image>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetImageRequest { project, image } = request.into_inner();
        Ok(Response::new(wire::image(self.get(&caller, &project, (Kind::Image, &image)).await?)))
    }

    async fn list_images(
        &self,
        request: Request<ListImagesRequest>,
    ) -> Result<Response<ListImagesResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListImagesRequest { project, page_size, page_token } = request.into_inner();
        let page = (page_size, page_token.as_str());
        let Listed { items, next_page_token } = self.list_visible_images(&caller, &project, page).await?;
        let images = items.into_iter().map(wire::image).collect();
        Ok(Response::new(ListImagesResponse { images, next_page_token }))
    }

    async fn delete_image(
        &self,
        request: Request<DeleteImageRequest>,
    ) -> Result<Response<DeleteImageResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteImageRequest { project, image, expected_version } = request.into_inner();
        let ResourceRef { mut project, id } = self.find(&caller, &project, Kind::Image, &image).await?;
        // No request can name the project that owns the catalog's images.
        if caller.is_operator()
            && self.editor.owning_project(id).await.map_err(EditError::from)?.as_deref()
                == Some(SYSTEM_PROJECT)
        {
            caller.require(Action::Write, &Resource::Cluster)?;
            SYSTEM_PROJECT.clone_into(&mut project);
        }
        // The data is deleted once no resource is based on the image.
        let change = DeleteImage { id, expected: Version(expected_version) };
        let ((), version) = self.editor.edit(&project, &caller.author(), &change).await?;
        Ok(Response::new(DeleteImageResponse { version: version.0 }))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn upload_is_limited_by_quota() {
        let mut usage = QuotaUsage::default();
        usage.limit(Quota::ImageGib, 1);
        let mut allowance = Allowance { usage, sent_bytes: (1 << 30) - 4 };
        let chunk = || UploadChunk::Data(Bytes::from_static(b"data"));
        allowance.spend(chunk()).unwrap();
        let status = allowance.spend(chunk()).unwrap_err();
        assert!(status.message().starts_with("the project may have 1 GiB of images"), "{status}");
    }
}
