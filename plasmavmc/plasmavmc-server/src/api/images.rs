//! Images: what instances are made of. Their data is in object storage.

use futures::{FutureExt as _, StreamExt as _, future::join_all};
use metadata_store::{Record, StoreError, Version};
use photon_records::Listed;
use photon_runtime::{Action, Resource};
use plasmavmc_proto::v1::{
    DeleteImageRequest, DeleteImageResponse, GetImageRequest, Image, ImageSpec, ImportImageRequest,
    ListImagesRequest, ListImagesResponse, images_server::Images, import_image_request::Step,
};
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use super::{Api, Caller, Place, concurrency::CallKind, failure::may_have_happened, image_gc, wire};
use crate::{
    editor::{Author, CreateImage, DeleteImage, EditError, Stored},
    images::{ImageError, Piece},
    metadata::{
        keys::{self, Kind},
        records::{ImageRecord, OwnerRecord},
    },
    quota::{Quota, QuotaUsage, gib},
    spec::{self, Invalid},
};

const PIECE_BYTES_MAX: usize = 1 << 20;
/// Most that a page of a list has.
const PAGE_MAX: u32 = 1_000;
/// What tokens of pages begin with that have only images for everybody.
const FOR_ALL: &str = "for-all.";

impl Api {
    /// A page of the images that a caller may know of, or of those of a project. What is for everybody follows the caller's own.
    async fn list_open_images(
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
        if let Some(page_token) = page.1.strip_prefix(FOR_ALL) {
            return self.list_images_for_all(caller, (page.0, page_token)).await;
        }
        let own = keys::all(Kind::Image, Some(caller.project()));
        let mut listed = self.page(&own, page, |image: &Stored<ImageRecord>| !image.record.is_gone).await?;
        let size = if page.0 == 0 { PAGE_MAX } else { page.0.min(PAGE_MAX) };
        let room = size.saturating_sub(u32::try_from(listed.items.len()).unwrap_or(u32::MAX));
        if !listed.next_page_token.is_empty() {
            return Ok(listed);
        }
        if room == 0 {
            return Ok(Listed { next_page_token: FOR_ALL.to_owned(), ..listed });
        }
        let others = self.list_images_for_all(caller, (room, "")).await?;
        listed.items.extend(others.items);
        Ok(Listed { next_page_token: others.next_page_token, ..listed })
    }

    /// A page of the images that other projects have for everybody.
    async fn list_images_for_all(
        &self,
        caller: &Caller,
        page: (u32, &str),
    ) -> Result<Listed<Stored<ImageRecord>>, Status> {
        let is_other = |owner: &OwnerRecord| owner.project != caller.project();
        let read =
            |found: &Record| Ok::<_, StoreError>(Some(found.decode::<OwnerRecord>()?).filter(is_other));
        let listed = photon_records::page(self.editor.store(), keys::PUBLIC, page, read).await;
        let Listed { items: owners, next_page_token } = listed.map_err(EditError::from)?;
        let found =
            owners.iter().map(|owner| self.editor.get::<ImageRecord>(Kind::Image, &owner.project, owner.id));
        let mut items = Vec::new();
        for image in join_all(found).await {
            match image {
                // It was just deleted.
                Err(EditError::Missing { .. }) => {}
                image => items.push(image?),
            }
        }
        let is_last = next_page_token.is_empty();
        let next_page_token = if is_last { next_page_token } else { format!("{FOR_ALL}{next_page_token}") };
        Ok(Listed { items, next_page_token })
    }

    /// Makes sure that nobody sends an image for nothing. Returns how large it may be.
    pub(super) async fn ensure_is_wanted(
        &self,
        project: &str,
        spec: &ImageSpec,
    ) -> Result<Allowance, EditError> {
        spec::image(spec)?;
        let held = self.editor.held(project).await?;
        held.clone().gain(Quota::Images, 1)?;
        held.clone().gain(Quota::ImageGib, 1)?;
        self.check_deleted_images(project, &held).await?;
        let found = match self.editor.id(Kind::Image, project, &spec.name).await {
            Ok(id) => self.editor.get::<ImageRecord>(Kind::Image, project, id).await,
            Err(error) => Err(error),
        };
        match found {
            Ok(image) if image.project == project => {
                Err(EditError::Exists { kind: Kind::Image, name: spec.name.clone() })
            }
            // Images that are for everybody may have the same name.
            Ok(_) | Err(EditError::Missing { .. } | EditError::Ambiguous { .. }) => {
                Ok(Allowance { held, sent_bytes: 0 })
            }
            Err(error) => Err(error),
        }
    }

    /// Deleted images leave the quota at once, but keep their data while in use. They get the same limit again.
    async fn check_deleted_images(&self, project: &str, usage: &QuotaUsage) -> Result<(), EditError> {
        let prefix = keys::all(Kind::Image, Some(project));
        let images = photon_records::resources::<ImageRecord>(self.editor.store(), &prefix).await?;
        let deleted = images.iter().filter(|image| image.record.is_gone);
        let deleted_gib: u64 = deleted.map(|image| gib(image.record.stored_bytes)).sum();
        let (_, limit_gib) = usage.of(Quota::ImageGib);
        if deleted_gib > limit_gib {
            return Err(EditError::Precondition(
                "deleted images that are still in use exceed the project's image quota; \
                 delete their instances, volumes and templates, or ask an operator for more",
            ));
        }
        Ok(())
    }

