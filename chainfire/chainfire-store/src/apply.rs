//! Applies commands to the state machine.
//!
//! Whether a command is refused is found out before it writes anything; what then comes of it cannot fail but for a
//! broken disk.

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
    view::Applying,
};

pub(crate) use admin::MEMBERS_MAX;
pub use leases::LEASE_KEYS_MAX;
pub(crate) use leases::{LEASES_MAX, TTL_MAX_S, TTL_MIN_S};
pub(crate) use roles::ROLES_MAX;
pub(crate) use users::USERS_MAX;

/// What came of a command.
type Effect = Result<outcome::Outcome, StoreError>;

/// What a run of commands need not read again and again.
pub(crate) struct Run {
    /// `None` before the first command.
    settings: Option<(NamespaceId, Settings)>,
    auth: Arc<Auth>,
}

impl Run {
    pub(crate) fn new(auth: Arc<Auth>) -> Self {
        Self { settings: None, auth }
    }

    /// Users and settings as the run has left them; no settings if there was no command.
    pub(crate) fn end(self) -> (Arc<Auth>, Option<Settings>) {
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
            none => {
                let (keys, settings) = none.insert(begin(transaction, &mut self.auth)?);
                (*keys, settings)
            }
        };
        let mut work = Work { transaction, keys, index, settings, auth: &mut self.auth };
        if let Some(gap) = revision_skip::gap(command) {
            work.settings.skip(signed(work.revision()), signed(gap));
            work.save_settings();
            return Ok(Outcome { outcome: Some(work.done()) });
        }
        let command = Command::decode(command.clone());
        let command = command.map_err(|source| EngineError::Command { index, source })?;
        let request = command.request.ok_or(EngineError::UnknownCommand { index })?;
        let outcome = match work.dispatch(&command.caller.unwrap_or_default(), request) {
            Ok(outcome) => outcome,
            Err(StoreError::Refused(refusal)) => outcome::Outcome::Refused(refusal.into()),
            Err(StoreError::Engine(error)) => return Err(error),
            Err(StoreError::Installing) => return Err(EngineError::Corrupt { what: "order of commands" }),
        };
        Ok(Outcome { outcome: Some(outcome) })
    }
}

/// Reads what the first command of a run needs.
fn begin(
    transaction: &mut Transaction<'_>,
    auth: &mut Arc<Auth>,
) -> Result<(NamespaceId, Settings), EngineError> {
    let keys = transaction.ensure_namespace(KEYS, FIRST_REVISION)?;
    let settings: Settings = rows::decode(transaction.aux(keys, rows::SETTINGS)?)?;
    if !auth.is_of(&settings) {
        let read = |(start, end): (Vec<u8>, Vec<u8>), most| transaction.aux_rows(keys, &start, &end, most);
        let (users, roles) = (read(rows::users(), USERS_MAX)?, read(rows::roles(), ROLES_MAX)?);
        *auth = Arc::new(Auth::of_rows(&settings, users, roles)?);
    }
    Ok((keys, settings))
}

/// One command at work.
pub(crate) struct Work<'a, 'b> {
    pub(crate) transaction: &'a mut Transaction<'b>,
    pub(crate) keys: NamespaceId,
    /// Position of the command's entry.
    pub(crate) index: u64,
    pub(crate) settings: &'a mut Settings,
    pub(crate) auth: &'a mut Arc<Auth>,
}

impl<'b> Work<'_, 'b> {
    fn dispatch(&mut self, caller: &Caller, request: Request) -> Effect {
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
            Request::Leap(leap) => self.leap(leap.goes_on_at),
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

    /// The store's revision as the commands so far have left it.
    fn revision(&self) -> u64 {
        self.transaction.namespace(self.keys).map_or(FIRST_REVISION, |info| info.revision)
    }

    fn done(&self) -> outcome::Outcome {
        outcome::Outcome::Done(signed(self.revision()))
    }

    fn view<'s>(&'s mut self, unfinished: Option<u64>) -> Applying<'s, 'b> {
        Applying { transaction: self.transaction, keys: self.keys, unfinished }
    }

    /// Begins a revision: the next one, or where the gap behind a backup ends.
    fn begin(&mut self) -> Result<flaredb_engine::Revision, EngineError> {
        let passed = unsigned(self.settings.goes_on_at.saturating_sub(1).max(0));
        if self.revision() < passed {
            self.transaction.skip_to(self.keys, passed);
        }
        let info = self.transaction.namespace(self.keys);
        Ok(self.transaction.begin(info.ok_or(EngineError::Corrupt { what: "namespace of keys" })?))
    }

    pub(crate) fn save_settings(&mut self) {
        self.transaction.put_aux(self.keys, rows::SETTINGS, self.settings.encode_to_vec());
    }
}
