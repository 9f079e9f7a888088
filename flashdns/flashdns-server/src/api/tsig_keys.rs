//! Validates TSIG keys, and converts them between the API and the store. Errors never repeat a secret.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use flashdns_core::{Name, present, tsig};
use flashdns_proto::v1;
use photon_projects::Projects;
use photon_runtime::advice::{invalid_field, invalid_request};
use tonic::Status;

use super::status::{bad_text, invalid, quoted};
use crate::{
    editor::ZoneName,
    metadata::{records::Id, settings::TsigKey},
    secrets::Secrets,
    text,
};

/// Maximum number of names, and of types, that one key can be limited to.
const LIMITS_MAX: usize = 32;

pub(super) struct ParsedKey {
    pub(super) key: tsig::Key,
    algorithm: String,
    secret: Vec<u8>,
}

/// Parses a key name. Special characters are rejected because key names end up in other servers'
/// configuration files.
pub(super) fn parse_name(text: &str) -> Result<Name, Status> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let name =
        Name::parse(text).ok().filter(|name| is_plain && !name.is_root()).map(|name| name.to_lowercase());
    name.ok_or_else(|| invalid("key name", quoted(text), "a domain name of letters, digits, '-' and '_'"))
}

pub(super) fn parse(key: &v1::TsigKey) -> Result<ParsedKey, Status> {
    let algorithm = match key.algorithm.trim_end_matches('.') {
        "" => "hmac-sha256".to_owned(),
        other => other.to_ascii_lowercase(),
    };
    let secret = STANDARD.decode(key.secret.trim()).ok().filter(|secret| (16..=512).contains(&secret.len()));
    let secret = secret.ok_or_else(|| invalid_field("secret", "expected 16 to 512 bytes in base64"))?;
    let key = tsig::Key::new(parse_name(&key.name)?, &algorithm, &secret).ok_or_else(|| {
        invalid("algorithm", quoted(&algorithm), "hmac-sha256, hmac-sha384, hmac-sha512 or hmac-sha1")
    })?;
    Ok(ParsedKey { key, algorithm, secret })
}

/// The record of a new key, and its secret in base64.
pub(super) fn create(
    secrets: &Secrets,
    zone: &ZoneName,
    mut key: v1::TsigKey,
) -> Result<(TsigKey, String), Status> {
    let limits = key.names.len().max(key.types.len());
    if !key.transfer && !key.update {
        return Err(invalid_request("key", "a key must allow transfer, update or both"));
    }
    if limits > 0 && !key.update {
        return Err(invalid_request(
            "key.update",
            "names and types only limit updates, which this key does not allow",
        ));
    }
    if limits > LIMITS_MAX {
        return Err(invalid("names and types", limits, "at most 32 of each"));
    }
    if key.secret.is_empty() {
        key.secret = STANDARD.encode(rand::random::<[u8; 32]>());
    }
    let id = Id::random();
    let ParsedKey { algorithm, secret, .. } = parse(&key)?;
    let types =
        key.types.iter().map(|rtype| text::type_number(rtype).map_err(|error| bad_text("types", &error)));
    let record = TsigKey {
        id,
        name: parse_name(&key.name)?.to_string(),
        algorithm,
        transfer: key.transfer,
        update: key.update,
        names: key.names.iter().map(|name| parse_pattern(zone, name)).collect::<Result<_, _>>()?,
        types: types.collect::<Result<_, _>>()?,
        sealed_secret: secrets.seal(id, &secret)?,
        ownership: None,
    };
    Ok((record, STANDARD.encode(secret)))
}

fn parse_pattern(zone: &ZoneName, input: &str) -> Result<String, Status> {
    let (_, pattern) = text::owner(zone, input).map_err(|error| bad_text("names", &error))?;
    let wildcard_labels: Vec<&str> = pattern.split('.').filter(|label| label.contains('*')).collect();
    match wildcard_labels[..] {
        [] | ["*"] => Ok(pattern),
        _ => Err(invalid("names", quoted(input), "at most one '*', as a whole label")),
    }
}

/// The key without its secret.
pub(super) fn describe(key: TsigKey, projects: &Projects) -> v1::TsigKey {
    let TsigKey { name, algorithm, transfer, update, names, types, ownership, .. } = key;
    let owner = ownership.map(|ownership| v1::CredentialOwner {
        state: projects.owner_state(&ownership).name().to_owned(),
        user: ownership.user_name,
        user_id: ownership.user_id,
        credential_id: ownership.credential_id,
    });
    let types = types.into_iter().map(present::type_name).collect();
    v1::TsigKey { name, algorithm, secret: String::new(), transfer, update, names, types, owner }
}
