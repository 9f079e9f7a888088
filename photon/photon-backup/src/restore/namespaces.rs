//! Projects' namespaces in FlareDB. They hold applications' data, so a restore in place leaves them alone, like
//! the contents of volumes. A namespace is rolled back only by name.

mod settings;

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, anyhow, ensure};
use flaredb_client::{
    CommitWithTtlRequest, Error, RdbClient, RecordWithTtl, ScanRequest, ScanWithTtlResponse, WriteWithTtl,
    idempotency_id, write_with_ttl::Op,
};
use flaredb_proto::{
    split_project_namespace,
    v1::{Namespace, ProjectNamespace},
};
use photon_projects::{Editor, NAMESPACE};
use photon_runtime::{
    operator::{NonInteractive, confirm},
    output::remark,
};

use self::settings::Settings;
use super::{
    Cloud, Selection, Source, Unsuitable,
    destination::{Destination, Identity},
    differences, transfer,
};
use crate::{
    backup::{namespaces::Namespaces, stores::Stores},
    failure::Misuse,
};

const COMMIT_WRITES_MAX: u32 = 256;

pub(super) fn is_system(name: &str) -> bool {
    split_project_namespace(name).is_none()
}

/// Removes the projects' namespaces from the records that will replace the live ones.
pub(super) async fn exclude(scratch: &Stores<'_>) -> Result<()> {
    let namespaces = scratch.flaredb.namespaces();
    for namespace in namespaces.list().await? {
        if !is_system(&namespace.name) {
            namespaces.delete(&namespace.name).await?;
        }
    }
    Ok(())
}

/// Explains that namespaces are not restored, and names those that will lose their project.
pub(super) async fn preview(backup: &Stores<'_>, live: &Stores<'_>) -> Result<()> {
    let current = live.flaredb.namespaces().list().await?;
    let saved = backup.flaredb.namespaces().list().await?;
    if current.iter().chain(&saved).all(|namespace| is_system(&namespace.name)) {
        return Ok(());
    }
    remark("The projects' database namespaces stay as they are; restore one with --namespace NAME.");
    let projects = Editor::new(backup.open(NAMESPACE.prefix).await?).projects().await?;
    let project_ids: BTreeSet<_> = projects.into_iter().map(|project| project.id).collect();
    for (project_id, name) in current.iter().filter_map(|namespace| split_project_namespace(&namespace.name))
    {
        if !project_ids.contains(project_id) {
            remark(&format!(
                "Warning: the backup lacks the project of namespace {name}. Only operators will reach it, with: \
                 photon db --project {project_id} …"
            ));
        }
    }
    Ok(())
}

/// Replaces the records of one namespace through ordinary commits, so versions never repeat.
pub(super) async fn restore_one(source: &Source<'_>, cloud: &Cloud<'_>, selection: &Selection) -> Result<()> {
    let backup = &source.records.flaredb;
    let live = &cloud.stores.flaredb;
    let choice = Namespaces::Database { project_id: selection.project.clone(), name: selection.name.clone() };
    transfer::load_part(source, &choice)?;
    let (saved_project_id, saved) = find(backup, selection).await?;
    let destination = Destination::find(cloud, selection, &saved_project_id, &selection.name).await?;
    destination.warn_about_secrets("records");
    let Destination { project, name, identity } = destination;
    let project_id = project.id;
    let name = name.as_str();
    let mut settings = Settings::read(backup, &saved_project_id, &selection.name).await?;
    if identity != Identity::Same {
        settings.file.clear();
    }
    let existing = match live.projects().get(&project_id, name).await {
        Err(Error::NotFound { .. }) => None,
        result => Some(result?),
    };
    ensure!(
        existing.is_none() || selection.new_name.is_none(),
        Misuse(format!("namespace {name} exists already; choose another name, or delete it"))
    );
    remark(&format!("namespace {name} of project {} gets the backup's {} records", project.name, saved.keys));
    let fits = |target: &ProjectNamespace| saved.bytes <= target.bytes_max && saved.keys <= target.keys_max;
    if selection.dry_run {
        if let Some(target) = &existing {
            let mut expected = Settings::read(live, &project_id, name).await?;
            expected.bytes_max = if fits(target) { target.bytes_max } else { saved.bytes_max };
            differences::print(&settings.differences(&expected)?);
        }
        return Ok(());
    }
    if existing.is_some() {
        let action = format!("[project {}] This replaces all records of namespace {name}.", project.name);
        confirm(&action, selection.yes, NonInteractive::Refused)?;
    }
    let target = match existing {
        Some(target) if fits(&target) => Ok(target),
        Some(_) => live.projects().resize(&project_id, name, saved.bytes_max).await,
        None => settings.create(live, &project_id, name).await,
    };
    let target = target.with_context(|| format!("namespace {name} was not restored"))?.full_name;
    if has_expiring_records(backup, &saved.name).await? {
        let probe = CommitWithTtlRequest { namespace: target.clone(), ..CommitWithTtlRequest::default() };
        let refusal =
            || format!("namespace {name} was not restored: its records expire, which needs upgraded nodes");
        live.commit_with_ttl(probe).await.with_context(refusal)?;
    }
    let incomplete = || format!("namespace {name} is incomplete; restore it again");
    // Deleting first keeps the namespace within its size.
    write_each(live, &target, live, &target, to_delete).await.with_context(incomplete)?;
    write_each(backup, &saved.name, live, &target, to_put).await.with_context(incomplete)?;
    differences::print(&settings.differences(&Settings::read(live, &project_id, name).await?)?);
    Ok(())
}

