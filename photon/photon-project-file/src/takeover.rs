//! Adoptions and renames.
//!
//! A plan is made for the project as it will be afterwards: this module changes the names and owners in what was
//! read, and returns the calls that make that true. Each resource is changed alone, so what refers to a renamed
//! resource by name is corrected whenever its old name is free.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use photon_client::syntax::target::Target;
use photon_records::declarations::v1::{Declaration, DeclarationChange, SetDeclarationsRequest};
use serde_json::{Value, json};
use tonic::Code;

use crate::{
    calls::Call,
    cloud::Cloud,
    json::Json as _,
    kinds::{FILE_MARK, balancing::MEMBER_MARK, firewall, listener::SITE_POLICY},
    plan::{Options, selection},
    resource::{Id, ProjectFile},
    state::{Listing, Observed, State},
};

pub(crate) const RENAMED_FROM: &str = "renamed-from";
/// The server's limit for one request.
const CHANGES_MAX: usize = 100;
/// The kinds whose owner is in a field of the API, and not in a declaration.
const MARKED_IN_FIELDS: [&str; 5] = ["rule", "member", "policy", "site-policy", "namespace"];

/// Gives the rows their new names. A renamed row gets `renamed-from`, and one that names it `is_retagged`.
pub(crate) fn rename(listing: &mut Listing, file: &ProjectFile) {
    for resource in file.resources.values().filter(|resource| !resource.renamed_from.is_empty()) {
        let Id { kind, name, .. } = &resource.id;
        let old = &resource.renamed_from;
        let find = |name: &str| {
            listing.of_kind(kind).iter().find(|row| row["name"] == name).map(|row| row["id"].clone())
        };
        let id = match (find(old), find(name)) {
            (Some(_), Some(_)) => continue,
            (id, _) => id,
        };
        for row in listing.rows.values_mut().flatten().chain(listing.by_id.values_mut()) {
            // A load balancer's port has its ID.
            if id.as_ref() == Some(&row["id"]) && row["name"] == *old {
                row.put("", json!({ "name": name, RENAMED_FROM: old }));
            }
            let before = [row["notes"].clone(), row["declared"].clone()];
            follow_rename(row, kind, old, name);
            if before != [row["notes"].clone(), row["declared"].clone()] {
                row["is_retagged"] = true.into();
            }
        }
        for pool in &mut listing.pools {
            for (own_kind, own) in [("pool", &mut pool.name), ("load-balancer", &mut pool.balancer)] {
                if own_kind == *kind && own == old {
                    own.clone_from(name);
                }
            }
        }
    }
}

/// Corrects the places in which the engine has stored another resource's name.
fn follow_rename(row: &mut Value, kind: &str, old: &str, new: &str) {
    for tag in row.pointer_mut("/notes/tags").and_then(Value::as_array_mut).into_iter().flatten() {
        let target = match (kind, tag.text().strip_prefix(MEMBER_MARK).map(Target::parse)) {
            ("instance", Some(Ok(Target::Instance(name, port)))) if name == old => {
                Target::Instance(new.to_owned(), port)
            }
            ("subnet", Some(Ok(Target::InSubnet(address, name)))) if name == old => {
                Target::InSubnet(address, new.to_owned())
            }
            _ => continue,
        };
        *tag = format!("{MEMBER_MARK}{target}").into();
    }
    let with_new_instance = |name: &str| {
        let mut parts: Vec<_> = name.split('/').collect();
        *parts.get_mut(1).filter(|instance| kind == "instance" && **instance == old)? = new;
        Some(parts.join("/"))
    };
    if row["declared"]["key"].text().starts_with("access_key/")
        && let Some(name) = with_new_instance(row["declared"]["name"].text())
    {
        row["name"] = name.as_str().into();
        row["declared"]["name"] = name.into();
    }
    let Some(notes) = row.pointer_mut("/declared/notes").and_then(Value::as_object_mut) else { return };
    let source = |volume: &str| json!(format!("volume:{volume}")).to_string();
    for (key, mut value) in std::mem::take(notes) {
        if kind == "volume" && key == "image" && value == source(old) {
            value = source(new).into();
        }
        let renamed = with_new_instance(&key).filter(|_| key.starts_with("access-key."));
        notes.insert(renamed.unwrap_or(key), value);
    }
}

/// Gives the file the resources of its earlier name and, if asked to, those that it describes.
pub(crate) fn claim(state: &mut State, file: &ProjectFile, options: &Options) {
    for (id, observed) in &mut state.resources {
        // Every project has the group `default` and its first rules, so no file may delete them.
        let is_given = |is_implied: bool| {
            (id.kind == "security-group" && id.name == "default") || (is_implied && id.parent == "default")
        };
        let is_adopted = file.resources.get(id).is_some_and(|resource| {
            options.adopts
                && !is_given(resource.is_implied)
                && selection::is_selected(resource, file, options)
        });
        if !observed.resource.is_implied && (is_adopted || file.is_named(&observed.file)) {
            observed.file.clone_from(&file.name);
        }
    }
    state.inherit_files();
}

/// Returns the resources whose records must change. A step takes over an object, by writing it again. An
/// application belongs to the file of its instance.
pub(crate) fn pending(state: &State) -> Vec<&Observed> {
    let is_pending = |observed: &&Observed| {
        let has_changed = observed.file != observed.stored_file
            || old_name(observed).is_some()
            || observed.row["is_retagged"] == true;
        has_changed && !observed.is_setting() && !["object", "app"].contains(&observed.resource.id.kind)
    };
    state.resources.values().filter(is_pending).collect()
}

