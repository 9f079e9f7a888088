//! Finds the keys that commands will look up, so that the engine can load them in parallel.

use bytes::Bytes;
use chainfire_proto::etcdserverpb::{TxnRequest, request_op::Request as Op};
use flaredb_engine::Entry;
use prost::Message as _;

use crate::{
    Store,
    internal::{Command, command::Request},
};

impl Store {
    /// Prepares [`Store::apply`] of the same entries. Of a range, it loads only the first key.
    pub fn prefetch(&self, entries: &[Entry<'_>]) {
        let Some(info) = self.namespace() else { return };
        let mut keys = Vec::new();
        for command in entries.iter().filter_map(|entry| entry.command) {
            match Command::decode(command.clone()).ok().and_then(|command| command.request) {
                Some(Request::Put(put)) => keys.push(put.key),
                Some(Request::DeleteRange(delete)) => keys.push(delete.key),
                Some(Request::Txn(txn)) => add_keys(txn, &mut keys),
                _ => {}
            }
        }
        keys.dedup();
        self.region().prefetch_records(info.id, keys);
    }
}

fn add_keys(txn: TxnRequest, keys: &mut Vec<Bytes>) {
    keys.extend(txn.compare.into_iter().map(|compare| compare.key));
    for op in txn.success.into_iter().filter_map(|op| op.request) {
        match op {
            Op::RequestRange(range) => keys.push(range.key),
            Op::RequestPut(put) => keys.push(put.key),
            Op::RequestDeleteRange(delete) => keys.push(delete.key),
            Op::RequestTxn(nested) => add_keys(nested, keys),
        }
    }
}
