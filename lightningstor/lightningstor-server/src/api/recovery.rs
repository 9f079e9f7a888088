//! The operator API through which backups read object data, and restores put it back.

use lightningstor_extents::{BLOCK_BYTES_MAX, DataId};
use lightningstor_policy::Policy;
use lightningstor_proto::v1::{
    DataBlock, DataReservation, FindLostDataRequest, FindLostDataResponse, PreserveVersionRequest,
    PreserveVersionResponse, ReadDataResponse, RestoreBucketRequest, RestoreBucketResponse,
    RestoreVersionRequest, RestoreVersionResponse, SavedVersion, WriteDataRequest, WriteDataResponse,
    recovery_server::Recovery,
};
use metadata_store::{Compare, MetadataStore as _, Version, Write};
use photon_projects::{Projects, SYSTEM_PROJECT};
use photon_runtime::{
    Action,
    advice::{invalid_field, invalid_request},
    errors::chain,
};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{authorize_operator, buckets, commit_status, store_status};
use crate::{
    accounting::quotas::Quota,
    background::{doctor::Doctor, system},
    metadata::{
        head::{Head, StoredCode},
        keys,
        records::{BucketRecord, GarbageRecord},
    },
    objects::{ObjectError, Objects, PART_NUMBER_MAX, Restored, Saved},
    storage::{
        blocks::{Block, BlockError},
        data::{Manifest, Reservation},
        shards::MANIFEST_BLOCK_NUMBER,
    },
};

const PROBED_BLOCKS_MAX: usize = 4_000;
const VERIFIED_BLOCKS_MAX: usize = 4;

type Reply<T> = Result<Response<T>, Status>;

/// Implements the `Recovery` gRPC service.
#[derive(Debug)]
pub(crate) struct RecoveryApi {
    pub(crate) objects: Objects,
    pub(crate) projects: Projects,
    pub(crate) doctor: Doctor,
}

impl RecoveryApi {
    fn admit<T>(&self, request: Request<T>) -> Result<T, Status> {
        authorize_operator(&request, Action::Admin)?;
        // Until the disks are known, all data would appear lost.
        if self.objects.data.blocks().disks().cluster().view().disks.is_empty() {
            return Err(Status::unavailable("no disk has joined the cluster yet"));
        }
        Ok(request.into_inner())
    }

    async fn load_reservation(&self, ticket: DataReservation, head: &Head) -> Result<Reservation, Status> {
        let invalid = || invalid_field("reservation", "expected the value of the previous response");
        keys::due_unix_s(&ticket.key).ok_or_else(invalid)?;
        let code = StoredCode::try_from(ticket.code).map_err(|_unknown| invalid())?;
        let record = self.objects.store.get(&ticket.key, Version::ABSENT).await;
        let intent = Compare { key: ticket.key, version: Version(ticket.version) };
        // Without the record, the version was either added by an earlier call, or its commit fails.
        let Some(record) = record.map_err(|error| store_status(&error))? else {
            let intent = Compare { version: Version(ticket.version.max(1)), ..intent };
            return Ok(Reservation { intent, ids: Vec::new(), code });
        };
        let garbage: GarbageRecord = record.decode().map_err(|error| store_status(&error))?;
        if !garbage.is_pending || garbage.data.len() != head.details.stored.len() {
            return Err(invalid());
        }
        Ok(Reservation { intent, ids: garbage.ids(), code })
    }

    /// Returns false if the project already has the bucket.
    async fn insert_bucket(
        &self,
        request: &RestoreBucketRequest,
        record: &mut BucketRecord,
        quota: Option<Write>,
    ) -> Result<bool, ObjectError> {
        let mut change = self.objects.rebind_webhooks(record).await?;
        change.writes.extend(quota);
        // The saved envelope names the project file that owns the bucket. A copy belongs to none.
        let value = match request.bucket == request.saved_name {
            true => metadata_store::rewrite("record", record, &request.record)?,
            false => metadata_store::encode(record)?,
        };
        self.objects.insert_bucket(&request.bucket, &record.project, value, change).await
    }

    /// Returns whether the project has the bucket. Fails if the name is not available to it.
    async fn owns_name(&self, name: &str, project: &str) -> Result<bool, Status> {
        let catalog = &self.objects.catalog;
        let existing = catalog.fetch_bucket(name).await.map_err(|error| store_status(&error))?;
        if existing.as_ref().is_some_and(|bucket| bucket.record.project == project) {
            return Ok(true);
        }
        let reserved = system::find_bucket(catalog, name).await.map_err(|error| store_status(&error))?;
        match existing.or(reserved) {
            Some(_) => Err(object_status(&ObjectError::BucketNameTaken(name.to_owned()))),
            None => Ok(false),
        }
    }
}

