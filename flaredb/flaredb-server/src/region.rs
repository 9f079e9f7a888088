//! A region on this node: its replica of the state, its Raft group, and the rules for using the two together.
//!
//! Writes are Raft proposals, and the number in flight is bounded. Strong reads obtain a read index from the
//! group and then read the replica directly, so that they never queue behind applies. This module holds
//! per-region state only; node-wide state is in [`crate::node`].

mod write_group;

use std::{collections::BTreeMap, ops::Deref, sync::Arc};

use bytes::{Bytes, BytesMut};
use flaredb_engine::{
    Applied, EngineError, Entry, ExpiryTimer, NamespaceId, NamespaceInfo, REUSED_IDEMPOTENCY_ID, format,
};
use flaredb_node::{Commands, Host, Hosted, NotProposed, SpaceError, reads};
use flaredb_proto::{
    DEFAULT_NAMESPACE,
    v1::{
        Conflict, ExpiringCommit, ExpiryCommand, FlareRequest, FlareResponse, NamespaceMode, QuotaCommand,
        Refused, flare_request::Command, flare_response::Outcome, quota_command::Change, refused::Reason,
    },
};
use flaredb_raft::{ProposeError, ReadError, Role};
use prost::Message;

use crate::{
    budget::{self, Budget},
    default_namespace::{self, PLACEHOLDER},
    session::Session,
    status::{RequestError, mode_name},
};

/// The id of the first region, which currently holds all namespaces.
pub(crate) const FIRST_REGION: u64 = 1;

/// One region on this node.
#[derive(Debug)]
pub(crate) struct Region {
    hosted: Arc<Hosted>,
    pub(crate) budget: Budget,
}

impl Deref for Region {
    type Target = Hosted;

    fn deref(&self) -> &Hosted {
        &self.hosted
    }
}

/// Applies FlareDB's commands to a region's replica.
#[derive(Debug)]
pub(crate) struct FlareCommands(pub(crate) flaredb_engine::Region);

impl Commands for FlareCommands {
    fn state(&self) -> &flaredb_engine::Region {
        &self.0
    }

    fn apply(&self, entries: &[Entry<'_>], applied: Applied) -> Result<Vec<Bytes>, EngineError> {
        let responses = self.0.apply(entries, applied)?;
        let mut buffer = BytesMut::with_capacity(responses.iter().map(Message::encoded_len).sum());
        let encode = |response: &FlareResponse| {
            response.encode_raw(&mut buffer);
            buffer.split().freeze()
        };
        Ok(responses.iter().map(encode).collect())
    }

    fn prefetch(&self, entries: &[Entry<'_>]) {
        self.0.prefetch(entries);
    }

    fn is_heavy(&self, command: &[u8]) -> bool {
        is_compaction(command) || ExpiryTimer::is_command(command)
    }

    fn is_watched(&self) -> bool {
        self.0.has_woken_subscribers()
    }

    fn makes_room(&self, command: &[u8]) -> bool {
        if ExpiryTimer::is_command(command) {
            return true;
        }
        let command = FlareRequest::decode(command).ok().and_then(|request| request.command);
        command.is_some_and(|command| reclaims_space(&command) || budget::is_deletion(&self.0, &command))
    }

    /// Distinguishes FlareDB's data from ChainFire's: ChainFire's single Strong namespace has aux rows,
    /// FlareDB's have only those of expiring records, which start with `0xff`.
    fn owns_state(&self) -> bool {
        let is_flaredb_namespace = |info: &NamespaceInfo| {
            info.mode != NamespaceMode::Strong
                || self.0.aux_rows(info.id, &[], &[u8::MAX], 1).is_ok_and(|rows| rows.is_empty())
        };
        self.0.namespaces().iter().all(is_flaredb_namespace)
    }
}

/// The regions of this node, by id.
#[derive(Debug, Clone)]
pub(crate) struct Regions(BTreeMap<u64, Arc<Region>>);

impl Regions {
    pub(crate) fn new(regions: impl IntoIterator<Item = Arc<Region>>) -> Self {
        Self(regions.into_iter().map(|region| (region.id, region)).collect())
    }

    /// The region that holds a namespace. Today the first one holds all.
    pub(crate) fn for_namespace(&self, _name: &str) -> Result<&Arc<Region>, RequestError> {
        self.first()
    }

    /// The region that holds the namespaces' own records and the membership.
    pub(crate) fn first(&self) -> Result<&Arc<Region>, RequestError> {
        self.0
            .get(&FIRST_REGION)
            .ok_or_else(|| RequestError::Unavailable("this node hosts no region".to_owned()))
    }

    /// Iterates over the regions in id order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Region>> {
        self.0.values()
    }
}

/// How a command reaches the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    /// This node proposes it, or redirects the caller to the leader.
    Local,
    /// This node forwards it to the leader.
    Forward,
    /// This node proposes it, and forwards it if it has just lost its leadership or its lease.
    LocalFirst,
}

