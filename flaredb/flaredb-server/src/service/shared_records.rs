//! Records operators' writes to the shared namespace in the audit log.
//!
//! While the control plane's API is down, the CLI edits projects, tokens and nodes directly in the database. This
//! is then the only server that sees those changes. The action is derived from the keys, whose layout
//! `photon-projects` defines. Keys that contain a token's hash are not recorded.

use flaredb_proto::v1::{CommitRequest, write::Op};
use photon_runtime::audit::Call;
use serde_json::Value;
use tonic::{Code, Request, Response, Status};

use super::Api;

const NAMESPACE: &str = "photon";
const PREFIX: &[u8] = b"/photon/";

/// A key and its new value, or `None` for a deletion.
type Write<'a> = (&'a [u8], Option<&'a [u8]>);

/// The audit entry of a write. Until it is announced, only a denial is recorded: a client that is sent on to the
/// leader would otherwise leave an entry on each node.
pub(super) struct AuditedWrite(Call);

/// A write to `/photon/COLLECTION/NAME`.
struct Change<'a> {
    collection: &'a str,
    name: &'a str,
    value: Option<&'a [u8]>,
}

/// Whether writes to this namespace are recorded.
pub(super) fn is_audited(namespace: &str) -> bool {
    namespace == NAMESPACE
}

impl Api {
    /// `call` is the RPC that carries the batch.
    pub(super) fn audit_commit<T>(&self, call: &Request<T>, batch: &CommitRequest) -> AuditedWrite {
        let writes = batch.writes.iter().map(|write| match &write.op {
            Some(Op::Put(value)) => (&write.key[..], Some(&value[..])),
            _ => (&write.key[..], None),
        });
        self.audit_writes(call, &batch.namespace, writes)
    }

    pub(super) fn audit_writes<'a, T>(
        &self,
        request: &Request<T>,
        namespace: &str,
        writes: impl IntoIterator<Item = Write<'a>>,
    ) -> AuditedWrite {
        if !is_audited(namespace) {
            return AuditedWrite(Call::default());
        }
        let changes: Vec<_> = writes.into_iter().filter_map(Change::parse).collect();
        let call = self.audit_log.begin_for(request, action(&changes));
        call.record_only_denial();
        changes.iter().for_each(|change| change.describe(&call));
        AuditedWrite(call)
    }
}

impl AuditedWrite {
    /// Records the error of an authorization.
    pub(super) fn check<T>(&self, result: Result<T, Status>) -> Result<T, Status> {
        result.inspect_err(|status| drop(self.0.finish(status.code())))
    }

    pub(super) fn announce(&self) {
        self.0.set_is_change(true);
        self.0.announce();
    }

    pub(super) async fn finish<T>(
        self,
        result: Result<T, impl Into<Status>>,
        is_committed: fn(&T) -> bool,
    ) -> Result<Response<T>, Status> {
        let result = result.map_err(Into::<Status>::into);
        if self.0.is_active() {
            let code = match &result {
                Ok(response) if is_committed(response) => Code::Ok,
                Ok(_) => Code::Aborted,
                Err(status) => status.code(),
            };
            Box::pin(self.0.finish(code)).await;
        }
        result.map(Response::new)
    }
}

impl<'a> Change<'a> {
    fn parse((key, value): Write<'a>) -> Option<Self> {
        let path = str::from_utf8(key.strip_prefix(PREFIX)?).ok()?;
        let (collection, name) = path.split_once('/').unwrap_or((path, ""));
        Some(Self { collection, name, value })
    }

    fn describe(&self, call: &Call) {
        match self.collection {
            "projects" => call.set_project(self.name),
            "project-names" => call.add_resource("project", self.name),
            "token-names" => call.add_resource("token", self.name),
            "tokens" if self.value.is_some() => {
                let project = self.field("project");
                call.add_resource("role", &self.field("role"));
                call.add_resource("project_id", &project);
                call.set_project(&project);
            }
            "machines" => {
                call.add_resource("node_id", self.name);
                call.add_resource("node", &self.field("name"));
            }
            "accounts" | "counts" | "domains" | "join-tokens" | "tokens" => {}
            other => call.add_resource("records", other),
        }
    }

    /// Returns a text field of the new record, which may be inside an envelope.
    fn field(&self, name: &str) -> String {
        let record: Value = serde_json::from_slice(self.value.unwrap_or_default()).unwrap_or_default();
        let inner = record.as_object().into_iter().flat_map(|envelope| envelope.values());
        inner.chain([&record]).find_map(|fields| fields[name].as_str()).unwrap_or_default().to_owned()
    }
}

fn action(changes: &[Change<'_>]) -> &'static str {
    let has = |collection: &str, is_put: bool| {
        changes.iter().any(|change| change.collection == collection && change.value.is_some() == is_put)
    };
    let is_put = |collection| has(collection, true);
    let is_deleted = |collection| has(collection, false);
    let rules = [
        (is_deleted("projects"), "DeleteProject"),
        (is_put("project-names") && is_deleted("project-names"), "RenameProject"),
        (is_put("project-names"), "CreateProject"),
        (is_put("token-names"), "CreateToken"),
        (is_deleted("token-names"), "RevokeToken"),
        (is_deleted("machines"), "RemoveNode"),
        (is_put("machines"), "UpdateNode"),
        (is_put("join-tokens"), "CreateJoinToken"),
        (is_deleted("join-tokens"), "RevokeJoinToken"),
        (is_put("domains") || is_deleted("domains"), "ChangeDomainGrants"),
    ];
    rules.into_iter().find(|(is_match, _)| *is_match).map_or("ChangeSharedRecords", |(_, action)| action)
}