fn parse_block(block: &DataBlock) -> Result<Block, Status> {
    let data = block.data_id[..].try_into().ok().map(DataId);
    let code = StoredCode::try_from(block.code).ok();
    let bytes = block.bytes as usize;
    let is_in_range = block.number < MANIFEST_BLOCK_NUMBER && (1..=BLOCK_BYTES_MAX).contains(&bytes);
    let (data, code) = data.zip(code).filter(|_| is_in_range).ok_or_else(|| {
        invalid_field(
            "block",
            "expected a 16-byte ID, a number below 16,777,215, a code of 0 to 2, and 1 byte to 4 MiB",
        )
    })?;
    Ok(Block { data, number: block.number, code: code.into(), bytes })
}

fn parse_head(version: &SavedVersion) -> Result<Head, Status> {
    if version.key.is_empty() || !s3s::path::check_key(&version.key) {
        return Err(invalid_field("key", "expected 1 to 1024 bytes"));
    }
    let head = Head::decode(&version.head).ok();
    head.filter(|head| head.details.stored.len() <= PART_NUMBER_MAX.into())
        .ok_or_else(|| invalid_field("head", "expected the record of an object version"))
}

/// Returns the record of a new bucket with the saved settings. Its replication is not restored, because the
/// target may hold newer objects. A copy under another name has no subscriptions.
fn new_bucket_record(request: &RestoreBucketRequest) -> Result<BucketRecord, Status> {
    let RestoreBucketRequest { bucket, saved_name, .. } = request;
    let mut record: BucketRecord = metadata_store::decode("record", &request.record)
        .map_err(|error| invalid_request("record", chain(&error).to_string()))?;
    // The system bucket may have a name that S3 does not accept.
    if record.project != SYSTEM_PROJECT && !s3s::path::check_bucket_name(bucket) {
        return Err(invalid_request("bucket", format!("{bucket:?} is not a valid bucket name")));
    }
    if let Some(policy) = &mut record.policy {
        for end in ['"', '/', '\\', '*'] {
            *policy = policy.replace(&format!(":::{saved_name}{end}"), &format!(":::{bucket}{end}"));
        }
        Policy::parse(policy, bucket).map_err(|error| {
            Status::failed_precondition(format!("the bucket's policy does not fit the new name: {error}"))
        })?;
    }
    if bucket != saved_name {
        record.subscriptions.clear();
    }
    Ok(BucketRecord { id: Uuid::now_v7(), replication: None, ..record })
}

fn block_status(error: &BlockError) -> Status {
    let message = chain(error).to_string();
    match error {
        BlockError::Full => Status::resource_exhausted(message),
        BlockError::NoDisks | BlockError::NoQuorum { .. } => {
            Status::unavailable(format!("{message}; see: photon storage disk list"))
        }
        _ => Status::data_loss(message),
    }
}

fn object_status(error: &ObjectError) -> Status {
    match error {
        ObjectError::BucketNameTaken(name) => Status::already_exists(format!(
            "the name {name} belongs to another project; choose one with `photon restore --as`"
        )),
        ObjectError::QuotaExceeded(..) => Status::resource_exhausted(error.to_string()),
        ObjectError::ObjectLockDisabled | ObjectError::ReservedKey | ObjectError::ClaimLost => {
            Status::failed_precondition(error.to_string())
        }
        error => buckets::object_status(error),
    }
}

#[tonic::async_trait]
impl Recovery for RecoveryApi {
    async fn read_data(&self, request: Request<DataBlock>) -> Reply<ReadDataResponse> {
        let block = parse_block(&self.admit(request)?)?;
        let blocks = self.objects.data.blocks();
        // A read would wait for the unresponsive disks, and delay the backup of all other objects.
        if !blocks.all_disks_respond() && self.doctor.find_lost(&[block], false).await == [true] {
            return Err(block_status(&BlockError::Lost { data: block.data, number: block.number }));
        }
        let data = blocks.read(block, 0..block.bytes).await;
        Ok(Response::new(ReadDataResponse { data: data.map_err(|error| block_status(&error))? }))
    }

    async fn find_lost_data(&self, request: Request<FindLostDataRequest>) -> Reply<FindLostDataResponse> {
        let FindLostDataRequest { blocks, verifies } = self.admit(request)?;
        let limit = if verifies { VERIFIED_BLOCKS_MAX } else { PROBED_BLOCKS_MAX };
        if blocks.len() > limit {
            return Err(invalid_field("blocks", format!("expected at most {limit}")));
        }
        let blocks = blocks.iter().map(parse_block).collect::<Result<Vec<_>, _>>()?;
        Ok(Response::new(FindLostDataResponse { is_lost: self.doctor.find_lost(&blocks, verifies).await }))
    }