/// The outcome of a write.
#[derive(Debug)]
pub(crate) enum WriteOutcome {
    /// The write was applied at this revision (Strong) or with this timestamp (Eventual).
    Done(u64),
    /// At least one compare failed, and nothing was changed.
    Conflicts(Vec<Conflict>),
}

impl Region {
    /// Wraps a hosted region and adds FlareDB's space budget.
    pub(crate) fn new(hosted: Arc<Hosted>, host: &Host, namespace_bytes_max: u64) -> Self {
        Self {
            hosted,
            budget: Budget::new(Arc::clone(&host.disk), Arc::clone(&host.room), namespace_bytes_max),
        }
    }

    /// Returns the underlying hosted region, for background tasks.
    pub(crate) fn hosted(&self) -> &Arc<Hosted> {
        &self.hosted
    }

    /// Proposes a command and waits for its outcome.
    ///
    /// Only [`RequestError::Indeterminate`] leaves it unknown whether the command was applied.
    pub(crate) async fn propose(&self, command: Command) -> Result<Outcome, RequestError> {
        self.propose_via(Route::Local, command).await
    }

    /// Like [`Region::propose`], by the given route.
    pub(crate) async fn propose_via(&self, route: Route, command: Command) -> Result<Outcome, RequestError> {
        // Commands of the node and the operator have a share of their own, so that bulk writes cannot block them.
        self.submit(route, PLACEHOLDER, reclaims_space(&command), FlareRequest { command: Some(command) })
            .await
    }

    /// Proposes a command of an [`ExpiryTimer`]. It may use the disk's reserve, because expiry frees space.
    pub(crate) async fn propose_tick(&self, command: Bytes) -> Result<Outcome, RequestError> {
        decode_outcome(
            self.proposals.propose_for(PLACEHOLDER, true, command.len(), || command.clone()).await?,
        )
    }

    /// Proposes a change of quotas.
    pub(crate) async fn change_quota(&self, route: Route, change: Change) -> Result<Outcome, RequestError> {
        self.check_quota_support()?;
        self.submit(route, PLACEHOLDER, false, QuotaCommand { change: Some(change) }).await
    }

    /// Fails until every member can apply a [`QuotaCommand`].
    pub(crate) fn check_quota_support(&self) -> Result<(), RequestError> {
        if self.state.format() >= format::PROJECTS {
            return Ok(());
        }
        let reason = "budgets and quota changes wait until all FlareDB nodes are upgraded and reachable";
        Err(RequestError::Unavailable(reason.to_owned()))
    }

    async fn propose_in(
        &self,
        route: Route,
        namespace: &NamespaceInfo,
        command: Command,
        ttls_ms: &[u64],
    ) -> Result<Outcome, RequestError> {
        let admission = reads::lookup(|| self.budget.admit(&self.state, namespace, &command)).await;
        // The leader applies no budget to forwarded writes, so this node's decision is final for them.
        if admission.is_err() && route == Route::Local {
            self.check_leader()?;
        }
        let frees_space = admission?;
        match command {
            Command::CasCommit(commit) if ttls_ms.iter().any(|ttl_ms| *ttl_ms > 0) => {
                let commit = ExpiringCommit { commit: Some(commit), ttls_ms: ttls_ms.to_vec() };
                let request = ExpiryCommand { commit: Some(commit), ticks: Vec::new() };
                Box::pin(self.submit(route, namespace.id, false, request)).await
            }
            command => {
                self.submit(route, namespace.id, frees_space, FlareRequest { command: Some(command) }).await
            }
        }
    }

