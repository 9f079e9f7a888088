//! Replays FlareDB's commands over the damaged state of a stopped replica.

use bytes::Bytes;
use flaredb_engine::{Engine, EngineError, Entry, NamespaceId, ReadError, RegionId, salvage::KeyRange};
use flaredb_node::salvage::{Doubts, Salvage, applied_at};
use flaredb_proto::{
    prefix_end,
    v1::{
        CasCommit, Compare, ExpiringCommit, ExpiryCommand, FlareRequest, QuotaCommand, Write,
        flare_request::Command, flare_response::Outcome, quota_command::Change, write::Op,
    },
};
use prost::Message as _;

use crate::region::{FIRST_REGION, FlareCommands};

impl Salvage for FlareCommands {
    const SERVICE: &'static str = "flaredb";
    const REGION: u64 = FIRST_REGION;
    const AUX_ROWS_LOSS: Option<&'static str> =
        Some("records may have lost their time to live, and be permanent");

    fn open(engine: &Engine) -> Result<Self, EngineError> {
        engine.region(RegionId(FIRST_REGION)).map(Self)
    }

    /// The keys of a service start with `/NAMESPACE/`.
    fn name_namespace(first_key: &[u8], last_key: &[u8]) -> Option<(String, Bytes)> {
        let name = first_key.strip_prefix(b"/")?.split(|byte| *byte == b'/').next()?;
        let name = std::str::from_utf8(name).ok()?;
        let prefix = format!("/{name}/");
        let is_valid = (1..=32).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_lowercase());
        let is_shared = [first_key, last_key].iter().all(|key| key.starts_with(prefix.as_bytes()));
        (is_valid && is_shared).then(|| (name.to_owned(), prefix.into()))
    }

    fn apply_in_doubt(&self, index: u64, command: &Bytes, doubts: &mut Doubts) -> Result<(), ReadError> {
        let apply =
            |command: &Bytes| self.0.apply(&[Entry { index, command: Some(command) }], applied_at(index));
        let expiring = ExpiryCommand::decode(command.clone()).ok().and_then(|command| command.commit);
        let ExpiringCommit { commit, ttls_ms } = expiring.unwrap_or_default();
        let Some(mut commit) = commit.or_else(|| decode_commit(command)) else {
            let waived = self.waive_lost_budget(command, doubts)?;
            return Ok(apply(waived.as_ref().unwrap_or(command)).map(drop)?);
        };
        let namespace = NamespaceId(commit.namespace_id);
        let mut waived = Vec::new();
        for compare in std::mem::take(&mut commit.compares) {
            if !compare.nothing_under.is_empty() {
                let last = prefix_end(&compare.nothing_under).map(Bytes::from);
                doubts.read_range(&KeyRange::new(namespace, Some(compare.nothing_under.clone()), last));
            } else if doubts.read(namespace, &compare.key)? {
                waived.push(compare);
                continue;
            }
            commit.compares.push(compare);
        }
        for write in commit.writes.iter().filter(|write| is_delete(write)) {
            // Deleting an absent record takes no revision.
            doubts.read(namespace, &write.key)?;
        }
        for write in &commit.writes {
            doubts.write(namespace, &write.key);
        }
        if waived.is_empty() {
            return Ok(apply(command).map(drop)?);
        }
        let deletes_lost_record = waived.iter().any(|compare| {
            compare.version > 0
                && commit.writes.iter().any(|write| is_delete(write) && write.key == compare.key)
        });
        let revision =
            || self.0.namespaces().iter().find(|info| info.id == namespace).map(|info| info.revision);
        let revision_before = revision();
        let outcome = apply(&encode_commit(commit, ttls_ms))?.pop().and_then(|response| response.outcome);
        if let Some(Outcome::Done(done)) = outcome
            && deletes_lost_record
            && revision_before == Some(done)
        {
            // The original delete took a revision. Without it, the compares of later writes would fail.
            self.0.amend(|transaction| {
                transaction.skip_to(namespace, done + 1);
                Ok(())
            })?;
        }
        Ok(())
    }
}

impl FlareCommands {
    /// Rewrites a reservation whose budget record is lost, so that it succeeds. A rejection would give its
    /// namespace's ID, and with it the later writes, to the next namespace.
    fn waive_lost_budget(&self, command: &Bytes, doubts: &mut Doubts) -> Result<Option<Bytes>, ReadError> {
        let change = QuotaCommand::decode(command.clone()).ok().and_then(|command| command.change);
        let Some(Change::Reserve(mut reserve)) = change else { return Ok(None) };
        let Some(budgets) = self.0.namespace(&reserve.budget_namespace) else { return Ok(None) };
        if !doubts.read(budgets.id, &reserve.budget_key)? {
            return Ok(None);
        }
        let (record, _) = self.0.get(budgets.id, &reserve.budget_key)?;
        reserve.budget_version = record.map_or(0, |record| record.version);
        Ok(Some(QuotaCommand { change: Some(Change::Reserve(reserve)) }.encode_to_vec().into()))
    }
}

fn is_delete(write: &Write) -> bool {
    matches!(write.op, Some(Op::Delete(_)))
}

fn encode_commit(commit: CasCommit, ttls_ms: Vec<u64>) -> Bytes {
    if ttls_ms.is_empty() {
        return FlareRequest { command: Some(Command::CasCommit(commit)) }.encode_to_vec().into();
    }
    let commit = Some(ExpiringCommit { commit: Some(commit), ttls_ms });
    ExpiryCommand { commit, ticks: Vec::new() }.encode_to_vec().into()
}

/// Decodes any write to a Strong namespace as the equivalent commit.
fn decode_commit(command: &Bytes) -> Option<CasCommit> {
    let single = |namespace_id, key: Bytes, version, op, idempotency_id| CasCommit {
        namespace_id,
        compares: vec![Compare { key: key.clone(), version, ..Compare::default() }],
        writes: vec![Write { key, op: Some(op) }],
        idempotency_id,
        ..CasCommit::default()
    };
    match FlareRequest::decode(command.clone()).ok()?.command? {
        Command::CasCommit(commit) => Some(commit),
        Command::CasPut(put) => Some(single(
            put.namespace_id,
            put.key,
            put.expected_version,
            Op::Put(put.value),
            put.idempotency_id,
        )),
        Command::CasDelete(delete) if delete.expected_version > 0 => {
            let op = Op::Delete(true);
            Some(single(delete.namespace_id, delete.key, delete.expected_version, op, delete.idempotency_id))
        }
        _ => None,
    }
}
