//! API handlers for the catalog of images.
//!
//! The first live node makes all downloads, so that each happens once and can resume. The images belong to the
//! system project: they count against no project's quota, and only operators can delete them.

use futures::FutureExt as _;
use metadata_store::Scan;
use photon_projects::SYSTEM_PROJECT;
use photon_records::{declarations::dry_run, read, scan_keys};
use photon_runtime::{Action, advice::not_found};
use plasmavmc_proto::v1::{
    self, FetchImageRequest, ImageCatalog, ImageSpec, ListCatalogRequest, TransferUpdate,
    UpdateCatalogRequest, catalog_server::Catalog,
};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{
    Api, Caller,
    dry_runs::IMAGE_DATA,
    peers::{PeerCredentials, Route},
    transfers::{Updates, progress, relay_response, stream_transfer},
};
use crate::{
    catalog::{self, CatalogEntry, CatalogRecord},
    editor::{Author, EditError, UpdateCatalog},
    metadata::keys,
    spec::quoted,
};

#[tonic::async_trait]
impl Catalog for Api {
    type FetchImageStream = Updates;

    async fn list_catalog(
        &self,
        request: Request<ListCatalogRequest>,
    ) -> Result<Response<ImageCatalog>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        Ok(Response::new(to_proto(&self.catalog().await?, caller.is_operator())))
    }

    async fn fetch_image(&self, request: Request<FetchImageRequest>) -> Result<Response<Updates>, Status> {
        let credentials = PeerCredentials::from_request(&request);
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        self.projects.resolve(&caller, &request.project).await?;
        let record = self.catalog().await?;
        let Some(entry) = catalog::resolve(&record, &request.name) else {
            let names: Vec<String> = catalog::entries(&record).into_iter().map(|entry| entry.name).collect();
            let names = if names.is_empty() { "nothing".to_owned() } else { names.join(", ") };
            let name = quoted(&request.name);
            return Err(not_found("image", format!("there is no image {name}; the catalog has {names}")));
        };
        if !credentials.is_forwarded()
            && !dry_run::is_active()
            && let Some(node) = self.download_node().await?
            && let Route::Remote(mut peer) = self.route_to_node(&node, credentials).await?
        {
            return relay_response(peer.catalog.fetch_image(peer.request(request)).await, &peer);
        }
        let api = self.clone();
        Ok(stream_transfer(|updates| async move {
            let detached = api.detached.clone();
            detached.run("image download", api.fetch_entry(entry, caller.author(), updates).boxed()).await
        }))
    }

    async fn update_catalog(
        &self,
        request: Request<UpdateCatalogRequest>,
    ) -> Result<Response<ImageCatalog>, Status> {
        let caller = Caller::admit_operator(&request, Action::Admin)?;
        let change = UpdateCatalog { request: request.get_ref() };
        let (record, _) = self.editor.edit("", &caller.author(), &change).await?;
        Ok(Response::new(to_proto(&record, true)))
    }
}

impl Api {
    async fn catalog(&self) -> Result<CatalogRecord, EditError> {
        let entry = read(self.editor.store(), &keys::image_catalog()).await?;
        Ok(entry.map(|(_, record)| record).unwrap_or_default())
    }

    /// Returns `None` if this process must download, because another node might not know the call.
    async fn download_node(&self) -> Result<Option<String>, EditError> {
        let observation = self.guests.observe().await?;
        let node = observation.hosts.keys().find(|node| observation.is_node_up(node));
        Ok(node.filter(|_| self.editor.lifecycle_features().is_open()).cloned())
    }

    /// Returns the public image that has the entry's name, after creating it if necessary.
    async fn fetch_entry(
        self,
        entry: CatalogEntry,
        author: Author,
        updates: mpsc::Sender<TransferUpdate>,
    ) -> Result<Uuid, Status> {
        let _lock = match dry_run::is_active() {
            true => None,
            false => Some(self.until_cancelled(&updates, self.downloads.lock(&entry)).await?),
        };
        let scan = Scan::under(keys::public_images(&entry.name));
        let existing = scan_keys(self.editor.store(), scan).await.map_err(EditError::from)?;
        if let Some(id) = existing.iter().find_map(|key| keys::id_of(key)) {
            return Ok(id);
        }
        let name = entry.name.clone();
        let spec = ImageSpec {
            name,
            description: entry.description.clone(),
            is_public: true,
            ..ImageSpec::default()
        };
        self.precheck_image(SYSTEM_PROJECT, &spec).await?;
        if dry_run::skips(IMAGE_DATA) {
            return Ok(self.add_stand_in_image(SYSTEM_PROJECT.to_owned(), author, spec).await?.id);
        }
        let report = progress(updates.clone());
        let file = self.until_cancelled(&updates, self.downloads.fetch(&entry, &report).boxed()).await??;
        let id = Uuid::now_v7();
        let upload = async { Ok(self.images.import_file(id, &spec, file).await?) };
        self.add_image((SYSTEM_PROJECT.to_owned(), author), id, upload).await?;
        self.downloads.discard(&entry)?;
        Ok(id)
    }

    /// Runs `work` until the caller disconnects or the process shuts down.
    async fn until_cancelled<T>(
        &self,
        updates: &mpsc::Sender<TransferUpdate>,
        work: impl Future<Output = T>,
    ) -> Result<T, Status> {
        tokio::select! {
            output = self.detached.until_shutdown(work) => {
                output.ok_or_else(|| Status::unavailable("the server is shutting down; try again to resume the download"))
            }
            () = updates.closed() => Err(Status::cancelled("the caller has disconnected")),
        }
    }
}

/// Addresses are for operators, because they may hold a mirror's password.
fn to_proto(record: &CatalogRecord, shows_addresses: bool) -> ImageCatalog {
    let address = |url: String| if shows_addresses { url } else { String::new() };
    let to_entry = |entry: CatalogEntry| v1::CatalogEntry {
        name: entry.name,
        description: entry.description,
        url: address(entry.url),
        checksums_url: address(entry.checksums_url),
    };
    ImageCatalog {
        entries: catalog::entries(record).into_iter().map(to_entry).collect(),
        mirror: address(record.mirror.clone()),
        is_built_in: record.entries.is_none(),
    }
}
