//! Small objects, access keys and FlareDB namespaces.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use photon_client::storage::content_type;
use serde_json::{Value, json};

use super::{Kind, kind};
use crate::{
    calls::{Call, Job},
    content::Data,
    field::{Content, Shape, extra, field},
    json::Json as _,
    plan::Action,
    resource::Resource,
    state::{Listing, note},
    syntax::{self, SECONDS, SIZE},
    template::Piece,
    wire::Service::{FlareDb, LightningStor},
};

/// The runner changes objects through S3.
pub(crate) static OBJECT: Kind = Kind {
    parent: "bucket",
    main_key: "file",
    fields: &[
        extra("file", Shape::Content(Content::Object), "The content, at most 1 MiB."),
        extra("content-type", Shape::Text, "Default: by the extension of the object's name."),
    ],
    default: |object, key| {
        let headers = content_type::headers(&object.id.name);
        let by_extension = lightningstor_client::text(&headers, "content-type");
        (key == "content-type").then(|| by_extension.unwrap_or("application/octet-stream").into())
    },
    calls: |job| {
        let has_content = job.step.resource.data.contains_key("file");
        ensure!(job.step.action == Action::Delete || has_content, "an object needs the key file");
        Ok(Vec::new())
    },
    ..kind("object", LightningStor, "", "")
};

pub(crate) static ACCESS_KEY: Kind = Kind {
    create: "CreateScopedAccessKey",
    spec: "",
    declared_as: "access_key",
    fields: &[
        field("bucket", "bucket").names("bucket", "").fixed(),
        field("prefix", "prefix").read("scope.prefix").fixed(),
        field("read-only", "is_read_only").fixed(),
        extra("append-only", Shape::Flag, "The key never destroys a version.")
            .read("scope.is_append_only")
            .fixed(),
        field("expires-in", "lifetime_s").syntax(&SECONDS).or("0").noted().fixed(),
        field("comment", "comment"),
        extra("secret-file", Shape::Text, "A new file that gets the key and its secret, as JSON.")
            .noted()
            .fixed(),
    ],
    names: |_, name| {
        ensure!(!name.contains('/'), "the name of a key cannot contain '/'");
        Ok(vec![name.to_owned()])
    },
    rows: |rows, listing| {
        separate_spares(rows, listing);
        for row in rows {
            row["extra"]["bucket"] = row["scope"]["bucket"].text().into();
            if note(row, "expires-in").is_null() {
                let lifetime_ms =
                    row["scope"]["expires_unix_ms"].number().saturating_sub(row["created_unix_ms"].number());
                row["extra"]["expires-in"] = syntax::time((lifetime_ms + 500) / 1_000 * 1_000).into();
            }
        }
        Ok(())
    },
    calls: key_calls,
    ..kind("access-key", LightningStor, "AccessKey", "id")
};

/// A rebuild needs the new copy of a key while the guest still uses the old one, so copies alternate between the
/// plain name and the one with this ending.
const SECOND_NAME: &str = "/2";

/// Returns the declared name for the successor of a copy.
pub(crate) fn other_name(name: &str, current: &Value) -> String {
    if current["declared"]["name"] == name { format!("{name}{SECOND_NAME}") } else { name.to_owned() }
}

/// Gives the copy that its instance holds the plain name. The other one is a spare from an interrupted run.
fn separate_spares(rows: &mut [Value], listing: &Listing) {
    let mut copies: BTreeMap<String, Vec<&mut Value>> = BTreeMap::new();
    for row in rows.iter_mut().filter(|row| row["name"].text().contains('/')) {
        let name: Vec<_> = row["name"].text().split('/').take(2).collect();
        copies.entry(name.join("/")).or_default().push(row);
    }
    let notes =
        listing.of_kind("instance").iter().flat_map(|instance| instance["declared"]["notes"].entries());
    let held: BTreeSet<_> = notes.map(|(_, id)| id.text()).collect();
    for (name, mut rows) in copies {
        rows.sort_by_key(|row| (!held.contains(row["id"].text()), row["name"] != name));
        for (index, row) in rows.into_iter().enumerate() {
            row["name"] = if index == 0 { name.clone() } else { format!("{name}/spare") }.into();
            row["is_spare"] = (index > 0).into();
        }
    }
}

fn key_calls(job: &Job<'_>) -> Result<Vec<Call>> {
    let mut call = job.unnamed_call()?;
    if job.step.action != Action::Create {
        return Ok(vec![call]);
    }
    if job.value("append-only") == true {
        ensure!(job.value("read-only") == false, "a key is either append-only or read-only");
        call.request["is_read_only"] = Value::Null;
        "CreateAppendOnlyKey".clone_into(&mut call.method);
    } else if !job.sets("bucket") && !job.sets("prefix") && job.value("expires-in") == "0" {
        call.request["lifetime_s"] = Value::Null;
        "CreateAccessKey".clone_into(&mut call.method);
    }
    Ok(vec![call])
}

/// Each instance gets its own copy of a key, since no secret can be read again for a later instance.
pub(crate) fn instance_key(key: &str, instance: &str) -> String {
    format!("{key}/{instance}")
}

pub(crate) fn keys_in_user_data(instance: &Resource) -> Vec<&str> {
    let Some(Data::Template(pieces)) = instance.data.get("user-data") else { return Vec::new() };
    let names = pieces.iter().filter_map(|piece| match piece {
        Piece::Key { name, .. } => Some(name.as_str()),
        Piece::Text(_) => None,
    });
    names.collect()
}

pub(crate) static NAMESPACE: Kind = Kind {
    spec: "",
    loses: "its records",
    fields: &[field("size", "bytes_max").syntax(&SIZE).kept()],
    calls: |job| {
        let mut request = json!({
            "name": job.name(),
            "file": job.plan.file.name,
            "expected_id": job.row()["id"],
            "expected_bytes_max": job.row()["bytes_max"],
        });
        if job.step.action != Action::Delete {
            // The API would take a size of 0 as a deletion.
            ensure!(!["", "0"].contains(&job.value("size").text()), "size: expected a size such as 64M");
            request["bytes_max"] = (SIZE.parse)(job.value("size").text())?;
        }
        Ok(vec![job.call("ChangeDeclaredNamespace", request)])
    },
    ..kind("namespace", FlareDb, "ProjectNamespace", "name")
};
