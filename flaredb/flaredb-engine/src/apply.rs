//! Applies commands to the state machine.
//!
//! A rejected command changes nothing. The rejection is a normal response, and is identical on every replica.

mod admin;
mod eventual;
mod expiry;
mod idempotency;
mod moves;
mod quotas;
mod strong;

use std::sync::Arc;

use bytes::Bytes;
use flaredb_proto::v1::{
    Conflict, Conflicts, ExpiryCommand, FlareRequest, FlareResponse, NamespaceMode, QuotaCommand, Refused,
    flare_request::Command, flare_response::Outcome, refused::Reason,
};
use prost::Message as _;

use crate::{
    EngineError, NamespaceId, NamespaceInfo,
    batch::Batch,
    growth::{Growth, Size},
    transaction::Transaction,
};

/// The error message for a write that reuses the idempotency id of a different write.
pub const REUSED_IDEMPOTENCY_ID: &str = "an idempotency id that a different request has used";

pub(crate) type CommandResult = Result<Outcome, CommandError>;

/// Why a command had no effect.
#[derive(Debug)]
pub(crate) enum CommandError {
    /// The command is not valid in the current state.
    Refused(Refused),
    /// One or more compares failed.
    Conflicts(Vec<Conflict>),
    /// The state cannot be read; the replica stops.
    Fatal(EngineError),
}

impl From<EngineError> for CommandError {
    fn from(error: EngineError) -> Self {
        Self::Fatal(error)
    }
}

pub(crate) fn rejection(reason: Reason, message: impl Into<String>) -> CommandError {
    CommandError::Refused(Refused { reason: reason.into(), message: message.into() })
}

/// Applies one encoded [`FlareRequest`]. Keys and values reference the entry's buffer without copying.
pub(crate) fn apply_request(
    transaction: &mut Transaction<'_>,
    index: u64,
    command: &Bytes,
) -> Result<FlareResponse, EngineError> {
    let request = FlareRequest::decode(command.clone());
    let request = request.map_err(|source| EngineError::Command { index, source })?;
    let result = match request.command {
        Some(command) => dispatch(transaction, command),
        None => dispatch_newer(transaction, index, command),
    };
    let outcome = match result {
        Ok(outcome) => outcome,
        Err(CommandError::Refused(details)) => Outcome::Refused(details),
        Err(CommandError::Conflicts(conflicts)) => Outcome::Conflicts(Conflicts { conflicts }),
        Err(CommandError::Fatal(error)) => return Err(error),
    };
    Ok(FlareResponse { outcome: Some(outcome) })
}

fn dispatch(transaction: &mut Transaction<'_>, command: Command) -> CommandResult {
    let region = transaction.region;
    match command {
        Command::CasPut(put) => strong::put(transaction, put),
        Command::CasDelete(delete) => strong::delete(transaction, delete),
        Command::CasCommit(commit) => strong::commit(transaction, commit, &[]),
        Command::KvPut(put) => eventual::put(&mut transaction.batch, put),
        Command::KvDelete(delete) => eventual::delete(&mut transaction.batch, delete),
        Command::CreateNamespace(create) => admin::create(transaction, create),
        Command::DeleteNamespace(delete) => admin::delete(&mut transaction.batch, region, &delete.name),
        Command::CompactHistory(compact) => strong::compact(transaction, &compact),
        Command::CollectTombstones(collect) => eventual::collect_tombstones(transaction, &collect),
        Command::RestoreRecords(restore) => admin::restore(transaction, &restore),
        Command::BeginImport(begin) => moves::begin(transaction, begin),
        Command::Import(import) => moves::import(transaction, import),
        Command::EndImport(end) => moves::end(transaction, &end),
        Command::Leave(leave) => moves::leave(transaction, leave),
        // Audits concern replicas, not the state, so the caller filters them out before `apply`.
        Command::AuditState(_) | Command::AuditVerdict(_) => {
            Err(rejection(Reason::Invalid, "an audit in the middle of a batch"))
        }
    }
}

/// Applies a command that [`FlareRequest`] has no field for.
fn dispatch_newer(transaction: &mut Transaction<'_>, index: u64, command: &Bytes) -> CommandResult {
    if let Ok(QuotaCommand { change: Some(change) }) = QuotaCommand::decode(command.clone()) {
        return quotas::apply(transaction, change);
    }
    match ExpiryCommand::decode(command.clone()) {
        Ok(command) if command != ExpiryCommand::default() => expiry::apply(transaction, command),
        _ => Err(EngineError::UnknownCommand { index }.into()),
    }
}

/// Looks up a namespace by id and checks its mode.
fn require_namespace(
    batch: &Batch<'_>,
    id: u32,
    mode: NamespaceMode,
) -> Result<Arc<NamespaceInfo>, CommandError> {
    let info = batch.table.get(NamespaceId(id)).cloned();
    let info = info.ok_or_else(|| rejection(Reason::NoSuchNamespace, format!("namespace {id}")))?;
    if info.mode != mode {
        return Err(rejection(Reason::WrongMode, info.name.clone()));
    }
    Ok(info)
}

/// Rejects a key that lacks the namespace's required prefix.
fn check_key_prefix(info: &NamespaceInfo, key: &[u8]) -> Result<(), CommandError> {
    if key.starts_with(&info.key_prefix) {
        return Ok(());
    }
    Err(rejection(Reason::OutsideKeyPrefix, format!("{:?}", String::from_utf8_lossy(key))))
}

/// Returns the namespace's size after `growth`. Rejects an increase that exceeds the quota.
fn check_quota(growth: Growth, info: &NamespaceInfo) -> Result<Size, CommandError> {
    let size = growth.resulting_size(info);
    if growth.keys > 0 && info.keys_max > 0 && size.keys > info.keys_max {
        return Err(rejection(Reason::QuotaExceeded, format!("keys: {} of {}", size.keys, info.keys_max)));
    }
    if growth.bytes > 0 && info.bytes_max > 0 && size.bytes > info.bytes_max {
        return Err(rejection(Reason::QuotaExceeded, format!("bytes: {} of {}", size.bytes, info.bytes_max)));
    }
    Ok(size)
}
