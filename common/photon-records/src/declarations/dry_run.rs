//! Lets a handler avoid effects outside its store during a dry run. In a real call, these functions do nothing.

use std::{collections::BTreeSet, mem};

use bytes::Bytes;
use photon_runtime::advice::invalid_field;
use tonic::{Code, Extensions, Status};

use super::{
    scope::CURRENT,
    v1::{Call, CheckCallResponse},
};

const PLANNED_MAX: usize = 10_000;
const PLANNED_BYTES_MAX: usize = 300;

/// The state of one stream, besides its overlay.
#[derive(Default)]
pub(super) struct DryRun {
    planned: BTreeSet<String>,
    locals: Extensions,
    /// The response to the current call so far.
    response: CheckCallResponse,
}

impl DryRun {
    pub(super) fn plan(&mut self, resources: Vec<String>) -> Result<(), Status> {
        for resource in resources {
            let is_full = self.planned.len() == PLANNED_MAX && !self.planned.contains(&resource);
            if is_full || resource.len() > PLANNED_BYTES_MAX {
                return Err(invalid_field(
                    "planned",
                    format!("expected at most {PLANNED_MAX} entries of at most {PLANNED_BYTES_MAX} bytes"),
                ));
            }
            self.planned.insert(resource);
        }
        Ok(())
    }

    pub(super) fn finish_call(&mut self, result: Result<Bytes, Status>) -> CheckCallResponse {
        let response = mem::take(&mut self.response);
        match result {
            Ok(message) => CheckCallResponse { response: message.into(), ..response },
            Err(status) => CheckCallResponse {
                code: status.code().into(),
                message: status.message().to_owned(),
                details: status.details().to_vec(),
                ..CheckCallResponse::default()
            },
        }
    }
}

fn with<T>(action: impl FnOnce(&mut DryRun) -> T) -> Option<T> {
    match CURRENT.try_with(|scope| scope.dry_run.clone()) {
        Ok(dry_run) => Some(action(&mut dry_run?.lock())),
        // A task spawned without `propagate` is still in the dry run, but has no access to its state.
        Err(_no_scope) => photon_grpc::dry_run::is_active().then(|| action(&mut DryRun::default())),
    }
}

/// Whether the current call is only being checked.
pub fn is_active() -> bool {
    with(|_| ()).is_some()
}

/// Like [`is_active`], and tells the client that `subject` remains unchecked.
pub fn skips(subject: &str) -> bool {
    let report = |dry_run: &mut DryRun| {
        let unchecked = &mut dry_run.response.unchecked;
        if !unchecked.iter().any(|reported| reported == subject) {
            unchecked.push(subject.to_owned());
        }
    };
    with(report).is_some()
}

/// Like [`is_active`], and hands the client a call to check in PrismNET. `method` is `Service/Method`.
pub fn defers_network_call(method: &str, request: &impl prost::Message) -> bool {
    let call = || Call::new(&format!("/photon.prismnet.v1.{method}"), request);
    with(|dry_run| dry_run.response.network_calls.push(call())).is_some()
}

/// Returns the dry run's own value of this type, which replaces a cache that real calls share.
pub fn local<T: Clone + Send + Sync + 'static>(create: impl FnOnce() -> T) -> Option<T> {
    with(|dry_run| dry_run.locals.get_or_insert_with(create).clone())
}

/// Whether the client will first create this resource in another service.
pub fn is_planned(kind: &str, name: &str) -> bool {
    with(|dry_run| dry_run.planned.contains(&format!("{kind}/{name}"))).unwrap_or_default()
}

/// Returns the names of the resources of a kind that the client will first create in another service.
pub fn planned(kind: &str) -> Vec<String> {
    let names = |dry_run: &mut DryRun| {
        let prefix = format!("{kind}/");
        let entries = dry_run.planned.range(prefix.clone()..);
        entries.map_while(|entry| entry.strip_prefix(&prefix)).map(str::to_owned).collect()
    };
    with(names).unwrap_or_default()
}

/// Whether a DNS name that is taken may be free by the time of the real call.
pub fn skips_taken_name() -> bool {
    let is_released = with(|dry_run| dry_run.planned.contains("released_names")).unwrap_or_default();
    is_released && skips("whether the DNS name is free")
}

/// Overrules FlashDNS's refusal of a name if the client's earlier changes may remove the cause. Returns the
/// absolute name.
pub fn excuse_dns_name(name: &str, refusal: Status) -> Result<String, Status> {
    let absolute = |name: &str| format!("{}.", name.trim_end_matches('.').to_ascii_lowercase());
    let name = absolute(name);
    let holds_name = |zone: &String| format!(".{name}").ends_with(&format!(".{}", absolute(zone)));
    let is_excused = match refusal.code() {
        Code::NotFound | Code::PermissionDenied => {
            planned("zone").iter().any(holds_name) && skips("whether the DNS name is free")
        }
        Code::AlreadyExists => skips_taken_name(),
        _ => false,
    };
    if is_excused { Ok(name) } else { Err(refusal) }
}