    async fn submit(
        &self,
        route: Route,
        share: NamespaceId,
        frees_space: bool,
        request: impl Message,
    ) -> Result<Outcome, RequestError> {
        let bytes = request.encoded_len();
        let encode = || request.encode_to_vec().into();
        if route != Route::Forward {
            match self.proposals.propose_for(share, frees_space, bytes, encode).await {
                Err(NotProposed::Failed(ProposeError::NotLeader { .. } | ProposeError::Unavailable))
                    if route == Route::LocalFirst =>
                {
                    // Without a leader, this fails while it is still certain that nothing was written.
                    Box::pin(self.read_index()).await?;
                }
                response => return decode_outcome(response?),
            }
        }
        let forwarding = self.proposals.propose_anywhere_for(share, frees_space, bytes, encode);
        decode_outcome(Box::pin(forwarding).await?)
    }

    /// Writes to a namespace of the given mode. `command` builds the command from the namespace's current id.
    pub(crate) async fn write(
        &self,
        route: Route,
        name: &str,
        mode: NamespaceMode,
        command: impl Fn(u32) -> Command,
    ) -> Result<WriteOutcome, RequestError> {
        self.write_with_ttls(route, name, mode, command, &[]).await
    }

    /// Like [`Region::write`]. `ttls_ms` has the time to live of each write of a `CasCommit`, or is empty.
    pub(crate) async fn write_with_ttls(
        &self,
        route: Route,
        name: &str,
        mode: NamespaceMode,
        command: impl Fn(u32) -> Command,
        ttls_ms: &[u64],
    ) -> Result<WriteOutcome, RequestError> {
        let mut namespace = self.writable_namespace(route, name, mode).await?;
        let mut outcome = self.propose_in(route, &namespace, command(namespace.id.0), ttls_ms).await?;
        if is_refused(&outcome, Reason::NoSuchNamespace) {
            // The namespace may have been recreated with a new id that this replica has not applied yet.
            // Nothing was written, so a retry is safe.
            self.read_index().await?;
            namespace = self.writable_namespace(route, name, mode).await?;
            outcome = self.propose_in(route, &namespace, command(namespace.id.0), ttls_ms).await?;
        }
        if is_refused(&outcome, Reason::Moved) {
            // This replica may not have applied the move yet, and needs it to report the destination.
            self.read_index().await?;
            check_not_moved(&self.local_namespace(name)?)?;
            return Err(RequestError::Unavailable(format!(
                "the records of namespace {name:?} were just moved back to this cluster"
            )));
        }
        self.write_outcome(&namespace, outcome)
    }

    /// Returns the namespace for a write and checks its mode. Creates the default namespace on first use.
    async fn writable_namespace(
        &self,
        route: Route,
        name: &str,
        mode: NamespaceMode,
    ) -> Result<NamespaceInfo, RequestError> {
        let mut namespace = self.namespace(name).await?;
        if namespace.id == PLACEHOLDER && namespace.mode == mode {
            namespace = Box::pin(default_namespace::create(self, route)).await?;
        }
        check_mode(&namespace, mode)?;
        Ok(namespace)
    }

    /// Looks up a namespace. On a local miss, catches up with the leader before returning
    /// [`RequestError::NoNamespace`].
    pub(crate) async fn namespace(&self, name: &str) -> Result<NamespaceInfo, RequestError> {
        if let Some(namespace) = self.state.namespace(name) {
            return Ok(namespace);
        }
        self.read_index().await?;
        self.local_namespace(name)
    }

    /// Waits for a read index and returns a Strong namespace. Subsequent reads from the replica are
    /// linearizable.
    ///
    /// Fails if there is no leader with a quorum, or if the namespace is not Strong or has moved to another
    /// store.
    pub(crate) async fn readable_namespace(&self, name: &str) -> Result<NamespaceInfo, RequestError> {
        let namespace = self.strong_namespace(name).await?;
        check_not_moved(&namespace)?;
        Ok(namespace)
    }

