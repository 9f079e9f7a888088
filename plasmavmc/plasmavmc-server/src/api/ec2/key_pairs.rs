//! Key pairs. A private key that is made here is told once, and kept nowhere.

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

/// The kinds that EC2 knows, as public keys begin and as it calls them.
const KINDS: [(&str, &str); 2] = [("ssh-ed25519 ", "ed25519"), ("ssh-rsa ", "rsa")];

impl Resource for KeyPair {
    const ID: &'static str = ids::KEY_PAIR;
    const KIND: &'static str = "key-pair";
    const MISSING: Code = Code::NoKeyPair;

    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn tags(&self) -> Option<&HashMap<String, String>> {
        Some(&self.tags)
    }

    fn values(&self, filter: &str) -> Option<Vec<String>> {
        Some(vec![match filter {
            "key-name" => self.name.clone(),
            "key-pair-id" => ids::shown(ids::KEY_PAIR, &self.id),
            "fingerprint" => self.fingerprint.clone(),
            _ => return None,
        }])
    }

    async fn all(call: &Call) -> Result<Vec<Self>, Fault> {
        let (mut all, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = ListKeyPairsRequest { page_token, ..ListKeyPairsRequest::default() };
            let page = call.api().list_key_pairs(call.request(request)).await?.into_inner();
            all.extend(page.key_pairs);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(all);
            }
        }
    }
}

/// What is told of all of them.
fn shown(pair: &KeyPair) -> Xml {
    Xml::default()
        .text("keyPairId", ids::shown(ids::KEY_PAIR, &pair.id))
        .text("keyName", &pair.name)
        .text("keyFingerprint", &pair.fingerprint)
        .list("tagSet", tags::shown(&pair.tags))
}

pub(super) async fn describe(mut call: Call) -> Result<Xml, Fault> {
    let wanted = Selection::read(&mut call.form, "KeyPairId")?.and(call.form.texts("KeyName")?);
    let has_keys = call.form.flag("IncludePublicKey")?;
    call.begin(Action::Read)?;
    let (found, _) = wanted.of(KeyPair::all(&call).await?)?;
    let pairs = found.iter().map(|pair| {
        let kind = KINDS.iter().find(|(begins, _)| pair.public_key.starts_with(*begins));
        shown(pair)
            .said("keyType", kind.map_or("", |(_, kind)| *kind))
            .text("createTime", ids::time(pair.created_unix_ms))
            .said("publicKey", if has_keys { &pair.public_key } else { "" })
    });
    Ok(Xml::default().list("keySet", pairs))
}

pub(super) async fn import(mut call: Call) -> Result<Xml, Fault> {
    let name = call.form.needed("KeyName")?;
    let key = STANDARD.decode(call.form.needed("PublicKeyMaterial")?);
    let key = key.ok().and_then(|key| String::from_utf8(key).ok());
    let public_key = key
        .ok_or_else(|| Fault::new(Code::InvalidKeyFormat, "PublicKeyMaterial is not Base64-encoded text"))?;
    let tags = tags::specified(&mut call.form, "key-pair")?;
    call.begin(Action::Write)?;
    Ok(shown(&take(&call, name, public_key, tags).await?))
}

/// Takes a public key.
async fn take(
    call: &Call,
    name: String,
    public_key: String,
    tags: HashMap<String, String>,
) -> Result<KeyPair, Fault> {
    let request = ImportKeyPairRequest { name, public_key, tags, ..ImportKeyPairRequest::default() };
    let taken = call.api().import_key_pair(call.request(request)).await;
    taken.map(tonic::Response::into_inner).map_err(|status| match Fault::from(status) {
        Fault { words, .. } if words.starts_with("public_key: ") => Fault::new(Code::InvalidKeyFormat, words),
        fault => fault,
    })
}

/// Makes a key of Ed25519, unless somebody insists on another kind.
pub(super) async fn create(mut call: Call) -> Result<Xml, Fault> {
    let name = call.form.needed("KeyName")?;
    call.form.only("KeyType", &["ed25519"])?;
    call.form.only("KeyFormat", &["pem"])?;
    let tags = tags::specified(&mut call.form, "key-pair")?;
    call.begin(Action::Write)?;
    let made = open_ssh::KeyPair::new(&rand::random(), &name);
    let made = made.ok_or_else(|| Fault::new(Code::InternalError, "Key generation failed"))?;
    let taken = take(&call, name, made.public, tags).await?;
    Ok(shown(&taken).text("keyMaterial", made.private))
}

/// One that is not there is gone, too.
pub(super) async fn delete(mut call: Call) -> Result<Xml, Fault> {
    let named = match call.form.take("KeyPairId") {
        Some(id) => ids::named(ids::KEY_PAIR, &id),
        None => call.form.needed("KeyName")?,
    };
    call.form.text("KeyName");
    call.begin(Action::Write)?;
    let request = DeleteKeyPairRequest { key_pair: named, ..DeleteKeyPairRequest::default() };
    match call.api().delete_key_pair(call.request(request)).await {
        Err(status) if status.code() != tonic::Code::NotFound => Err(status.into()),
        _ => Ok(Xml::default().text("return", true)),
    }
}
