//! The control API for access keys, buckets, webhooks and disks.
//!
//! A project's resources are available to its members and to operators ([`visibility`]). Everything else is
//! for operators only ([`authorize_operator()`]), except the signing keys that other services request
//! ([`signing_keys`]).

mod bucket_requests;
mod buckets;
mod budgets;
mod declarations;
mod disks;
mod doctor;
mod key_imports;
mod minio_defaults;
mod placement;
mod projects;
mod protection;
mod recovery;
mod replication;
mod sessions;
mod signing_keys;
mod site_objects;
mod system;
mod system_keys;
mod visibility;
mod webhooks;

use lightningstor_proto::v1::{
    self, AccessKey, CreateAccessKeyRequest, CreateAccessKeyResponse, CreateScopedAccessKeyRequest,
    DeleteAccessKeyRequest, DeleteAccessKeyResponse, GetSigningKeyRequest, GetSigningKeyResponse,
    ListAccessKeysRequest, ListAccessKeysResponse, UpdateAccessKeyRequest, access_keys_server::AccessKeys,
};
use metadata_store::{Compare, MetadataStore as _, Record, StoreError, Token, Version, Write};
use photon_projects::{Grant, Project, Projects, SYSTEM_PROJECT, ownership::Ownership};
use photon_records::declarations::{Mark, current_mark};
use photon_runtime::{
    Action, Context, Resource, UserRef,
    advice::{invalid_field, not_found},
    authorize,
    errors::chain,
    feature_level::{FeatureGate, RELEASE_0_5, USER_CREDENTIALS},
    principal,
};
use tonic::{Request, Response, Status};

use self::visibility::Caller;
pub(crate) use self::{
    buckets::BucketsApi, disks::DisksApi, doctor::DoctorApi, placement::PlacementApi, recovery::RecoveryApi,
    system::SystemApi, webhooks::WebhooksApi,
};
use crate::{
    S3Config,
    accounting::resource_counts::{Kind, QuotaError},
    background::access_keys,
    checks::file_keys,
    clock,
    commits::{Change, CommitError},
    metadata::{
        keys,
        records::{AccessKeyRecord, Account, KeyScope},
    },
    objects::{BucketSettings as _, ObjectError, Objects},
};

const COMMENT_BYTES_MAX: usize = 256;
const PREFIX_BYTES_MAX: usize = 1_024;
const LIFETIME_S_MAX: u64 = 100 * 366 * 86_400;
/// The maximum number of names and patterns in a key's scope.
const SCOPE_BUCKETS_MAX: usize = 32;
const BUCKET_NAME_BYTES_MAX: usize = 63;
const PAGE_MAX: u32 = 1_000;
/// IDs and secrets have the same lengths as AWS's, because some clients validate them.
const ID_CHARS: usize = 20;
const SECRET_CHARS: usize = 40;
const ID_ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

/// The state shared by the RPC handlers.
#[derive(Debug)]
pub(crate) struct Api {
    objects: Objects,
    projects: Projects,
    endpoint: String,
    /// The endpoint is a domain name, which may lead to other nodes.
    is_endpoint_shared: bool,
    region: String,
    credentials_gate: FeatureGate,
    /// Opens when all nodes accept keys with a list of buckets.
    bucket_lists_gate: FeatureGate,
}

/// A caller that creates an access key, and the user who will own it.
struct KeyCreator {
    caller: Caller,
    user: Option<UserRef>,
}

impl Api {
    pub(crate) fn new(
        objects: Objects,
        projects: Projects,
        endpoint: String,
        config: &S3Config,
        context: &Context,
    ) -> Self {
        let is_endpoint_shared = !config.domains.is_empty();
        Self {
            objects,
            projects,
            endpoint,
            is_endpoint_shared,
            region: config.region.clone(),
            credentials_gate: context.feature_gate(USER_CREDENTIALS),
            bucket_lists_gate: context.feature_gate(RELEASE_0_5),
        }
    }

    fn admit_creator<T>(&self, request: &Request<T>, action: Action) -> Result<KeyCreator, Status> {
        Ok(KeyCreator { caller: Caller::admit(request, action)?, user: self.projects.creator(request)? })
    }