    /// Like [`Region::readable_namespace`], but also accepts a namespace that has moved.
    pub(crate) async fn strong_namespace(&self, name: &str) -> Result<NamespaceInfo, RequestError> {
        self.read_index().await?;
        let namespace = self.local_namespace(name)?;
        check_mode(&namespace, NamespaceMode::Strong)?;
        Ok(namespace)
    }

    /// Waits until this replica has applied every write that any node acknowledged before the call.
    ///
    /// Returns [`RequestError::Unavailable`] if there is no leader with a quorum.
    pub(crate) async fn read_index(&self) -> Result<u64, RequestError> {
        self.group.read_index().await.map_err(read_failed)
    }

    /// Returns [`RequestError::NotLeader`], with the leader's id and endpoint if known, unless this node is
    /// the leader.
    pub(crate) fn check_leader(&self) -> Result<(), RequestError> {
        let leadership = self.group.watch_leadership().borrow().clone();
        if leadership.role == Role::Leader {
            return Ok(());
        }
        let id = leadership.leader.unwrap_or_default();
        let endpoint = leadership.endpoint.unwrap_or_default();
        Err(RequestError::NotLeader { id, endpoint })
    }

    /// Returns a session token for this replica's applied index.
    pub(crate) fn session(&self) -> Session {
        Session { region: self.id, index: self.state.applied().index }
    }

    /// Looks up a namespace in the local replica, which may be stale.
    pub(crate) fn local_namespace(&self, name: &str) -> Result<NamespaceInfo, RequestError> {
        match self.state.namespace(name) {
            Some(namespace) => Ok(namespace),
            None if name == DEFAULT_NAMESPACE => default_namespace::describe(self),
            None => Err(RequestError::NoNamespace(name.to_owned())),
        }
    }

    fn write_outcome(
        &self,
        namespace: &NamespaceInfo,
        outcome: Outcome,
    ) -> Result<WriteOutcome, RequestError> {
        match outcome {
            Outcome::Done(version) => Ok(WriteOutcome::Done(version)),
            Outcome::Conflicts(list) => Ok(WriteOutcome::Conflicts(list.conflicts)),
            Outcome::Refused(refused) => Err(write_error(namespace, &refused)),
            Outcome::Namespace(_) => Err(unexpected_outcome("a write")),
        }
    }
}

fn decode_outcome(response: Bytes) -> Result<Outcome, RequestError> {
    let response = FlareResponse::decode(response).map_err(|error| RequestError::Storage(Box::new(error)))?;
    response.outcome.ok_or_else(|| unexpected_outcome("a proposal"))
}

pub(crate) fn is_refused(outcome: &Outcome, reason: Reason) -> bool {
    matches!(outcome, Outcome::Refused(refused) if refused.reason() == reason)
}

/// Fails unless the namespace is in `mode`.
pub(crate) fn check_mode(namespace: &NamespaceInfo, mode: NamespaceMode) -> Result<(), RequestError> {
    if namespace.mode == mode {
        return Ok(());
    }
    Err(wrong_mode(namespace))
}

/// Fails if the namespace's records have moved to another store.
pub(crate) fn check_not_moved(namespace: &NamespaceInfo) -> Result<(), RequestError> {
    match namespace.blocking_move() {
        None => Ok(()),
        Some(to) => Err(RequestError::Moved { namespace: namespace.name.clone(), to: to.clone() }),
    }
}

fn wrong_mode(namespace: &NamespaceInfo) -> RequestError {
    RequestError::WrongMode { namespace: namespace.name.clone(), mode: mode_name(namespace.mode) }
}

/// Converts the state machine's rejection of a command on namespace `name` into a request error.
pub(crate) fn command_error(name: &str, refused: &Refused) -> RequestError {
    match refused.reason() {
        Reason::NoSuchNamespace => RequestError::NoNamespace(name.to_owned()),
        Reason::NamespaceExists => RequestError::NamespaceExists(name.to_owned()),
        Reason::Invalid => RequestError::invalid("command", refused.message.clone(), "a well-formed command"),
        _ => RequestError::FailedPrecondition(refused.message.clone()),
    }
}