    async fn write_data(&self, request: Request<WriteDataRequest>) -> Reply<WriteDataResponse> {
        let WriteDataRequest { block, data } = self.admit(request)?;
        let block = parse_block(&block.unwrap_or_default())?;
        if data.len() != block.bytes {
            let description = format!("{} bytes, expected {}", data.len(), block.bytes);
            return Err(invalid_field("data", description));
        }
        // An earlier attempt may have missed its quorum, so equal content is written again.
        let is_equal = |stored: &[u8]| {
            stored.strip_prefix(&data[..]).is_some_and(|padding| padding.iter().all(|byte| *byte == 0))
        };
        if self.doctor.find_lost(&[block], false).await == [false]
            && let Ok(stored) = self.objects.data.blocks().read_whole_block(block.shard(0)).await
            && !is_equal(&stored)
        {
            return Err(Status::already_exists("the block exists with other content"));
        }
        self.objects.data.write_raw(block, &data).await.map_err(|error| block_status(&error))?;
        Ok(Response::new(WriteDataResponse {}))
    }

    async fn restore_bucket(&self, request: Request<RestoreBucketRequest>) -> Reply<RestoreBucketResponse> {
        let request = self.admit(request)?;
        let mut record = new_bucket_record(&request)?;
        if self.owns_name(&request.bucket, &record.project).await? {
            return Ok(Response::new(RestoreBucketResponse { existed: true }));
        }
        if record.project == SYSTEM_PROJECT {
            return Err(Status::failed_precondition("images can be restored only into the system bucket"));
        }
        if self.projects.find(&record.project).await.map_err(|error| store_status(&error))?.is_none() {
            let message = format!("the bucket's project {} does not exist in this cloud", record.project);
            return Err(Status::failed_precondition(message));
        }
        let mut quota = None;
        if !request.quota_record.is_empty() {
            metadata_store::decode::<Quota>("quota_record", &request.quota_record)
                .map_err(|error| invalid_request("quota_record", chain(&error).to_string()))?;
            quota = Some(Write::Put { key: keys::quota(record.id), value: request.quota_record.clone() });
        }
        let mut is_new = true;
        if !request.is_trial {
            let result = self.insert_bucket(&request, &mut record, quota).await;
            is_new = result.map_err(|error| object_status(&error))?;
        }
        Ok(Response::new(RestoreBucketResponse { existed: !is_new }))
    }

    async fn restore_version(
        &self,
        request: Request<RestoreVersionRequest>,
    ) -> Reply<RestoreVersionResponse> {
        let RestoreVersionRequest { version, is_current, reservation } = self.admit(request)?;
        let version = version.unwrap_or_default();
        let head = parse_head(&version)?;
        let bucket = buckets::find(&self.objects, &version.bucket).await?;
        if bucket.record.project != version.project {
            return Err(object_status(&ObjectError::BucketNameTaken(version.bucket)));
        }
        let reservation = match reservation {
            Some(ticket) => Some(self.load_reservation(ticket, &head).await?),
            None => None,
        };
        let saved = Saved { key: &version.key, head: &head, is_current };
        let outcome = Box::pin(self.objects.restore_version(bucket, saved, reservation.as_ref())).await;
        let mut response = RestoreVersionResponse::default();
        match outcome.map_err(|error| object_status(&error))? {
            Restored::Superseded => response.is_superseded = true,
            Restored::Added { is_latest } => {
                response.is_added = true;
                response.is_superseded = is_current && !is_latest;
            }
            Restored::Present { head: existing, is_latest } => {
                response.is_superseded = is_current && !is_latest;
                if !head.details.stored.is_empty() && existing.has_same_blocks(&head) {
                    response.head = existing.encode();
                }
            }
            Restored::NeedsData => {
                self.doctor.check_copyable(&head).await?;
                let reservation = self.objects.data.reserve(&self.objects.commits, &head).await;
                let reservation = reservation.map_err(|error| commit_status(&error))?;
                response.head = reservation.relocate(&head).encode();
                response.reservation = Some(DataReservation {
                    key: reservation.intent.key,
                    version: reservation.intent.version.0,
                    code: reservation.code.into(),
                });
            }
        }
        Ok(Response::new(response))
    }

    async fn preserve_version(
        &self,
        request: Request<PreserveVersionRequest>,
    ) -> Reply<PreserveVersionResponse> {
        let PreserveVersionRequest { version, is_cancelled } = self.admit(request)?;
        let version = version.unwrap_or_default();
        let head = parse_head(&version)?;
        let SavedVersion { project, bucket, key, head: encoded } = version;
        let manifest = Manifest { project, bucket, key, head: encoded, upload: String::new() };
        let data = &self.objects.data;
        if is_cancelled {
            let result = data.delete_detached_manifest(&manifest, &head).await;
            result.map_err(|error| Status::unavailable(error.to_string()))?;
        } else {
            data.write_detached_manifest(manifest, &head).await.map_err(|error| block_status(&error))?;
        }
        Ok(Response::new(PreserveVersionResponse {}))
    }
}
