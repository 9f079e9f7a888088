//! Barbican's `/v1/containers`: certificates assembled from secrets.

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
    enums::unsupported_option,
    fault::Fault,
    fields::Fields,
    request::{Answer, RequestContext},
    secrets::{common_fields, page, parse_reference, reference},
};
use crate::{
    editor::{JoinSecrets, Stored},
    metadata::records::CertificateRecord,
};

/// The only container type that listeners use.
const TYPE: &str = "certificate";
/// The roles that a secret can have in a container.
const PURPOSES: [&str; 3] = ["certificate", "intermediates", "private_key"];

fn render_container(stored: &Stored<CertificateRecord>, address: &str) -> Value {
    let secret = |(purpose, id): (&String, &Uuid)| json!({ "name": purpose, "secret_ref": reference(address, &id.to_string()) });
    let mut container = common_fields(stored);
    container["container_ref"] = reference(address, &stored.id.to_string()).into();
    container["type"] = TYPE.into();
    container["secret_refs"] = stored.record.parts.iter().map(secret).collect();
    container["consumers"] = json!([]);
    container
}

pub(super) async fn list(State(octavia): State<Octavia>, context: RequestContext) -> Result<Answer, Fault> {
    let certificates = octavia.certificates(&context).await?;
    let containers = certificates.iter().filter(|stored| !stored.record.parts.is_empty());
    let containers = containers.map(|stored| render_container(stored, &context.address)).collect();
    Ok(page("containers", containers, &context))
}

pub(super) async fn create(
    State(octavia): State<Octavia>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = context.caller(Action::Write)?;
    let project = octavia.resolve_project(&context, &caller, "").await?;
    let mut fields = Fields::whole("container", &body)?;
    let kind = fields.required_text("type")?;
    if kind != TYPE {
        return Err(unsupported_option(&format!("containers of type {kind}")));
    }
    let name = fields.text("name")?.unwrap_or_default();
    let mut parts = BTreeMap::new();
    for mut secret in fields.list("secret_refs", "secret_ref")? {
        let purpose = secret.required_text("name")?;
        let secret = secret.required_text("secret_ref")?;
        if !PURPOSES.contains(&purpose.as_str()) {
            return Err(unsupported_option(&format!("{purpose} of a container")));
        }
        parts.insert(purpose, parse_reference("secret_ref", &secret)?);
    }
    let change = JoinSecrets { name: &name, parts: &parts };
    let ((id, _), _) = octavia.api.editor.edit(&project, &caller.author(), &change).await?;
    let reference = reference(&context.address, &id.to_string());
    Ok(Answer(StatusCode::CREATED, json!({ "container_ref": reference })))
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let stored = octavia.certificate(&context, &id).await?;
    Ok(Answer(StatusCode::OK, render_container(&stored, &context.address)))
}
