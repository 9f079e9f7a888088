//! EC2 key pair actions. A generated private key is returned once and never stored.

use std::collections::HashMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    DeleteKeyPairRequest, ImportKeyPairRequest, KeyPair, ListKeyPairsRequest, key_pairs_server::KeyPairs as _,
};

use super::{
    Call,
    fault::{Code, Fault},
    ids,
    lists::{Resource, Selection},
    tags,
    xml::Xml,
};
use crate::open_ssh;

/// The public key prefix and EC2 name of each key type.
const KEY_TYPES: [(&str, &str); 2] = [("ssh-ed25519 ", "ed25519"), ("ssh-rsa ", "rsa")];

impl Resource for KeyPair {
    const ID_PREFIX: &'static str = ids::KEY_PAIR;
    const KIND: &'static str = "key-pair";
    const NOT_FOUND: Code = Code::NoKeyPair;

    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn tags(&self) -> Option<&HashMap<String, String>> {
        Some(&self.tags)
    }

    fn filter_values(&self, filter: &str) -> Option<Vec<String>> {
        Some(vec![match filter {
            "key-name" => self.name.clone(),
            "key-pair-id" => ids::to_ec2(ids::KEY_PAIR, &self.id),
            "fingerprint" => self.fingerprint.clone(),
            _ => return None,
        }])
    }

    async fn list_all(call: &Call) -> Result<Vec<Self>, Fault> {
        let mut key_pairs = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = ListKeyPairsRequest { page_token, ..ListKeyPairsRequest::default() };
            let page = call.api().list_key_pairs(call.request(request)).await?.into_inner();
            key_pairs.extend(page.key_pairs);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(key_pairs);
            }
        }
    }
}

/// Renders the fields common to all key pair responses.
fn key_pair_xml(pair: &KeyPair) -> Xml {
    Xml::default()
        .text("keyPairId", ids::to_ec2(ids::KEY_PAIR, &pair.id))
        .text("keyName", &pair.name)
        .text("keyFingerprint", &pair.fingerprint)
        .list("tagSet", tags::to_xml(&pair.tags))
}

pub(super) async fn describe(mut call: Call) -> Result<Xml, Fault> {
    let selection =
        Selection::parse(&mut call.form, "KeyPairId")?.with_names(call.form.string_list("KeyName")?);
    let include_public_key = call.form.flag("IncludePublicKey")?;
    call.validate_and_authorize(Action::Read)?;
    let (selected, _) = selection.select(KeyPair::list_all(&call).await?)?;
    let pairs = selected.iter().map(|pair| {
        let kind = KEY_TYPES.iter().find(|(prefix, _)| pair.public_key.starts_with(*prefix));
        key_pair_xml(pair)
            .optional_text("keyType", kind.map_or("", |(_, kind)| *kind))
            .text("createTime", ids::timestamp(pair.created_unix_ms))
            .optional_text("publicKey", if include_public_key { &pair.public_key } else { "" })
    });
    Ok(Xml::default().list("keySet", pairs))
}

pub(super) async fn import(mut call: Call) -> Result<Xml, Fault> {
    let name = call.form.required("KeyName")?;
    let key = STANDARD.decode(call.form.required("PublicKeyMaterial")?);
    let key = key.ok().and_then(|key| String::from_utf8(key).ok());
    let public_key = key
        .ok_or_else(|| Fault::new(Code::InvalidKeyFormat, "PublicKeyMaterial is not Base64-encoded text"))?;
    let tags = tags::parse_specification(&mut call.form, "key-pair")?;
    call.validate_and_authorize(Action::Write)?;
    Ok(key_pair_xml(&import_public_key(&call, name, public_key, tags).await?))
}

async fn import_public_key(
    call: &Call,
    name: String,
    public_key: String,
    tags: HashMap<String, String>,
) -> Result<KeyPair, Fault> {
    let request = ImportKeyPairRequest { name, public_key, tags, ..ImportKeyPairRequest::default() };
    let result = call.api().import_key_pair(call.request(request)).await;
    result.map(tonic::Response::into_inner).map_err(|status| match Fault::from(status) {
        Fault { message, .. } if message.starts_with("public_key: ") => {
            Fault::new(Code::InvalidKeyFormat, message)
        }
        fault => fault,
    })
}

/// Generates an Ed25519 key pair. Other key types are rejected.
pub(super) async fn create(mut call: Call) -> Result<Xml, Fault> {
    let name = call.form.required("KeyName")?;
    call.form.allow_only("KeyType", &["ed25519"])?;
    call.form.allow_only("KeyFormat", &["pem"])?;
    let tags = tags::parse_specification(&mut call.form, "key-pair")?;
    call.validate_and_authorize(Action::Write)?;
    let generated = open_ssh::KeyPair::new(&rand::random(), &name);
    let generated = generated.ok_or_else(|| Fault::new(Code::InternalError, "Key generation failed"))?;
    let imported = import_public_key(&call, name, generated.public, tags).await?;
    Ok(key_pair_xml(&imported).text("keyMaterial", generated.private))
}

/// Deletes a key pair. Succeeds if it does not exist.
pub(super) async fn delete(mut call: Call) -> Result<Xml, Fault> {
    let id_or_name = match call.form.take("KeyPairId") {
        Some(id) => ids::from_ec2(ids::KEY_PAIR, &id),
        None => call.form.required("KeyName")?,
    };
    call.form.text("KeyName");
    call.validate_and_authorize(Action::Write)?;
    let request = DeleteKeyPairRequest { key_pair: id_or_name, ..DeleteKeyPairRequest::default() };
    match call.api().delete_key_pair(call.request(request)).await {
        Err(status) if status.code() != tonic::Code::NotFound => Err(status.into()),
        _ => Ok(Xml::default().text("return", true)),
    }
}