    async fn project(&self, caller: &Caller, id_or_name: &str) -> Result<Project, Status> {
        find_project(&self.projects, caller, id_or_name).await
    }

    async fn create_key(
        &self,
        creator: &KeyCreator,
        request: CreateAccessKeyRequest,
        scope: Option<KeyScope>,
    ) -> Result<Response<CreateAccessKeyResponse>, Status> {
        let id = new_key_id("PK");
        let secret = new_secret();
        let record = self.new_key_record(creator, request, scope, &id, &secret).await?;
        let kind = if record.is_viewers { Kind::ViewersKey } else { Kind::AccessKey };
        let change = key_creation(&id, &record)?;
        if let Some(mark) = current_mark() {
            self.commit_named_key(&record, &mark, kind, &change).await?;
        } else {
            let result = self.objects.quota_usage.commit_create(&record.project, kind, &change).await;
            result.map_err(|error| commit_status(&error))?;
        }
        Ok(Response::new(CreateAccessKeyResponse {
            key: Some(self.key_to_proto(&id, record)),
            secret_key: secret,
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
        }))
    }

    /// Authorizes and validates a new access key, and returns its record.
    async fn new_key_record(
        &self,
        KeyCreator { caller, user }: &KeyCreator,
        request: CreateAccessKeyRequest,
        scope: Option<KeyScope>,
        id: &str,
        secret: &str,
    ) -> Result<AccessKeyRecord, Status> {
        let CreateAccessKeyRequest { project, comment, is_read_only } = request;
        let project = self.project(caller, &project).await?;
        caller.allow(key_action(is_read_only), &project.id)?;
        validate_comment(&comment)?;
        if let Some(scope) = scope.as_ref().filter(|scope| scope.has_bucket_list()) {
            self.check_listed_buckets(scope, &project.id).await?;
        }
        let sealed = self.objects.catalog.seal(id, scope.as_ref(), secret);
        let needs = match is_read_only {
            true => Grant::Viewer { project: project.id.clone() },
            false => Grant::Editor { project: project.id.clone() },
        };
        Ok(AccessKeyRecord {
            ownership: user.clone().map(|user| Ownership::new(user, needs)),
            is_viewers: caller.allow(Action::Write, &project.id).is_err(),
            project: project.id,
            account: Account(project.account),
            sealed_secret: sealed.map_err(|error| Status::internal(error.to_string()))?,
            comment,
            created_unix_ms: clock::unix_ms(),
            reader: is_read_only.then(|| caller.principal().to_string()),
            scope,
        })
    }

    /// Checks the bucket of a scope. An append-only key needs one that keeps versions, and upgraded nodes.
    async fn check_scope(&self, caller: &Caller, scope: &KeyScope) -> Result<(), Status> {
        let Some(name) = &scope.bucket else {
            return match scope.is_append_only {
                true => Err(invalid_field("bucket", "required for an append-only key")),
                false => Ok(()),
            };
        };
        if scope.has_bucket_list() {
            return self.bucket_lists_gate.require("a key for several buckets").await;
        }
        let bucket = buckets::find(&self.objects, name).await?;
        if !scope.is_append_only {
            return Ok(());
        }
        // Another project's settings stay hidden. Each request checks them anyway.
        if caller.sees(&bucket.record.project) {
            bucket.record.ensure_keeps_versions().map_err(|error| buckets::object_status(&error))?;
        }
        self.objects.applications_gate.require("an append-only key").await
    }

    /// Checks that the names in a list are buckets of the project. A pattern may match none yet.
    async fn check_listed_buckets(&self, scope: &KeyScope, project: &str) -> Result<(), Status> {
        let list = scope.bucket.as_deref().unwrap_or_default();
        for name in list.split(',').filter(|entry| !entry.contains('*')) {
            let bucket = buckets::find(&self.objects, name).await?;
            if bucket.record.project != project {
                return Err(buckets::object_status(&ObjectError::NoBucket(name.to_owned())));
            }
            if scope.is_append_only {
                bucket.record.ensure_keeps_versions().map_err(|error| buckets::object_status(&error))?;
            }
        }
        Ok(())
    }

