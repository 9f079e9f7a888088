//! The resources and methods that project files use. See [`photon_records::declarations`].

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use metadata_store::{MetadataStore as _, StoreError};
use photon_records::declarations::{
    self, Assessor, Lister, Listing, ResourceKind, Schema, digest, v1::ListResourcesRequest,
};
use photon_runtime::{Action, GrpcServer};
use tonic::{Request, Status};

use super::{Api, Caller, interruptions::InstanceAssessor};
use crate::{
    editor::EditError,
    metadata::{
        NAMESPACE,
        keys::{self, Kind},
        records::{FirstBootRecord, ImageRecord, InstanceRecord},
    },
};

const IMAGE: ResourceKind = ResourceKind::new("image", keys::IMAGES, &["ImportImage"]);
const KEY_PAIR: ResourceKind = ResourceKind::new("key_pair", keys::KEY_PAIRS, &["ImportKeyPair"]);
const INSTANCE: ResourceKind = ResourceKind::new(
    "instance",
    keys::INSTANCES,
    &["CreateInstance", "UpdateInstance", "RebuildInstance", "UpdateInstanceKeys"],
);
const VOLUME: ResourceKind = ResourceKind::new("volume", keys::VOLUMES, &["CreateVolume", "UpdateVolume"]);
const GROUP: ResourceKind = ResourceKind::new("placement_group", keys::GROUPS, &["CreateGroup"]);
const KINDS: &[ResourceKind] = &[IMAGE, KEY_PAIR, INSTANCE, VOLUME, GROUP];

const METHODS: &[(&str, &[&str])] = &[
    ("Images", &["ImportImage", "GetImage", "ListImages", "DeleteImage"]),
    ("Catalog", &["FetchImage"]),
    ("KeyPairs", &["ImportKeyPair", "ListKeyPairs", "DeleteKeyPair"]),
    (
        "Instances",
        &[
            "CreateInstance",
            "GetInstance",
            "UpdateInstance",
            "DeleteInstance",
            "StartInstance",
            "StopInstance",
            "RestartInstance",
            "PauseInstance",
            "MoveInstance",
            "RestoreSnapshot",
            "RebuildInstance",
            "UpdateInstanceKeys",
            "AttachVolume",
            "DetachVolume",
        ],
    ),
    ("Interfaces", &["AttachInterface", "DetachInterface"]),
    ("Volumes", &["CreateVolume", "GetVolume", "ListVolumes", "UpdateVolume", "DeleteVolume"]),
    ("Groups", &["CreateGroup", "ListGroups", "DeleteGroup"]),
];

impl Api {
    /// Adds declared calls and dry runs to the control API.
    pub(crate) fn serve_declarations(self: Arc<Self>, server: GrpcServer) -> GrpcServer {
        let store = self.editor.store().clone();
        declarations::serve(server, Schema::new(NAMESPACE, KINDS, METHODS), store, self)
    }

    async fn add_resources(&self, listing: &mut Listing, project: &str) -> Result<(), StoreError> {
        let store = self.editor.store();
        for kind in [KEY_PAIR, VOLUME, GROUP] {
            listing.scan(store, &kind, project).await?;
        }
        let mut images = store.stream_under(&keys::collection_prefix(Kind::Image, Some(project)));
        while let Some(image) = images.try_next().await? {
            if !image.decode::<ImageRecord>()?.is_gone {
                listing.add(&IMAGE, &image)?;
            }
        }
        let mut instances = store.stream_under(&keys::collection_prefix(Kind::Instance, Some(project)));
        while let Some(instance) = instances.try_next().await? {
            let FirstBootRecord { user_data: encoded, keys, .. } =
                instance.decode::<InstanceRecord>()?.first_boot;
            let user_data =
                STANDARD.decode(encoded).map_err(|error| StoreError::corrupt(&instance.key, error))?;
            let digests = &mut listing.add(&INSTANCE, &instance)?.digests;
            digests.insert("user_data".to_owned(), digest(user_data));
            digests.extend(keys.iter().map(|(name, key)| (format!("key:{name}"), digest(key))));
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Lister for Api {
    fn assessor(self: Arc<Self>, request: &Request<()>) -> Result<Option<Box<dyn Assessor>>, Status> {
        let caller = Caller::admit(request, Action::Read)?;
        Ok(Some(Box::new(InstanceAssessor { api: self, caller })))
    }

    async fn list_resources(&self, request: Request<ListResourcesRequest>) -> Result<Listing, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let project = self.projects.resolve(&caller, &request.get_ref().project).await?;
        let mut listing = Listing::new(caller.allow(Action::Write, &project).is_ok());
        self.add_resources(&mut listing, &project).await.map_err(EditError::from)?;
        Ok(listing)
    }
}
