//! The entry of a call in progress.

use std::{net::IpAddr, sync::Arc};

use http::StatusCode;
use parking_lot::Mutex;
use tonic::Code;

use super::{Entry, Outcome, policy::Policy, spool::Spool};
use crate::{
    grpc::code_name,
    output::is_unprintable,
    principal::{Principal, UserRef},
};

/// Longer values are cut off, so that one cannot displace the others. The limit is above the length of
/// every secret that [`Entry::sanitize`] recognizes.
pub(super) const VALUE_BYTES_MAX: usize = 256;
const RESOURCES_MAX: usize = 32;

tokio::task_local! {
    static CURRENT: Call;
}

/// A handle to the entry of one call. Clones share it. All methods do nothing if the call is not recorded.
///
/// If the last handle is dropped before the call is finished, its outcome is recorded as unknown.
#[derive(Debug, Clone, Default)]
pub struct Call(Option<Arc<Mutex<State>>>);

#[derive(Debug)]
struct State {
    spool: Spool,
    entry: Entry,
    /// The public fields of the request.
    fields: Vec<(String, String)>,
    resources: Vec<(String, String)>,
    policy: Policy,
    is_member: bool,
    /// Whether an entry without an outcome has been queued.
    is_announced: bool,
    is_finished: bool,
}

/// Returns the call that the current task is handling. Take it before spawning another task.
pub fn current() -> Call {
    CURRENT.try_with(Call::clone).unwrap_or_default()
}

impl Call {
    pub(super) fn new(spool: Spool, entry: Entry) -> Self {
        Self(Some(Arc::new(Mutex::new(State {
            spool,
            entry,
            fields: Vec::new(),
            resources: Vec::new(),
            policy: Policy::Always,
            is_member: false,
            is_announced: false,
            is_finished: false,
        }))))
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        if let Some(state) = &self.0 {
            change(&mut state.lock());
        }
    }

    /// Whether this handle belongs to an entry.
    pub fn is_active(&self) -> bool {
        self.0.is_some()
    }

    /// Whether the call is recorded whatever its outcome.
    pub fn is_change(&self) -> bool {
        self.0.as_ref().is_some_and(|state| state.lock().policy == Policy::Always)
    }