    fn key_to_proto(&self, id: &str, record: AccessKeyRecord) -> AccessKey {
        AccessKey {
            id: id.to_owned(),
            arn: format!("arn:aws:iam::{}:user/{id}", record.account.0),
            project_name: self.projects.name(&record.project),
            project: record.project,
            comment: record.comment,
            created_unix_ms: i64::try_from(record.created_unix_ms).unwrap_or(i64::MAX),
            is_read_only: record.reader.is_some(),
            owner: record.ownership.map(|ownership| v1::CredentialOwner {
                state: self.projects.owner_state(&ownership).name().to_owned(),
                user: ownership.user_name,
                user_id: ownership.user_id,
                credential_id: ownership.credential_id,
            }),
            scope: record.scope.map(|scope| v1::KeyScope {
                bucket: scope.bucket.unwrap_or_default(),
                prefix: scope.prefix,
                expires_unix_ms: scope.expires_unix_ms.unwrap_or_default(),
                is_append_only: scope.is_append_only,
            }),
            ..AccessKey::default()
        }
    }

    /// Describes a stored key, with its names in a project file.
    fn describe_key(&self, entry: &Record) -> Result<AccessKey, StoreError> {
        let mark = Mark::of(entry)?.unwrap_or_default();
        let (name, instance) = file_keys::split_name(&mark.name);
        Ok(AccessKey {
            name: name.to_owned(),
            instance: instance.to_owned(),
            file: mark.file.clone(),
            ..self.key_to_proto(&entry.key[keys::ACCESS_KEYS.len()..], entry.decode()?)
        })
    }

    /// Returns a key that the caller may change: any of an editor's project, or a viewer's own.
    async fn changeable_key(&self, caller: &Caller, id: &str) -> Result<(Record, AccessKeyRecord), Status> {
        let not_found =
            || Status::not_found(format!("there is no access key {id:?}; see: photon storage key list"));
        let entry = self.objects.store.get(&keys::access_key(id), Version::ABSENT).await;
        let entry = entry.map_err(|error| store_status(&error))?.ok_or_else(not_found)?;
        let record = entry.decode::<AccessKeyRecord>().map_err(|error| store_status(&error))?;
        if !caller.sees(&record.project) {
            return Err(not_found());
        }
        if record.reader != Some(caller.principal().to_string()) {
            caller.allow(Action::Write, &record.project)?;
        }
        photon_runtime::audit::current().set_project(&record.project);
        Ok((entry, record))
    }
}

fn validate_comment(comment: &str) -> Result<(), Status> {
    if comment.len() > COMMENT_BYTES_MAX {
        let description = format!("{} bytes, expected at most {COMMENT_BYTES_MAX}", comment.len());
        return Err(invalid_field("comment", description));
    }
    Ok(())
}

/// The permission needed to create a key, so that no key has more rights than its creator.
fn key_action(is_read_only: bool) -> Action {
    if is_read_only { Action::Read } else { Action::Write }
}

/// Finds a project visible to the caller by ID or name. An empty string selects the caller's project.
async fn find_project(projects: &Projects, caller: &Caller, id_or_name: &str) -> Result<Project, Status> {
    let reference = if id_or_name.is_empty() { caller.project() } else { id_or_name };
    let project = projects.find(reference).await.map_err(|error| store_status(&error))?;
    let project = project.filter(|project| caller.sees(&project.id));
    project.inspect(|project| photon_runtime::audit::current().set_project(&project.id)).ok_or_else(|| {
        not_found("project", format!("there is no project {reference:?}; see: photon project list"))
    })
}

/// The change that stores an access key, unless its ID is in use.
fn key_creation(id: &str, record: &AccessKeyRecord) -> Result<Change, Status> {
    let key = keys::access_key(id);
    let value = metadata_store::encode(record).map_err(|error| store_status(&error))?;
    Ok(Change {
        compares: vec![Compare { key: key.clone(), version: Version::ABSENT }],
        writes: vec![Write::Put { key, value }],
        ..Change::default()
    })
}

