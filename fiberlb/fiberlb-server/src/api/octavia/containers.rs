//! `/v1/containers` of Barbican's API: certificates that are put together from secrets.

use std::collections::BTreeMap;

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use photon_runtime::Action;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    Octavia,
    enums::undone,
    fault::Fault,
    fields::Fields,
    request::{Answer, RequestContext},
    secrets::{common, page, reference, referred},
};
use crate::{
    editor::{JoinSecrets, Stored},
    metadata::records::CertificateRecord,
};

/// The only type of containers that listeners have a use for.
const TYPE: &str = "certificate";
/// What secrets are in one for.
const PURPOSES: [&str; 3] = ["certificate", "intermediates", "private_key"];

fn shown(stored: &Stored<CertificateRecord>, address: &str) -> Value {
    let secret = |(purpose, id): (&String, &Uuid)| json!({ "name": purpose, "secret_ref": reference(address, &id.to_string()) });
    let mut container = common(stored);
    container["container_ref"] = reference(address, &stored.id.to_string()).into();
    container["type"] = TYPE.into();
    container["secret_refs"] = stored.record.parts.iter().map(secret).collect();
    container["consumers"] = json!([]);
    container
}

pub(super) async fn list(State(octavia): State<Octavia>, visit: RequestContext) -> Result<Answer, Fault> {
    let certificates = octavia.certificates(&visit).await?;
    let containers = certificates.iter().filter(|stored| !stored.record.parts.is_empty());
    let containers = containers.map(|stored| shown(stored, &visit.address)).collect();
    Ok(page("containers", containers, &visit))
}

pub(super) async fn create(
    State(octavia): State<Octavia>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = visit.caller(Action::Write)?;
    let project = octavia.home(&visit, &caller, "").await?;
    let mut fields = Fields::whole("container", &body)?;
    let kind = fields.needed("type")?;
    if kind != TYPE {
        return Err(undone(&format!("containers of type {kind}")));
    }
    let (name, mut parts) = (fields.text("name")?.unwrap_or_default(), BTreeMap::new());
    for mut secret in fields.list("secret_refs", "secret_ref")? {
        let (purpose, secret) = (secret.needed("name")?, secret.needed("secret_ref")?);
        if !PURPOSES.contains(&purpose.as_str()) {
            return Err(undone(&format!("{purpose} of a container")));
        }
        parts.insert(purpose, referred("secret_ref", &secret)?);
    }
    let change = JoinSecrets { name: &name, parts: &parts };
    let ((id, _), _) = octavia.api.editor.edit(&project, &caller.author(), &change).await?;
    let reference = reference(&visit.address, &id.to_string());
    Ok(Answer(StatusCode::CREATED, json!({ "container_ref": reference })))
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let stored = octavia.certificate(&visit, &id).await?;
    Ok(Answer(StatusCode::OK, shown(&stored, &visit.address)))
}