    /// Runs `future` with this call as the [`current`] one.
    pub fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), future)
    }

    /// Names the authenticated caller. A member's call belongs to the member's project.
    pub fn set_caller(&self, principal: &Principal, user: Option<&UserRef>) {
        self.update(|state| {
            state.entry.user = match (user, principal) {
                (Some(user), _) => user.name.clone(),
                (None, Principal::Operator { name, .. } | Principal::Member { name, .. }) => name.clone(),
                (None, Principal::Service { .. }) => principal.to_string(),
            };
            state.entry.user_id = user.map(|user| user.id.clone()).unwrap_or_default();
            state.is_member = principal.project().is_some();
            state.entry.is_operator = !state.is_member;
            if let Some(project) = principal.project().filter(|project| *project != Principal::NO_PROJECT) {
                project.clone_into(&mut state.entry.project);
            }
        });
    }

    /// Names an authenticated caller that has no principal. `id` may be empty.
    pub fn set_user(&self, id: &str, name: &str) {
        self.update(|state| {
            id.clone_into(&mut state.entry.user_id);
            name.clone_into(&mut state.entry.user);
        });
    }

    /// Names the affected project by its ID, which shows the entry to its members. Has no effect if the caller
    /// is a member.
    pub fn set_project(&self, id: &str) {
        self.update(|state| {
            if !state.is_member {
                id.clone_into(&mut state.entry.project);
            }
        });
    }

    /// Replaces the address with that of the client behind a trusted proxy.
    pub fn set_address(&self, address: IpAddr) {
        self.update(|state| state.entry.address = address.to_canonical().to_string());
    }

    /// Names the interface, such as `neutron`.
    pub fn set_api(&self, api: &str) {
        self.update(|state| api.clone_into(&mut state.entry.api));
    }

    /// Replaces the action, and removes the resources that were named so far.
    pub fn set_action(&self, action: &str) {
        self.update(|state| {
            action.clone_into(&mut state.entry.action);
            state.fields.clear();
            state.resources.clear();
        });
    }

    /// Names an affected resource, such as `("instance", "web")`. Never pass a secret.
    pub fn add_resource(&self, kind: &str, name: &str) {
        self.update(|state| {
            let name = &name[..name.floor_char_boundary(VALUE_BYTES_MAX)];
            let is_known = state.pairs().any(|resource| resource.0 == kind && resource.1 == name);
            if !name.is_empty() && !is_known && state.resources.len() < RESOURCES_MAX {
                state.resources.push((kind.to_owned(), name.to_owned()));
            }
        });
    }

    pub(crate) fn set_fields(&self, fields: Vec<(String, String)>) {
        self.update(|state| state.fields = fields);
    }

    /// Overrides whether the call is a change. Reads are not recorded.
    pub fn set_is_change(&self, is_change: bool) {
        self.update(|state| state.policy = if is_change { Policy::Always } else { Policy::Never });
    }

    /// Records the call only if it is denied.
    pub fn record_only_denial(&self) {
        self.update(|state| state.policy = Policy::IfDenied);
    }

    /// Queues the entry without an outcome, so that it outlasts a crash. Call it before making the change.
    pub fn announce(&self) {
        self.update(|state| {
            let is_due = state.policy == Policy::Always && !state.is_announced && !state.is_finished;
            // A caller that has used up its refusals would otherwise still fill the log with announcements.
            if is_due && state.spool.refusals.has_capacity(&state.entry) {
                state.is_announced = true;
                state.spool.queue(state.snapshot());
            }
        });
    }

    /// Records the outcome that a gRPC status code stands for. The future completes when the entry is written.
    /// Only the first outcome counts.
    pub fn finish(&self, code: Code) -> impl Future<Output = ()> + Send + use<> {
        self.finish_with(Outcome::from_grpc(code), code_name(code))
    }

    /// Like [`Self::finish`], for an HTTP status.
    pub fn finish_http(&self, status: StatusCode) -> impl Future<Output = ()> + Send + use<> {
        self.finish_with(Outcome::from_http(status), status.as_str())
    }

    fn finish_with(&self, outcome: Outcome, code: &str) -> impl Future<Output = ()> + Send + use<> {
        let written = self.0.as_ref().and_then(|state| {
            let mut state = state.lock();
            let entry = state.finish(outcome, code)?;
            Some(state.spool.write(entry))
        });
        async move {
            if let Some(written) = written {
                written.await;
            }
        }
    }
}

impl State {
    /// Returns the final entry, if it must be recorded.
    fn finish(&mut self, outcome: Outcome, code: &str) -> Option<Entry> {
        let is_recorded = match self.policy {
            Policy::Always => true,
            Policy::IfDenied => outcome == Outcome::Denied,
            Policy::Never => false,
        };
        if std::mem::replace(&mut self.is_finished, true) || !is_recorded {
            return None;
        }
        self.entry.outcome = outcome;
        code.clone_into(&mut self.entry.code);
        let is_limited = outcome.is_refusal() || (self.entry.is_anonymous() && outcome != Outcome::Ok);
        let is_admitted = !is_limited || self.spool.refusals.admit(&self.entry, self.is_announced);
        is_admitted.then(|| self.snapshot())
    }

    fn pairs(&self) -> impl Iterator<Item = &(String, String)> {
        self.fields.iter().chain(&self.resources)
    }

    fn snapshot(&self) -> Entry {
        let pairs: Vec<_> = self.pairs().map(|(kind, name)| format_resource(kind, name)).collect();
        Entry { resource: pairs.join(" "), ..self.entry.clone() }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        if let Some(entry) = self.finish(Outcome::Unknown, code_name(Code::Cancelled)) {
            self.spool.queue(entry);
        }
    }
}

/// Quotes a name that could be mistaken for several pairs.
pub(super) fn format_resource(kind: &str, name: &str) -> String {
    let name = name.replace(is_unprintable, "\u{fffd}");
    if name.is_empty()
        || name.contains(|character: char| character.is_whitespace() || "=\"".contains(character))
    {
        format!("{kind}=\"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""))
    } else {
        format!("{kind}={name}")
    }
}
