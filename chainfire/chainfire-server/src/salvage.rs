//! Replays ChainFire's commands over the damaged state of a stopped replica.

use bytes::Bytes;
use chainfire_proto::etcdserverpb::{PutRequest, TxnRequest, request_op};
use chainfire_store::{
    Store,
    internal::{Command, command::Request},
};
use flaredb_engine::{
    Engine, EngineError, Entry, NamespaceId, ReadError, RegionId,
    salvage::{Damage, KeyRange},
};
use flaredb_node::salvage::{Doubts, Salvage, applied_at};
use prost::Message as _;

use crate::{commands::StoreCommands, node::REGION};

impl Salvage for StoreCommands {
    const SERVICE: &'static str = "chainfire";
    const REGION: u64 = REGION;
    const AUX_ROWS_LOSS: Option<&'static str> =
        Some("leases, users and roles may be missing or outdated; check whether authentication is enabled");

    fn open(engine: &Engine) -> Result<Self, EngineError> {
        Store::open(engine, RegionId(REGION)).map(Self)
    }

    fn name_namespace(_first_key: &[u8], _last_key: &[u8]) -> Option<(String, Bytes)> {
        Some((Store::NAMESPACE.to_owned(), Bytes::new()))
    }

    fn mend(&self, damage: &Damage, is_replayed: bool) -> Result<(), ReadError> {
        if !damage.history {
            return Ok(());
        }
        if !is_replayed {
            self.0.mend_settings()?;
        }
        self.0.mend_leases()
    }

    fn apply_in_doubt(&self, index: u64, command: &Bytes, doubts: &mut Doubts) -> Result<(), ReadError> {
        let mut command = command.clone();
        if let Some(info) = self.0.region().namespace(Store::NAMESPACE)
            && let Ok(mut decoded) = Command::decode(command.clone())
            && let Some(request) = &mut decoded.request
        {
            let mut inspection = Inspection { namespace: info.id, doubts, writes: Vec::new() };
            inspection.request(request)?;
            for range in inspection.writes {
                doubts.write_range(range);
            }
            command = decoded.encode_to_vec().into();
        }
        self.0.apply(&[Entry { index, command: Some(&command) }], applied_at(index))?;
        Ok(())
    }
}

/// Notes the keys that one command depends on, and removes its compares on unreliable keys.
struct Inspection<'a> {
    namespace: NamespaceId,
    doubts: &'a mut Doubts,
    writes: Vec<KeyRange>,
}

impl Inspection<'_> {
    fn request(&mut self, request: &mut Request) -> Result<(), ReadError> {
        match request {
            Request::Put(put) => self.put(put)?,
            Request::DeleteRange(delete) => self.delete(&delete.key, &delete.range_end),
            Request::Txn(txn) => self.txn(txn)?,
            // These take a revision only if the lease has keys, which may be anywhere.
            Request::LeaseRevoke(_) | Request::LeaseExpire(_) => {
                self.doubts.read_range(&KeyRange::new(self.namespace, None, None));
            }
            _ => {}
        }
        Ok(())
    }

    fn put(&mut self, put: &PutRequest) -> Result<(), ReadError> {
        self.doubts.read(self.namespace, &put.key)?;
        self.writes.push(self.range(&put.key, &[]));
        Ok(())
    }

    fn delete(&mut self, key: &[u8], range_end: &[u8]) {
        let range = self.range(key, range_end);
        self.doubts.read_range(&range);
        self.writes.push(range);
    }

    fn txn(&mut self, txn: &mut TxnRequest) -> Result<(), ReadError> {
        for compare in std::mem::take(&mut txn.compare) {
            if !compare.range_end.is_empty() {
                let range = self.range(&compare.key, &compare.range_end);
                self.doubts.read_range(&range);
            } else if self.doubts.read(self.namespace, &compare.key)? {
                continue;
            }
            txn.compare.push(compare);
        }
        for operation in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut operation.request {
                Some(request_op::Request::RequestPut(put)) => self.put(put)?,
                Some(request_op::Request::RequestDeleteRange(delete)) => {
                    self.delete(&delete.key, &delete.range_end)
                }
                Some(request_op::Request::RequestTxn(nested)) => self.txn(nested)?,
                Some(request_op::Request::RequestRange(_)) | None => {}
            }
        }
        Ok(())
    }

    /// Converts etcd's key range, and includes its end.
    fn range(&self, key: &[u8], range_end: &[u8]) -> KeyRange {
        let last = match range_end {
            [] => Some(key),
            [0] => None,
            end => Some(end),
        };
        KeyRange::new(self.namespace, Some(Bytes::copy_from_slice(key)), last.map(Bytes::copy_from_slice))
    }
}