    /// Takes an image, whole or not at all.
    async fn import(
        self,
        (project, author): (String, Author),
        (spec, mut allowance): (ImageSpec, Allowance),
        steps: Streaming<ImportImageRequest>,
    ) -> Result<Stored<ImageRecord>, Status> {
        let id = Uuid::now_v7();
        let _permit = self.concurrency.admit(CallKind::Import, &project)?;
        let bytes_max = allowance.bytes_max();
        let pieces = steps.map(move |step| allowance.spend(piece(step)?));
        let imported = self.errands.unless_stopping(self.images.import(id, &spec, pieces, bytes_max)).await;
        let Some(imported) = imported else {
            // There is a moment left to take back what was stored.
            drop(self.images.delete(id).await);
            return Err(Status::unavailable("the server is shutting down; import the image again"));
        };
        if matches!(imported, Err(ImageError::Storage(_))) {
            self.forget_image(id);
        }
        self.add_image((project, author), id, imported?).await
    }

    /// Makes the record of an image whose data is stored.
    pub(super) async fn add_image(
        &self,
        (project, author): (String, Author),
        id: Uuid,
        record: ImageRecord,
    ) -> Result<Stored<ImageRecord>, Status> {
        let made = self.editor.edit(&project, &author, &CreateImage { id, record }).await;
        // If it may be there all the same, it needs its data.
        if made.as_ref().is_err_and(|error| !may_have_happened(error)) {
            self.forget_image(id);
        }
        let (record, version) = made?;
        Ok(Stored { project, id, version, record })
    }

    /// Has the data of an image deleted that has no record.
    pub(super) fn forget_image(&self, id: Uuid) {
        let images = self.images.clone();
        self.errands.begin("image remains", async move { image_gc::delete(&images, id).await });
    }
}

/// How much may be sent of an image: as much as its project may still have. Otherwise, one that never ends would fill the disk here.
#[derive(Debug)]
pub(super) struct Allowance {
    held: QuotaUsage,
    sent_bytes: u64,
}

impl Allowance {
    fn bytes_max(&self) -> u64 {
        let (used_gib, limit_gib) = self.held.of(Quota::ImageGib);
        limit_gib.saturating_sub(used_gib).saturating_mul(1 << 30)
    }

    /// Lets a piece through, if there may be so much.
    fn spend(&mut self, piece: Piece) -> Result<Piece, Status> {
        if let Piece::Data(data) = &piece {
            self.sent_bytes += data.len() as u64;
            let gained = self.held.clone().gain(Quota::ImageGib, gib(self.sent_bytes));
            gained.map_err(|withheld| Status::resource_exhausted(withheld.to_string()))?;
        }
        Ok(piece)
    }
}

/// What an image begins with.
async fn first(steps: &mut Streaming<ImportImageRequest>) -> Result<ImageSpec, Status> {
    match steps.message().await? {
        Some(ImportImageRequest { step: Some(Step::Spec(spec)) }) => Ok(spec),
        _ => {
            Err(EditError::from(Invalid::new("spec", "nothing", "the image's description, before its data"))
                .into())
        }
    }
}

/// What follows.
fn piece(step: Result<ImportImageRequest, Status>) -> Result<Piece, Status> {
    let (found, accepted) = match step?.step {
        Some(Step::Data(data)) if data.len() <= PIECE_BYTES_MAX => return Ok(Piece::Data(data.into())),
        Some(Step::BeginsInitrd(_)) => return Ok(Piece::Initrd),
        Some(Step::Data(data)) => (format!("{} bytes", data.len()), "at most 1 MiB at a time"),
        Some(Step::Spec(_)) => ("another image".to_owned(), "one image in each call"),
        None => ("nothing".to_owned(), "data of the image"),
    };
    Err(EditError::from(Invalid::new("data", found, accepted)).into())
}

#[tonic::async_trait]
impl Images for Api {
    async fn import_image(
        &self,
        request: Request<Streaming<ImportImageRequest>>,
    ) -> Result<Response<Image>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let mut steps = request.into_inner();
        let spec = first(&mut steps).await?;
        if spec.is_public {
            caller.require(Action::Write, &Resource::Cluster)?;
        }
        let project = self.projects.resolve(&caller, &spec.project).await?;
        let allowance = self.ensure_is_wanted(&project, &spec).await?;
        let import = self.clone().import((project, caller.author()), (spec, allowance), steps);
        let stored = self.errands.run("image import", import.boxed()).await?;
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
        let Listed { items, next_page_token } = self.list_open_images(&caller, &project, page).await?;
        let images = items.into_iter().map(wire::image).collect();
        Ok(Response::new(ListImagesResponse { images, next_page_token }))
    }

    async fn delete_image(
        &self,
        request: Request<DeleteImageRequest>,
    ) -> Result<Response<DeleteImageResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteImageRequest { project, image, expected_version } = request.into_inner();
        let Place { project, id } = self.find(&caller, &project, Kind::Image, &image).await?;
        // Its data goes after the last that was made of it.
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
    fn image_is_no_larger_than_its_project_may_have() {
        let mut held = QuotaUsage::default();
        held.limit(Quota::ImageGib, 1);
        let mut allowance = Allowance { held, sent_bytes: (1 << 30) - 4 };
        let piece = || Piece::Data(Bytes::from_static(b"data"));
        allowance.spend(piece()).unwrap();
        let refused = allowance.spend(piece()).unwrap_err();
        assert!(refused.message().starts_with("the project may have 1 GiB of images"), "{refused}");
    }
}
