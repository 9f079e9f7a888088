//! Parses header insertion and session persistence.

use fiberlb_proto::v1::{InsertHeaders, Note, SessionPersistence, SessionPersistenceType};
use serde_json::Value;

use super::{super::enums::PERSISTENCE_TYPE, Fault, Fields};
use crate::metadata::tls::CertificateHeader;

/// Headers that a listener can insert.
pub(in crate::api::octavia) const FORWARDED_HEADERS: [&str; 3] =
    ["X-Forwarded-For", "X-Forwarded-Port", "X-Forwarded-Proto"];

/// The parsed `insert_headers` field of a listener.
pub(super) struct HeaderInsertion {
    pub(super) headers: InsertHeaders,
    /// The names of the headers that describe the client's certificate.
    pub(super) certificate_headers: Vec<String>,
    /// The field's original value, to be echoed in responses.
    pub(super) note: Note,
}

/// Parses `insert_headers`. As in Octavia, headers that are not listed reach members as the client sent them.
pub(super) fn header_insertion(fields: &mut Fields, is_new: bool) -> Result<Option<HeaderInsertion>, Fault> {
    const FIELD: &str = "insert_headers";
    let requested = match fields.take(FIELD) {
        None if !is_new => return Ok(None),
        None | Some(Value::Null) => Value::Object(Default::default()),
        Some(requested) => requested,
    };
    let accepted = "It must be an object with \"true\" or \"false\" for each header.";
    let Value::Object(headers) = &requested else {
        return Err(Fault::invalid_value(FIELD, &requested.to_string(), accepted));
    };
    let known_names =
        FORWARDED_HEADERS.into_iter().chain(CertificateHeader::ALL.map(CertificateHeader::name));
    let known_names: Vec<&str> = known_names.collect();
    let mut is_inserted = [false; FORWARDED_HEADERS.len()];
    let mut certificate_headers = Vec::new();
    for (name, value) in headers {
        let Some(index) = known_names.iter().position(|known| known == name) else {
            return Err(Fault::invalid_value(
                FIELD,
                name,
                &format!("It must be one of: {}", known_names.join(", ")),
            ));
        };
        let is_enabled = match value.to_string().trim_matches('"').to_ascii_lowercase().as_str() {
            "true" => true,
            "false" => false,
            other => return Err(Fault::invalid_value(FIELD, other, accepted)),
        };
        match is_inserted.get_mut(index) {
            Some(is_inserted) => *is_inserted = is_enabled,
            None if is_enabled => certificate_headers.push(name.clone()),
            None => {}
        }
    }
    let [x_forwarded_for, x_forwarded_port, x_forwarded_proto] = is_inserted.map(Some);
    let value = if headers.is_empty() { String::new() } else { requested.to_string() };
    let note = Note { name: FIELD.to_owned(), value };
    let headers = InsertHeaders { x_forwarded_for, x_forwarded_port, x_forwarded_proto };
    Ok(Some(HeaderInsertion { headers, certificate_headers, note }))
}

/// Parses a pool's `session_persistence`. Null disables it.
pub(super) fn persistence(fields: &mut Fields) -> Result<Option<SessionPersistence>, Fault> {
    const FIELD: &str = "session_persistence";
    let requested = match fields.take(FIELD) {
        None => return Ok(None),
        Some(Value::Null) => {
            let none = SessionPersistenceType::None.into();
            return Ok(Some(SessionPersistence { r#type: none, cookie_name: String::new() }));
        }
        Some(requested) => requested,
    };
    let mut fields = Fields::new(FIELD, requested)?;
    let kind = PERSISTENCE_TYPE.parse(&fields.required_text("type")?)?;
    let cookie_name = fields.text("cookie_name")?.unwrap_or_default();
    fields.end()?;
    Ok(Some(SessionPersistence { r#type: kind, cookie_name }))
}