pub(crate) fn old_name(observed: &Observed) -> Option<&str> {
    observed.row[RENAMED_FROM].as_str()
}

/// Returns the call that renames a resource, unless it has its name only in its declaration.
pub(crate) fn rename_call(observed: &Observed) -> Option<Call> {
    let kind = observed.resource.kind;
    old_name(observed).filter(|_| !["access-key", "floating-ip"].contains(&kind.name))?;
    let mut request = json!({ kind.selector: observed.row["id"] });
    request.put(kind.spec, json!({ "name": observed.resource.id.name }));
    Some(Call { service: kind.service, method: format!("Update{}", kind.noun), request })
}

/// Returns the call that changes the owner of a kind in [`MARKED_IN_FIELDS`].
fn mark_call(observed: &Observed) -> Call {
    let Observed { resource, file, row, .. } = observed;
    let mut tags: Vec<_> = row["notes"]["tags"].texts().into_iter().map(str::to_owned).collect();
    tags.retain(|tag| !tag.starts_with(FILE_MARK));
    tags.extend((!file.is_empty()).then(|| format!("{FILE_MARK}{file}")));
    let spec = json!({ "notes": { "tags": tags } });
    let (method, request) = match resource.id.kind {
        "rule" => {
            let description = firewall::marked_description(file, row["description"].text());
            ("UpdateRule", json!({ "rule": row["id"], "description": description }))
        }
        "member" => ("UpdateMember", json!({ "pool": row["parent_id"], "member": row["id"], "spec": spec })),
        "namespace" => {
            let mut request = json!({ "name": row["name"], "file": file, "expected_id": row["id"] });
            request.put("", json!({ "bytes_max": row["bytes_max"], "expected_bytes_max": row["bytes_max"] }));
            ("ChangeDeclaredNamespace", request)
        }
        kind => {
            let whole_site = kind == SITE_POLICY.name;
            let policy = &row[if whole_site { "name" } else { "id" }];
            let request = json!({ "listener": row["listener_id"], "policy": policy, "whole_site": whole_site, "spec": spec });
            ("UpdatePolicy", request)
        }
    };
    Call { service: resource.kind.service, method: method.to_owned(), request }
}

fn declaration_change(observed: &Observed, file: &ProjectFile) -> DeclarationChange {
    let Observed { resource, row, .. } = observed;
    // An instance's copy of a key keeps the one of its two names that it has.
    let is_copy = resource.id.kind == "access-key" && resource.id.name.contains('/');
    let name = if is_copy { row["declared"]["name"].text() } else { &resource.id.name };
    let mut declaration = Declaration::new(&observed.file, name);
    for (key, note) in row["declared"]["notes"].entries() {
        declaration.notes.insert(key.to_owned(), note.text().to_owned());
    }
    // What the cloud cannot tell is taken to be as the file says, so that a later edit is noticed.
    for field in
        resource.kind.fields.iter().filter(|field| field.is_noted && resource.values[field.key].is_null())
    {
        if let Some(value) = file.resources.get(&resource.id).and_then(|stated| stated.values.get(field.key))
        {
            declaration.notes.insert(field.key.to_owned(), value.to_string());
        }
    }
    let mut change = DeclarationChange::default();
    resource.kind.declared_as.clone_into(&mut change.kind);
    row["id"].text().clone_into(&mut change.id);
    change.expected_file.clone_from(&observed.stored_file);
    change.declaration = Some(declaration);
    change
}

/// Changes the owners, and then the names. After an interruption, a resource is still found by its old name.
pub(crate) async fn run(takeovers: &[&Observed], file: &ProjectFile, cloud: &Cloud) -> Result<()> {
    let (marked, declared): (Vec<&Observed>, Vec<&Observed>) =
        takeovers.iter().partition(|observed| MARKED_IN_FIELDS.contains(&observed.resource.id.kind));
    let services: BTreeSet<_> = declared.iter().map(|observed| observed.resource.kind.service).collect();
    for service in services {
        let own = declared.iter().filter(|observed| observed.resource.kind.service == service);
        let changes: Vec<_> = own.map(|observed| declaration_change(observed, file)).collect();
        for changes in changes.chunks(CHANGES_MAX) {
            let mut request = SetDeclarationsRequest::default();
            request.project.clone_from(&cloud.project.id);
            request.changes = changes.to_vec();
            let request = photon_client::connect::request(request, cloud.timeout());
            let result = cloud.declarations(service)?.set_declarations(request).await;
            let is_older = result.as_ref().is_err_and(|status| status.code() == Code::Unimplemented);
            ensure!(!is_older, "{} cannot take resources over yet; upgrade all nodes first", service.name());
            result.with_context(|| format!("{} did not take the resources over", service.name()))?;
        }
    }
    let marks = marked.into_iter().map(|observed| (observed, mark_call(observed)));
    let renames = declared.into_iter().filter_map(|observed| Some((observed, rename_call(observed)?)));
    for (observed, call) in marks.chain(renames) {
        let result = cloud.call(call.service, &call.method, call.request).await;
        result.with_context(|| {
            format!("could not take over {}; another run continues here", observed.resource.id)
        })?;
    }
    Ok(())
}
