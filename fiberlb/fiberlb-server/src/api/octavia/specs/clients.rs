//! Parses header insertion and session persistence.

use fiberlb_proto::v1::{InsertHeaders, Note, SessionPersistence, SessionPersistenceType};
use serde_json::Value;

use super::{super::enums::PERSISTENCE_TYPE, Fault, Fields};
use crate::metadata::tls::CertificateHeader;

/// Headers that a listener can insert.
pub(in crate::api::octavia) const INSERTED: [&str; 3] =
    ["X-Forwarded-For", "X-Forwarded-Port", "X-Forwarded-Proto"];

/// Headers that a listener is to insert.
pub(super) struct Inserted {
    pub(super) headers: InsertHeaders,
    /// Those that tell of certificates of clients, by their names.
    pub(super) of_certificates: Vec<String>,
    /// What was said of them.
    pub(super) note: Note,
}

/// Headers that a listener is to insert. As in Octavia, members get the others as clients send them.
pub(super) fn inserted(fields: &mut Fields, is_new: bool) -> Result<Option<Inserted>, Fault> {
    const FIELD: &str = "insert_headers";
    let wanted = match fields.take(FIELD) {
        None if !is_new => return Ok(None),
        None | Some(Value::Null) => Value::Object(Default::default()),
        Some(wanted) => wanted,
    };
    let accepted = "It has to be an object with \"true\" or \"false\" for each header.";
    let Value::Object(headers) = &wanted else {
        return Err(Fault::value(FIELD, &wanted.to_string(), accepted));
    };
    let known = INSERTED.into_iter().chain(CertificateHeader::ALL.map(CertificateHeader::name));
    let known: Vec<&str> = known.collect();
    let (mut is_inserted, mut of_certificates) = ([false; INSERTED.len()], Vec::new());
    for (name, value) in headers {
        let Some(index) = known.iter().position(|known| known == name) else {
            return Err(Fault::value(FIELD, name, &format!("It has to be one of: {}", known.join(", "))));
        };
        let is_wanted = match value.to_string().trim_matches('"').to_ascii_lowercase().as_str() {
            "true" => true,
            "false" => false,
            other => return Err(Fault::value(FIELD, other, accepted)),
        };
        match is_inserted.get_mut(index) {
            Some(is_inserted) => *is_inserted = is_wanted,
            None if is_wanted => of_certificates.push(name.clone()),
            None => {}
        }
    }
    let [x_forwarded_for, x_forwarded_port, x_forwarded_proto] = is_inserted.map(Some);
    let value = if headers.is_empty() { String::new() } else { wanted.to_string() };
    let note = Note { name: FIELD.to_owned(), value };
    let headers = InsertHeaders { x_forwarded_for, x_forwarded_port, x_forwarded_proto };
    Ok(Some(Inserted { headers, of_certificates, note }))
}

/// How clients of a pool come back to their members. Null takes it away.
pub(super) fn persistence(fields: &mut Fields) -> Result<Option<SessionPersistence>, Fault> {
    const FIELD: &str = "session_persistence";
    let wanted = match fields.take(FIELD) {
        None => return Ok(None),
        Some(Value::Null) => {
            let none = SessionPersistenceType::None.into();
            return Ok(Some(SessionPersistence { r#type: none, cookie_name: String::new() }));
        }
        Some(wanted) => wanted,
    };
    let mut fields = Fields::new(FIELD, wanted)?;
    let kind = PERSISTENCE_TYPE.read(&fields.needed("type")?)?;
    let cookie_name = fields.text("cookie_name")?.unwrap_or_default();
    fields.end()?;
    Ok(Some(SessionPersistence { r#type: kind, cookie_name }))
}
