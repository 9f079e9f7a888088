//! Encodes ChainFire's commands and applies them to a region's replica.
//!
//! Every command includes its caller, with an empty name if anonymous. This ensures that no encoded command
//! starts with the byte that marks an audit entry.

use bytes::Bytes;
use chainfire_store::{
    Store,
    internal::{Caller, Command, command::Request},
};
use flaredb_engine::{Applied, EngineError, Entry, Region};
use flaredb_node::Commands;
use prost::Message as _;

/// Adapts the store to the Raft host's [`Commands`] interface.
#[derive(Debug)]
pub(crate) struct StoreCommands(pub(crate) Store);

impl Commands for StoreCommands {
    fn state(&self) -> &Region {
        self.0.region()
    }

    fn apply(&self, entries: &[Entry<'_>], applied: Applied) -> Result<Vec<Bytes>, EngineError> {
        self.0.apply(entries, applied)
    }

    fn prefetch(&self, entries: &[Entry<'_>]) {
        self.0.prefetch(entries);
    }

    fn owns_state(&self) -> bool {
        self.0.owns_region()
    }

    fn is_heavy(&self, command: &[u8]) -> bool {
        is_garbage_collection(command)
    }

    fn makes_room(&self, command: &[u8]) -> bool {
        let decoded = Command::decode(command).ok().and_then(|command| command.request);
        decoded.is_some_and(|request| frees_space(&request))
    }
}

pub(crate) fn command(caller: Caller, request: Request) -> Command {
    Command { caller: Some(caller), request: Some(request) }
}

fn is_garbage_collection(command: &[u8]) -> bool {
    // It has neither a user nor arguments, so longer commands need not be decoded.
    const BYTES_MAX: usize = 8;
    command.len() <= BYTES_MAX
        && matches!(Command::decode(command), Ok(Command { request: Some(Request::Free(_)), .. }))
}

/// Whether a command is allowed when the disk is full: it is small and is needed to reclaim space.
pub(crate) fn frees_space(request: &Request) -> bool {
    matches!(
        request,
        Request::DeleteRange(_)
            | Request::Compaction(_)
            | Request::Free(_)
            | Request::Leap(_)
            | Request::LeaseRevoke(_)
            | Request::LeaseExpire(_)
            | Request::BeginTerm(_)
            | Request::LeaseCheckpoint(_)
            | Request::TokenKey(_)
            | Request::Alarm(_)
    )
}

#[cfg(test)]
mod tests {
    use chainfire_proto::etcdserverpb::{LeaseRevokeRequest, PutRequest};

    use super::*;

    #[test]
    fn garbage_collection_is_recognized() {
        let encode = |request| command(Caller::default(), request).encode_to_vec();

        assert!(is_garbage_collection(&encode(Request::Free(Default::default()))));
        assert!(!is_garbage_collection(&encode(Request::Put(PutRequest::default()))));
    }

    #[test]
    fn encoded_commands_are_not_mistaken_for_audits() {
        let requests = [
            Request::Put(PutRequest::default()),
            Request::LeaseRevoke(LeaseRevokeRequest::default()),
            Request::LeaseExpire(Default::default()),
        ];
        for request in requests {
            let encoded = command(Caller::default(), request).encode_to_vec();
            assert!(!flaredb_node::audit::is_audit(&encoded), "{encoded:?}");
        }
    }
}
