//! The resources and methods that project files use. See [`photon_records::declarations`].

use std::sync::Arc;

use lightningstor_proto::v1::{
    bucket_requests_server::BucketRequestsServer, site_objects_server::SiteObjectsServer,
};
use metadata_store::{MetadataStore as _, StoreError};
use photon_records::declarations::{
    self, Lister, Listing, Mark, ResourceKind, Schema, v1::ListResourcesRequest,
};
use photon_runtime::{Action, GrpcServer};
use tonic::{Request, Status};

use super::{
    Api, bucket_requests::BucketRequestsApi, commit_status, site_objects::SiteObjectsApi, store_status,
    visibility::Caller,
};
use crate::{
    accounting::{quotas::ATTEMPTS_MAX, resource_counts::Kind},
    commits::Change,
    metadata::{
        NAMESPACE, keys,
        records::{AccessKeyRecord, BucketRecord},
    },
    s3::S3,
};

const BUCKET: ResourceKind = ResourceKind::new("bucket", keys::BUCKETS, &["SendBucketRequest"]);
const ACCESS_KEY: ResourceKind = ResourceKind::new(
    "access_key",
    keys::ACCESS_KEYS,
    &["CreateAccessKey", "CreateScopedAccessKey", "CreateAppendOnlyKey"],
);
const WEBHOOK: ResourceKind = ResourceKind::new("webhook", keys::WEBHOOKS, &["PutWebhook"]);
const KINDS: &[ResourceKind] = &[BUCKET, ACCESS_KEY, WEBHOOK];

const METHODS: &[(&str, &[&str])] = &[
    ("BucketRequests", &["SendBucketRequest"]),
    ("Buckets", &["ListBuckets", "SetBucketQuota", "SetBucketAcls"]),
    (
        "AccessKeys",
        &["CreateAccessKey", "CreateScopedAccessKey", "ListAccessKeys", "UpdateAccessKey", "DeleteAccessKey"],
    ),
    ("Protection", &["CreateAppendOnlyKey"]),
    (
        "Webhooks",
        &["PutWebhook", "ListWebhooks", "DeleteWebhook", "CreateSubscription", "DeleteSubscription"],
    ),
];

impl Api {
    /// Adds the services that pass requests to S3, declared calls and dry runs to the control API.
    pub(crate) fn serve_declarations(self: Arc<Self>, server: GrpcServer, s3: S3) -> GrpcServer {
        let site_objects = SiteObjectsApi { catalog: self.objects.catalog.clone(), s3: s3.clone() };
        let server = server.internal(SiteObjectsServer::new(site_objects));
        let server =
            server.internal(BucketRequestsServer::new(BucketRequestsApi { api: Arc::clone(&self), s3 }));
        let store = self.objects.store.clone();
        declarations::serve(server, Schema::new(NAMESPACE, KINDS, METHODS), store, self)
    }

    /// Commits a new access key, unless the project has one with its file and name.
    pub(super) async fn commit_named_key(
        &self,
        record: &AccessKeyRecord,
        mark: &Mark,
        kind: Kind,
        change: &Change,
    ) -> Result<(), Status> {
        // A viewer's key must not pass for one that a file has created.
        if record.is_viewers && !mark.file.is_empty() {
            return Err(Status::permission_denied("only editors may create the access keys of a file"));
        }
        let project = &record.project;
        let counts = &self.objects.quota_usage;
        for _ in 0..ATTEMPTS_MAX {
            // Every new key rewrites the project's record, so its version covers the search.
            let (version, mut usage) = counts.read(project).await.map_err(|error| store_status(&error))?;
            if self.has_key(project, mark).await.map_err(|error| store_status(&error))? {
                return Err(Status::already_exists(format!("access key {:?} already exists", mark.name)));
            }
            usage.increment(kind).map_err(|error| commit_status(&error.into()))?;
            let result = counts.try_commit(project, change, version, &usage).await;
            if result.map_err(|error| commit_status(&error))?.is_some() {
                return Ok(());
            }
        }
        Err(Status::aborted("too many concurrent changes to the project's access keys; try again"))
    }

    async fn has_key(&self, project: &str, mark: &Mark) -> Result<bool, StoreError> {
        let mut entries = self.objects.store.stream_under(keys::ACCESS_KEYS);
        while let Some(entry) = entries.try_next().await? {
            if Mark::of(&entry)?.is_some_and(|stored| stored.is_same_entry(mark))
                && entry.decode::<AccessKeyRecord>()?.project == project
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn add_resources(&self, listing: &mut Listing, project: &str) -> Result<(), StoreError> {
        let store = &self.objects.store;
        let mut buckets = store.stream_under(keys::BUCKETS);
        while let Some(bucket) = buckets.try_next().await? {
            if bucket.decode::<BucketRecord>()?.project == project {
                listing.add(&BUCKET, &bucket)?;
            }
        }
        let mut access_keys = store.stream_under(keys::ACCESS_KEYS);
        while let Some(key) = access_keys.try_next().await? {
            if key.decode::<AccessKeyRecord>()?.project == project {
                listing.add(&ACCESS_KEY, &key)?.id = key.key[keys::ACCESS_KEYS.len()..].to_owned();
            }
        }
        listing.scan(store, &WEBHOOK, project).await
    }
}

#[tonic::async_trait]
impl Lister for Api {
    async fn list_resources(&self, request: Request<ListResourcesRequest>) -> Result<Listing, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let project = self.project(&caller, &request.get_ref().project).await?.id;
        let mut listing = Listing::new(caller.allow(Action::Write, &project).is_ok());
        self.add_resources(&mut listing, &project).await.map_err(|error| store_status(&error))?;
        Ok(listing)
    }
}
