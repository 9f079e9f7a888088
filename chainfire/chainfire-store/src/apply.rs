//! Applies commands to the state machine.
//!
//! A command is fully validated before it writes anything. After that, only a storage error can make it fail.

mod admin;
mod gates;
mod keys;
mod leases;
mod permissions;
mod roles;
mod txn;
mod users;

use std::sync::Arc;

use bytes::Bytes;
use flaredb_engine::{EngineError, NamespaceId, Transaction, revision_skip};
use prost::Message as _;

use crate::{
    Auth, StoreError,
    internal::{Caller, Command, Outcome, Settings, command::Request, outcome},
    number::{signed, unsigned},
    refusal::CORRUPT,
    rows,
    store::{FIRST_REVISION, KEYS, is_corrupt},
    view::ApplyView,
};

pub(crate) use admin::MEMBERS_MAX;
pub use leases::LEASE_KEYS_MAX;
pub(crate) use leases::{LEASES_MAX, TTL_MAX_S, TTL_MIN_S};
pub(crate) use roles::ROLES_MAX;
pub(crate) use users::USERS_MAX;

/// The result of applying a command.
type ApplyResult = Result<outcome::Outcome, StoreError>;

/// State cached across a batch of commands.
pub(crate) struct ApplyBatch {
    /// `None` before the first command.
    settings: Option<(NamespaceId, Settings)>,
    auth: Arc<Auth>,
    key_limit: usize,
}

impl ApplyBatch {
    pub(crate) fn new(auth: Arc<Auth>, key_limit: usize) -> Self {
        Self { settings: None, auth, key_limit }
    }

    /// Returns the final auth state and settings. The settings are `None` if no command was applied.
    pub(crate) fn finish(self) -> (Arc<Auth>, Option<Settings>) {
        (self.auth, self.settings.map(|(_, settings)| settings))
    }

    pub(crate) fn apply(
        &mut self,
        transaction: &mut Transaction<'_>,
        index: u64,
        command: &Bytes,
    ) -> Result<Outcome, EngineError> {
        let (keys, settings) = match &mut self.settings {
            Some((keys, settings)) => (*keys, settings),
            unloaded => {
                let (keys, settings) = unloaded.insert(load_state(transaction, &mut self.auth)?);
                (*keys, settings)
            }
        };
        let mut context = ApplyContext {
            transaction,
            keys,
            index,
            settings,
            auth: &mut self.auth,
            key_limit: self.key_limit,
        };
        if let Some(gap) = revision_skip::gap(command) {
            context.settings.skip(signed(context.revision()), signed(gap));
            context.save_settings();
            return Ok(Outcome { outcome: Some(context.done()) });
        }
        let command = Command::decode(command.clone());
        let command = command.map_err(|source| EngineError::Command { index, source })?;
        let request = command.request.ok_or(EngineError::UnknownCommand { index })?;
        let outcome = match context.dispatch(&command.caller.unwrap_or_default(), request) {
            Ok(outcome) => outcome,
            Err(StoreError::Refused(refusal)) => outcome::Outcome::Refused(refusal.into()),
            Err(StoreError::Engine(error)) => return Err(error),
            Err(StoreError::Installing) => return Err(EngineError::Corrupt { what: "order of commands" }),
        };
        Ok(Outcome { outcome: Some(outcome) })
    }
}

/// Loads the settings and auth state for the first command of a batch.
fn load_state(
    transaction: &mut Transaction<'_>,
    auth: &mut Arc<Auth>,
) -> Result<(NamespaceId, Settings), EngineError> {
    let keys = transaction.ensure_namespace(KEYS, FIRST_REVISION)?;
    let settings: Settings = rows::decode(transaction.aux(keys, rows::SETTINGS)?)?;
    if !auth.is_current(&settings) {
        let read = |(start, end): (Vec<u8>, Vec<u8>), limit| transaction.aux_rows(keys, &start, &end, limit);
        let users = read(rows::users(), USERS_MAX)?;
        let roles = read(rows::roles(), ROLES_MAX)?;
        *auth = Arc::new(Auth::from_rows(&settings, users, roles)?);
    }
    Ok((keys, settings))
}

/// The context in which one command is applied.
pub(crate) struct ApplyContext<'a, 'b> {
    pub(crate) transaction: &'a mut Transaction<'b>,
    pub(crate) keys: NamespaceId,
    /// The command's log index.
    pub(crate) index: u64,
    pub(crate) settings: &'a mut Settings,
    pub(crate) auth: &'a mut Arc<Auth>,
    /// The number of keys that the command may delete or read: [`LEASE_KEYS_MAX`], except in tests.
    pub(crate) key_limit: usize,
}

impl<'b> ApplyContext<'_, 'b> {
    fn dispatch(&mut self, caller: &Caller, request: Request) -> ApplyResult {
        match request {
            Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::Compaction(_)
            | Request::LeaseGrant(_)
            | Request::LeaseRevoke(_)
                if is_corrupt(self.settings) =>
            {
                Err(CORRUPT.into())
            }
            Request::Put(put) => self.put(caller, &put),
            Request::DeleteRange(delete) => self.delete_range(caller, &delete),
            Request::Txn(txn) => self.txn(caller, &txn),
            Request::Compaction(compaction) => self.compact(compaction.revision),
            Request::Free(_) => self.free(),
            Request::Leap(leap) => self.bump_revision(leap.goes_on_at),
            Request::LeaseGrant(grant) => self.grant(&grant),
            Request::LeaseRevoke(revoke) => self.revoke(caller, revoke.id),
            Request::LeaseExpire(expire) => self.expire(&expire),
            Request::BeginTerm(begin) => self.begin_term(begin.term),
            Request::LeaseCheckpoint(checkpoint) => self.checkpoint(&checkpoint),
            Request::Alarm(alarm) => self.alarm(caller, &alarm),
            Request::Member(member) => self.member(&member),
            Request::ForgetMember(forget) => self.forget_member(forget.id),
            request => self.change_auth(caller, request),
        }
    }

    /// The current revision, including earlier commands in the batch.
    fn revision(&self) -> u64 {
        self.transaction.namespace(self.keys).map_or(FIRST_REVISION, |info| info.revision)
    }

    fn done(&self) -> outcome::Outcome {
        outcome::Outcome::Done(signed(self.revision()))
    }

    fn view<'s>(&'s mut self, unfinished: Option<u64>) -> ApplyView<'s, 'b> {
        ApplyView { transaction: self.transaction, keys: self.keys, unfinished }
    }

    /// Starts the next revision, skipping the revision gap after a restore.
    fn begin_revision(&mut self) -> Result<flaredb_engine::Revision, EngineError> {
        let last_skipped = unsigned(self.settings.goes_on_at.saturating_sub(1).max(0));
        if self.revision() < last_skipped {
            self.transaction.skip_to(self.keys, last_skipped);
        }
        let info = self.transaction.namespace(self.keys);
        Ok(self.transaction.begin(info.ok_or(EngineError::Corrupt { what: "namespace of keys" })?))
    }

    pub(crate) fn save_settings(&mut self) {
        self.transaction.put_aux(self.keys, rows::SETTINGS, self.settings.encode_to_vec());
    }
}
