//! Commands that change quotas, and that reserve part of a project's budget for a namespace.
//!
//! The sizes of a project's namespaces are summed here, so concurrent requests at different nodes cannot
//! exceed its budget together.

use flaredb_proto::{
    limits::PROJECT_NAMESPACES_MAX,
    split_project_namespace,
    v1::{
        ReserveNamespace, UpdateNamespaceRequest, flare_response::Outcome, quota_command::Change,
        refused::Reason,
    },
};

use super::{CommandError, CommandResult, admin::prepare_new_namespace, rejection};
use crate::{
    NamespaceInfo,
    batch::Batch,
    counters::{Counters, add_namespace},
    namespace::{PROJECT_ID_FLAG, Table},
    transaction::Transaction,
};

/// Projects cannot use up the IDs that system namespaces need.
const LAST_ID_MAX: u32 = PROJECT_ID_FLAG / 2;

pub(super) fn apply(transaction: &mut Transaction<'_>, change: Change) -> CommandResult {
    match change {
        Change::Update(request) => update(&mut transaction.batch, &request),
        Change::Reserve(request) => {
            check_budget_version(&mut transaction.batch, &request)?;
            match request.create {
                true => create(transaction, request),
                false => resize(&mut transaction.batch, request),
            }
        }
    }
}

fn update(batch: &mut Batch<'_>, request: &UpdateNamespaceRequest) -> CommandResult {
    let mut info = find(&batch.table, &request.name)?.clone();
    info.keys_max = request.keys_max.unwrap_or(info.keys_max);
    info.bytes_max = request.bytes_max.unwrap_or(info.bytes_max);
    batch.change(info.id, |stored| stored.clone_from(&info));
    Ok(Outcome::Namespace(info.into()))
}

fn create(transaction: &mut Transaction<'_>, request: ReserveNamespace) -> CommandResult {
    let table = &transaction.batch.table;
    if table.get_by_name(&request.name).is_some() {
        return Err(rejection(Reason::NamespaceExists, request.name));
    }
    check_bytes(table, &request)?;
    let limit = request.project_namespaces_max;
    if siblings(table, &request.name).count() >= limit as usize {
        let message = format!("namespaces: the project has reached its limit of {limit}");
        return Err(rejection(Reason::QuotaExceeded, message));
    }
    let count = table.iter().filter(|info| info.project().is_some()).count();
    let last_id = Counters::read(&transaction.batch, transaction.region)?.last_id;
    if count >= PROJECT_NAMESPACES_MAX || last_id >= LAST_ID_MAX {
        return Err(rejection(Reason::QuotaExceeded, "the cluster accepts no more namespaces of projects"));
    }
    prepare_new_namespace(&mut transaction.batch, transaction.region)?;
    let ReserveNamespace { name, keys_max, bytes_max, .. } = request;
    let info = NamespaceInfo { keys_max, bytes_max, ..NamespaceInfo::empty(name) };
    Ok(Outcome::Namespace(add_namespace(transaction, info)?.into()))
}

fn resize(batch: &mut Batch<'_>, request: ReserveNamespace) -> CommandResult {
    let info = find(&batch.table, &request.name)?;
    if info.bytes > request.bytes_max || info.keys > request.keys_max {
        let message = format!(
            "the namespace holds {} bytes in {} records, and that size allows {} bytes in {}; delete records first",
            info.bytes, info.keys, request.bytes_max, request.keys_max
        );
        return Err(rejection(Reason::NotEmpty, message));
    }
    if request.bytes_max > info.bytes_max {
        check_bytes(&batch.table, &request)?;
    }
    let ReserveNamespace { name, keys_max, bytes_max, .. } = request;
    update(batch, &UpdateNamespaceRequest { name, keys_max: Some(keys_max), bytes_max: Some(bytes_max) })
}

/// Also rejects the command during a restore, when the namespace of the budgets does not exist.
fn check_budget_version(batch: &mut Batch<'_>, request: &ReserveNamespace) -> Result<(), CommandError> {
    let changed = || rejection(Reason::Fenced, "the project's budget has just changed; try again");
    let namespace = batch.table.get_by_name(&request.budget_namespace).ok_or_else(changed)?.id;
    let version = batch.current(namespace, &request.budget_key)?.map_or(0, |record| record.version);
    if version == request.budget_version { Ok(()) } else { Err(changed()) }
}

fn check_bytes(table: &Table, request: &ReserveNamespace) -> Result<(), CommandError> {
    let sizes = siblings(table, &request.name).map(|info| info.bytes_max);
    let available = sizes.fold(request.project_bytes_max, u64::saturating_sub);
    if request.bytes_max <= available {
        return Ok(());
    }
    let message = format!(
        "bytes: {} requested, but only {available} of the project's budget of {} are available",
        request.bytes_max, request.project_bytes_max
    );
    Err(rejection(Reason::QuotaExceeded, message))
}

/// Returns the other namespaces of the same project.
fn siblings<'a>(table: &'a Table, name: &'a str) -> impl Iterator<Item = &'a NamespaceInfo> {
    let project = split_project_namespace(name).map(|(project, _)| project);
    table.iter().filter(move |info| info.project() == project && info.name != name)
}

fn find<'a>(table: &'a Table, name: &str) -> Result<&'a NamespaceInfo, CommandError> {
    table.get_by_name(name).map(|info| &**info).ok_or_else(|| rejection(Reason::NoSuchNamespace, name))
}