/// Converts the state machine's rejection of a write into a request error.
fn write_error(namespace: &NamespaceInfo, refused: &Refused) -> RequestError {
    match refused.reason() {
        Reason::WrongMode => wrong_mode(namespace),
        Reason::OutsideKeyPrefix => {
            let prefix = String::from_utf8_lossy(&namespace.key_prefix);
            RequestError::invalid("key", refused.message.clone(), format!("keys that start with {prefix:?}"))
        }
        Reason::Invalid if refused.message == REUSED_IDEMPOTENCY_ID => RequestError::invalid(
            "idempotency_id",
            REUSED_IDEMPOTENCY_ID,
            "a new id, or the same request again",
        ),
        Reason::QuotaExceeded => quota_error(namespace, &refused.message),
        Reason::StaleTs => RequestError::invalid(
            "ts",
            refused.message.clone(),
            "a timestamp within the retention of deleted records",
        ),
        _ => command_error(&namespace.name, refused),
    }
}

fn quota_error(namespace: &NamespaceInfo, message: &str) -> RequestError {
    let (quota, limit) = if message.starts_with("keys") {
        ("keys", namespace.keys_max)
    } else {
        ("bytes", namespace.bytes_max)
    };
    RequestError::Quota { namespace: namespace.name.clone(), quota, limit }
}

fn is_compaction(command: &[u8]) -> bool {
    // Nearly all writes are longer, and need not be decoded.
    const BYTES_MAX: usize = 32;
    command.len() <= BYTES_MAX
        && matches!(
            FlareRequest::decode(command),
            Ok(FlareRequest { command: Some(Command::CompactHistory(_)) })
        )
}

/// True for the small commands that an operator uses to reclaim space by deleting or moving data.
fn reclaims_space(command: &Command) -> bool {
    match command {
        Command::BeginImport(begin) => begin.anew,
        Command::DeleteNamespace(_)
        | Command::CompactHistory(_)
        | Command::CollectTombstones(_)
        | Command::Leave(_) => true,
        _ => false,
    }
}

impl From<NotProposed> for RequestError {
    fn from(error: NotProposed) -> Self {
        match error {
            NotProposed::Quarantined | NotProposed::Closed(SpaceError::HandingOver) => {
                Self::NotLeader { id: 0, endpoint: String::new() }
            }
            NotProposed::Closed(SpaceError::NoRoom(reason)) => Self::NoSpace(reason),
            NotProposed::Busy(busy) => busy.into(),
            NotProposed::Failed(error) => proposal_failed(error),
        }
    }
}

fn proposal_failed(error: ProposeError) -> RequestError {
    match error {
        ProposeError::NotLeader { id, endpoint } => {
            RequestError::NotLeader { id: id.unwrap_or_default(), endpoint: endpoint.unwrap_or_default() }
        }
        ProposeError::Unavailable => RequestError::NotLeader { id: 0, endpoint: String::new() },
        ProposeError::Indeterminate | ProposeError::Stopped => RequestError::Indeterminate,
        ProposeError::NoSpace => RequestError::NoSpace(error.to_string()),
        ProposeError::TooLarge { bytes, bytes_max } => {
            RequestError::invalid("request", format!("{bytes} bytes"), format!("at most {bytes_max} bytes"))
        }
    }
}

fn read_failed(error: ReadError) -> RequestError {
    RequestError::Unavailable(error.to_string())
}

/// Returns the error for a state machine response of the wrong kind.
pub(crate) fn unexpected_outcome(operation: &str) -> RequestError {
    RequestError::Storage(format!("unexpected state machine response to {operation}").into())
}

#[cfg(test)]
mod tests {
    use flaredb_proto::v1::{CasPut, CompactHistory};

    use super::*;

    #[test]
    fn longest_compaction_is_recognized() {
        let encode = |command| FlareRequest { command: Some(command) }.encode_to_vec();
        let longest =
            CompactHistory { namespace_id: u32::MAX, revision: u64::MAX, ids_revision: Some(u64::MAX) };

        assert!(is_compaction(&encode(Command::CompactHistory(longest))));
        assert!(!is_compaction(&encode(Command::CasPut(CasPut::default()))));
    }
}