fn to_delete(record: RecordWithTtl) -> WriteWithTtl {
    WriteWithTtl { key: record.key, op: Some(Op::Delete(true)), ttl_ms: 0 }
}

/// No time passes in the backup's database, so the record gets the time that it had left.
fn to_put(record: RecordWithTtl) -> WriteWithTtl {
    WriteWithTtl { key: record.key, op: Some(Op::Put(record.value)), ttl_ms: record.ttl_ms }
}

async fn has_expiring_records(backup: &RdbClient, name: &str) -> Result<bool> {
    let mut scan = ScanRequest { namespace: name.to_owned(), keys_only: true, ..ScanRequest::default() };
    loop {
        let page = backup.scan_page_with_ttl(scan.clone()).await?;
        let is_found = page.records.iter().any(|record| record.ttl_ms > 0);
        if is_found || page.next_key.is_empty() {
            return Ok(is_found);
        }
        scan.start_key = page.next_key;
    }
}

/// Also reads from a node that does not support expiry.
async fn read_page(source: &RdbClient, scan: &ScanRequest) -> Result<ScanWithTtlResponse, Error> {
    match source.scan_page_with_ttl(scan.clone()).await {
        Err(Error::Protocol { .. }) => Ok(source.scan_page(scan.clone()).await?.into()),
        result => result,
    }
}

/// Returns the selected namespace of the backup, with the ID of its project.
async fn find(backup: &RdbClient, selection: &Selection) -> Result<(String, Namespace)> {
    let mut matches = Vec::new();
    for namespace in backup.namespaces().list().await? {
        let Some((project_id, name)) = split_project_namespace(&namespace.name) else { continue };
        if name == selection.name && selection.project.as_deref().is_none_or(|id| id == project_id) {
            matches.push((project_id.to_owned(), namespace));
        }
    }
    let name = &selection.name;
    ensure!(matches.len() <= 1, Misuse(format!("several projects have a namespace {name}; add --project")));
    let scope = if selection.project.is_some() { " in that project" } else { "" };
    matches.pop().ok_or_else(|| Unsuitable::because(anyhow!("the backup has no namespace {name}{scope}")))
}

/// Commits one write to the target for each record of the source. Each page is read at the latest revision,
/// because the writes can push an earlier one out of the history.
async fn write_each(
    source: &RdbClient,
    source_name: &str,
    target: &RdbClient,
    target_name: &str,
    to_write: fn(RecordWithTtl) -> WriteWithTtl,
) -> Result<()> {
    let mut scan =
        ScanRequest { namespace: source_name.to_owned(), limit: COMMIT_WRITES_MAX, ..ScanRequest::default() };
    loop {
        let page = read_page(source, &scan).await?;
        let commit = CommitWithTtlRequest {
            namespace: target_name.to_owned(),
            compares: Vec::new(),
            writes: page.records.into_iter().map(to_write).collect(),
            idempotency_id: idempotency_id(),
        };
        if commit.writes.iter().any(|write| write.ttl_ms > 0) {
            target.commit_with_ttl(commit).await?;
        } else if !commit.writes.is_empty() {
            target.commit(commit.split().0).await?;
        }
        if page.next_key.is_empty() {
            return Ok(());
        }
        scan.start_key = page.next_key;
    }
}
