//! Builds the response of `ListResources`.

use std::{collections::BTreeMap, sync::Arc};

use metadata_store::{LazyStore, MetadataStore as _, Record, StoreError};
use tonic::{Request, Status};

use super::{
    Assessor, Mark, ResourceKind,
    marks::{self, WHOLE_RECORD},
    v1::{ListResourcesRequest, ListResourcesResponse, Resource},
};

const PART_BYTES: usize = 1 << 20;

/// A service's part of `ListResources`.
#[tonic::async_trait]
pub trait Lister: Send + Sync + 'static {
    /// Authorizes the request, and lists the project's resources.
    async fn list_resources(&self, request: Request<ListResourcesRequest>) -> Result<Listing, Status>;

    /// Authorizes the caller of a dry run, and returns the run's assessor if the service has one.
    fn assessor(self: Arc<Self>, _request: &Request<()>) -> Result<Option<Box<dyn Assessor>>, Status> {
        Ok(None)
    }
}

/// A project's resources in one service.
#[derive(Debug)]
pub struct Listing {
    pub(super) may_write: bool,
    pub(super) resources: Vec<Resource>,
    /// The place of each resource's mark.
    pub(super) places: Vec<MarkPlace>,
}

#[derive(Debug)]
pub(super) struct MarkPlace {
    pub(super) key: String,
    pub(super) part: String,
    pub(super) bytes_max: usize,
}

/// The extension of a request that needs all resources.
#[derive(Clone)]
pub(super) struct Complete;

impl Listing {
    /// Only a caller that may change the project gets notes and digests, which allow guessing a weak secret.
    pub fn new(may_write: bool) -> Self {
        Self { may_write, resources: Vec::new(), places: Vec::new() }
    }

    /// Whether a request needs also the numerous resources that are otherwise listed only if they are declared.
    pub fn needs_undeclared(request: &Request<ListResourcesRequest>) -> bool {
        request.extensions().get::<Complete>().is_some()
    }

    /// Adds all resources of a kind whose keys are `PREFIX/PROJECT/ID`.
    pub async fn scan(
        &mut self,
        store: &LazyStore,
        kind: &ResourceKind,
        project: &str,
    ) -> Result<(), StoreError> {
        let mut records = store.stream_under(&format!("{}{project}/", kind.prefix));
        while let Some(record) = records.try_next().await? {
            self.add(kind, &record)?;
        }
        Ok(())
    }

    /// Adds the resource whose ID ends the record's key.
    pub fn add(&mut self, kind: &ResourceKind, record: &Record) -> Result<&mut Resource, StoreError> {
        self.add_part(kind, record, WHOLE_RECORD)
    }

    /// Like [`Self::add`], for a resource [within a record](ResourceKind::within_records).
    pub fn add_part(
        &mut self,
        kind: &ResourceKind,
        record: &Record,
        part: &str,
    ) -> Result<&mut Resource, StoreError> {
        let index = self.resources.len();
        self.resources.push(Resource {
            kind: kind.name.to_owned(),
            id: record.key.rsplit('/').next().unwrap_or_default().to_owned(),
            version: record.version.0,
            declaration: marks::read(record)?.remove(part).map(Mark::into_declaration),
            digests: BTreeMap::new(),
        });
        let place =
            MarkPlace { key: record.key.clone(), part: part.to_owned(), bytes_max: kind.mark_bytes_max };
        self.places.push(place);
        Ok(&mut self.resources[index])
    }

    pub(super) fn into_responses(self) -> Vec<ListResourcesResponse> {
        let mut responses = Vec::new();
        let mut response = ListResourcesResponse::default();
        let mut bytes = 0;
        for mut resource in self.resources {
            if !self.may_write {
                resource.digests.clear();
                if let Some(declaration) = &mut resource.declaration {
                    declaration.notes.clear();
                }
            }
            if bytes >= PART_BYTES {
                responses.push(std::mem::take(&mut response));
                bytes = 0;
            }
            bytes += prost::Message::encoded_len(&resource);
            response.resources.push(resource);
        }
        responses.push(response);
        responses
    }
}