fn key_scope(bucket: &str, prefix: &str, lifetime_s: u64) -> Result<KeyScope, Status> {
    if bucket.is_empty() && !prefix.is_empty() {
        return Err(invalid_field("prefix", "requires a bucket"));
    }
    let is_pattern = |entry: &str| {
        let is_allowed =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-*".contains(&byte);
        (1..=BUCKET_NAME_BYTES_MAX).contains(&entry.len()) && entry.bytes().all(is_allowed)
    };
    let is_list = bucket.contains([',', '*']);
    if is_list && (bucket.split(',').count() > SCOPE_BUCKETS_MAX || !bucket.split(',').all(is_pattern)) {
        let description = format!(
            "expected up to {SCOPE_BUCKETS_MAX} names or patterns with *, separated by commas, such as photos,logs-*"
        );
        return Err(invalid_field("bucket", description));
    }
    if prefix.len() > PREFIX_BYTES_MAX || prefix.ends_with('*') {
        return Err(invalid_field(
            "prefix",
            "expected the literal start of object keys, at most 1024 bytes, without a wildcard",
        ));
    }
    if lifetime_s > LIFETIME_S_MAX {
        return Err(invalid_field("lifetime_s", "expected at most 100 years"));
    }
    Ok(KeyScope {
        bucket: Some(bucket.to_owned()).filter(|bucket| !bucket.is_empty()),
        prefix: prefix.to_owned(),
        expires_unix_ms: (lifetime_s > 0).then(|| clock::unix_ms() + lifetime_s * 1_000),
        is_append_only: false,
    })
}

/// Fails if a required field is empty.
fn require_field(field: &str, value: &str) -> Result<(), Status> {
    if value.is_empty() { Err(invalid_field(field, "required")) } else { Ok(()) }
}

fn new_key_id(prefix: &str) -> String {
    format!("{prefix}{}", random_string(ID_ALPHABET, ID_CHARS - prefix.len()))
}

/// Whether an ID has the format of this service's access keys or sessions.
pub(crate) fn is_generated_key_id(id: &str) -> bool {
    let random = id.strip_prefix("PK").or_else(|| id.strip_prefix("PS"));
    id.len() == ID_CHARS
        && random.is_some_and(|random| random.bytes().all(|byte| ID_ALPHABET.contains(&byte)))
}

fn new_secret() -> String {
    random_string(b"abcdefghijkmnpqrstuvwxyz23456789", SECRET_CHARS)
}

/// Whether the caller's lists include a project's resources.
fn is_listed(caller: &Caller, project: &str) -> bool {
    project != SYSTEM_PROJECT && caller.sees(project)
}

/// Generates a random string. An alphabet of 32 characters avoids modulo bias.
fn random_string(alphabet: &[u8; 32], chars: usize) -> String {
    let random = std::iter::repeat_with(rand::random::<u8>);
    random.map(|byte| char::from(alphabet[usize::from(byte % 32)])).take(chars).collect()
}

/// Authorizes a cluster-wide operation, which only operators may perform.
fn authorize_operator<T>(request: &Request<T>, action: Action) -> Result<(), Status> {
    Ok(authorize(principal(request)?, action, &Resource::Disks)?)
}

fn store_status(error: &StoreError) -> Status {
    match error.is_transient() {
        true => Status::unavailable(chain(error).to_string()),
        false => Status::internal(chain(error).to_string()),
    }
}

/// Parses pagination fields into a limit and a continuation token.
fn parse_page(page_size: u32, page_token: String) -> Result<(usize, Option<Token>), Status> {
    let token = Some(page_token).filter(|token| !token.is_empty()).map(|token| token.parse::<Token>());
    let token = token.transpose().map_err(|error| invalid_field("page_token", error))?;
    let limit = if page_size == 0 { PAGE_MAX } else { page_size.min(PAGE_MAX) };
    Ok((usize::try_from(limit).unwrap_or(usize::MAX), token))
}

