//! `Maintenance`: saving a consistent snapshot, restoring it into a new cluster, state hashes and node
//! diagnostics.
//!
//! A snapshot is streamed as it is read and restored with one proposal per chunk, so neither direction holds
//! more than a few chunks in memory. Each chunk has a sequence number and a checksum: a missing, repeated or
//! corrupt chunk aborts the restore. A cluster that already has namespaces rejects the restore before
//! anything is written. Restored data becomes visible with the last chunk, so a failed restore exposes
//! nothing and can be restarted. Starting a restore aborts any that is still in progress.
//!
//! The namespaces of projects are an exception: if the snapshot has none, they stay and keep serving.
//!
//! Clients may hold revisions that are newer than the backup. [`Renewal`] invalidates them: the restored
//! cluster continues above every revision that the old cluster could have issued.

use std::pin::Pin;

use flaredb_client::idempotency_id;
use flaredb_engine::{Chunk, EngineError, Renewal, Snapshot};
use flaredb_node::reads;
use flaredb_proto::v1::{
    ExamineRequest, ExamineResponse, RestoreRecords, RestoreSnapshotResponse, SaveSnapshotRequest,
    SnapshotChunk, StateHashRequest, StateHashResponse, flare_request::Command, flare_response::Outcome,
    maintenance_server::Maintenance, refused::Reason,
};
use futures::{Stream, stream};
use photon_runtime::Action;
use tonic::{Request, Response, Status, Streaming};

use super::{Api, diagnostics, spawn_blocking_read, state_hash};
use crate::{
    region::{self, Region},
    status::RequestError,
};

/// Larger chunks would delay other writes in the Raft log.
const CHUNK_BYTES_MAX: usize = 1 << 20;

type Chunks = Pin<Box<dyn Stream<Item = Result<SnapshotChunk, Status>> + Send>>;

#[tonic::async_trait]
impl Maintenance for Api {
    type SaveSnapshotStream = Chunks;

    async fn save_snapshot(&self, request: Request<SaveSnapshotRequest>) -> Result<Response<Chunks>, Status> {
        let region = self.authorize_cluster(&request, Action::Admin)?;
        self.quarantine.check().map_err(RequestError::from)?;
        region.read_index().await?;
        let snapshot = reads::lookup(|| region.state.snapshot()).await;
        let snapshot = snapshot.map_err(|error| RequestError::from_read_error("", error))?;
        let start = SaveState { snapshot, cursor: Some(Vec::new()), sequence: 0 };
        Ok(Response::new(Box::pin(stream::try_unfold(start, next_chunk))))
    }

    async fn restore_snapshot(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<RestoreSnapshotResponse>, Status> {
        let region = self.authorize_cluster(&request, Action::Admin)?;
        region.read_index().await?;
        if region.state.namespaces().iter().any(|namespace| namespace.project().is_none()) {
            return Err(not_empty_error().into());
        }
        let last_revision = reads::lookup(|| region.state.last_revision()).await;
        let last_revision = last_revision.map_err(|error| RequestError::from_read_error("", error))?;
        let renewal = Renewal::new(last_revision, region.state.format(), self.clock.corrected_wall_ms());
        Ok(Response::new(restore(region, renewal, request.into_inner()).await?))
    }

    async fn state_hash(
        &self,
        request: Request<StateHashRequest>,
    ) -> Result<Response<StateHashResponse>, Status> {
        self.authorize_cluster(&request, Action::Admin)?;
        Ok(Response::new(state_hash::state_hash(self).await?))
    }

    async fn examine(&self, request: Request<ExamineRequest>) -> Result<Response<ExamineResponse>, Status> {
        self.authorize_cluster(&request, Action::Admin)?;
        Ok(Response::new(diagnostics::examine(self).await?))
    }
}

/// The state of a `SaveSnapshot` stream.
struct SaveState {
    snapshot: Snapshot,
    cursor: Option<Vec<u8>>,
    sequence: u64,
}

async fn next_chunk(mut state: SaveState) -> Result<Option<(SnapshotChunk, SaveState)>, Status> {
    let Some(cursor) = state.cursor.take() else { return Ok(None) };
    let sequence = state.sequence;
    let read = move || Ok((snapshot_chunk(&state.snapshot, &cursor, sequence)?, state.snapshot));
    let ((chunk, cursor), snapshot) = spawn_blocking_read("", read).await?;
    Ok(Some((chunk, SaveState { snapshot, cursor, sequence: sequence + 1 })))
}

/// Reads the chunk at `cursor`, and returns it with the cursor of the next one. Blocks.
pub(crate) fn snapshot_chunk(
    snapshot: &Snapshot,
    cursor: &[u8],
    sequence: u64,
) -> Result<(SnapshotChunk, Option<Vec<u8>>), EngineError> {
    let Chunk { data, next } = snapshot.read(cursor, CHUNK_BYTES_MAX)?;
    Ok((SnapshotChunk { sequence, crc32: crc32fast::hash(&data), last: next.is_none(), data }, next))
}

async fn restore(
    region: &Region,
    mut renewal: Renewal,
    mut chunks: Streaming<SnapshotChunk>,
) -> Result<RestoreSnapshotResponse, Status> {
    let restore_id = idempotency_id();
    let mut expected = 0;
    let mut records = 0;
    loop {
        let chunk = chunks
            .message()
            .await?
            .ok_or_else(|| invalid_chunk(expected, "the stream ended before the last chunk"))?;
        validate_chunk(&chunk, expected)?;
        let last = chunk.last;
        let rows = renewal.rows(&chunk.data);
        let rows = rows.map_err(|error| invalid_chunk(expected, &error.to_string()))?;
        let rows = RestoreRecords { rows, last, first: expected == 0, restore_id: restore_id.clone() };
        records += restore_rows(region, rows).await?;
        expected += 1;
        if last {
            let namespaces = u64::try_from(region.state.namespaces().len()).unwrap_or(u64::MAX);
            return Ok(RestoreSnapshotResponse { records, namespaces });
        }
    }
}

async fn restore_rows(region: &Region, rows: RestoreRecords) -> Result<u64, RequestError> {
    match region.propose(Command::RestoreRecords(rows)).await? {
        Outcome::Done(records) => Ok(records),
        Outcome::Refused(refused) if refused.reason() == Reason::NotEmpty => Err(not_empty_error()),
        Outcome::Refused(refused) => Err(region::command_error("", &refused)),
        _ => Err(region::unexpected_outcome("a restore")),
    }
}

fn not_empty_error() -> RequestError {
    let message = "this cluster has namespaces already: restore into a new cluster, or delete them first";
    RequestError::FailedPrecondition(message.to_owned())
}

fn validate_chunk(chunk: &SnapshotChunk, expected: u64) -> Result<(), RequestError> {
    if chunk.sequence != expected {
        return Err(invalid_chunk(expected, "wrong sequence number"));
    }
    if chunk.data.len() > CHUNK_BYTES_MAX * 2 {
        return Err(invalid_chunk(expected, "it exceeds the maximum chunk size"));
    }
    if crc32fast::hash(&chunk.data) != chunk.crc32 {
        return Err(invalid_chunk(expected, "its checksum does not match"));
    }
    Ok(())
}

fn invalid_chunk(sequence: u64, problem: &str) -> RequestError {
    RequestError::invalid(
        "chunks",
        format!("chunk {sequence}: {problem}"),
        "the chunks of SaveSnapshot, whole and in order",
    )
}