fn commit_status(error: &CommitError) -> Status {
    match error {
        CommitError::Conflict(_) => Status::aborted("conflict with a concurrent change; try again"),
        CommitError::OverBudget(error) => Status::resource_exhausted(error.to_string()),
        CommitError::Full(full) => Status::resource_exhausted(full.to_string()),
        CommitError::ProjectLimit(
            error @ (QuotaError::TooMany { .. }
            | QuotaError::TooManyForViewers { .. }
            | QuotaError::TooManyWebhooks
            | QuotaError::TooManyImports(_)),
        ) => Status::resource_exhausted(error.to_string()),
        CommitError::ProjectLimit(error) => Status::failed_precondition(error.to_string()),
        CommitError::Store(error) => store_status(error),
    }
}

#[tonic::async_trait]
impl AccessKeys for Api {
    async fn create_access_key(
        &self,
        request: Request<CreateAccessKeyRequest>,
    ) -> Result<Response<CreateAccessKeyResponse>, Status> {
        let creator = self.admit_creator(&request, key_action(request.get_ref().is_read_only))?;
        self.create_key(&creator, request.into_inner(), None).await
    }

    async fn create_scoped_access_key(
        &self,
        request: Request<CreateScopedAccessKeyRequest>,
    ) -> Result<Response<CreateAccessKeyResponse>, Status> {
        let creator = self.admit_creator(&request, key_action(request.get_ref().is_read_only))?;
        let CreateScopedAccessKeyRequest { project, comment, is_read_only, bucket, prefix, lifetime_s } =
            request.into_inner();
        let scope = key_scope(&bucket, &prefix, lifetime_s)?;
        if bucket.is_empty() && lifetime_s == 0 && !is_read_only {
            return Err(Status::invalid_argument(
                "at least one of is_read_only, bucket and lifetime_s is required",
            ));
        }
        self.check_scope(&creator.caller, &scope).await?;
        self.create_key(&creator, CreateAccessKeyRequest { project, comment, is_read_only }, Some(scope))
            .await
    }

    async fn list_access_keys(
        &self,
        request: Request<ListAccessKeysRequest>,
    ) -> Result<Response<ListAccessKeysResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListAccessKeysRequest { page_size, page_token } = request.into_inner();
        let is_visible = |entry: &Record| Ok(is_listed(&caller, &entry.decode::<AccessKeyRecord>()?.project));
        let store = &self.objects.store;
        let page = parse_page(page_size, page_token)?;
        let page = visibility::page(store, keys::ACCESS_KEYS, page, is_visible).await;
        let (entries, next_page_token) = page.map_err(|error| store_status(&error))?;
        let keys: Result<_, _> = entries.iter().map(|entry| self.describe_key(entry)).collect();
        let keys = keys.map_err(|error| store_status(&error))?;
        Ok(Response::new(ListAccessKeysResponse { keys, next_page_token }))
    }

    async fn update_access_key(
        &self,
        request: Request<UpdateAccessKeyRequest>,
    ) -> Result<Response<AccessKey>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let UpdateAccessKeyRequest { id, comment } = request.into_inner();
        validate_comment(&comment)?;
        let (mut entry, record) = self.changeable_key(&caller, &id).await?;
        let update = async {
            entry.value =
                metadata_store::rewrite(&entry.key, &AccessKeyRecord { comment, ..record }, &entry.value)?;
            self.objects.store.compare_and_set(&entry.key, entry.version, entry.value.clone()).await?;
            self.describe_key(&entry)
        };
        match update.await {
            Err(StoreError::Conflict(_)) => Err(Status::aborted("the key has just changed; try again")),
            result => result.map(Response::new).map_err(|error| store_status(&error)),
        }
    }

    async fn delete_access_key(
        &self,
        request: Request<DeleteAccessKeyRequest>,
    ) -> Result<Response<DeleteAccessKeyResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let (entry, _) = self.changeable_key(&caller, &request.get_ref().id).await?;
        access_keys::delete(&self.objects, entry).await.map_err(|error| commit_status(&error))?;
        Ok(Response::new(DeleteAccessKeyResponse {}))
    }

    async fn get_signing_key(
        &self,
        request: Request<GetSigningKeyRequest>,
    ) -> Result<Response<GetSigningKeyResponse>, Status> {
        self.signing_key(request).await
    }
}

#[cfg(test)]
mod tests;
