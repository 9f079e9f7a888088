//! Replaces PlasmaVMC's access key for images and instance backups, which nodes keep in `images-key.json`.

use std::fs;

use anyhow::{Context as _, Result};
use lightningstor_proto::v1::{
    CreateAccessKeyResponse, SystemKeyRequest, system_keys_client::SystemKeysClient,
};
use serde_json::{Value, json};

use crate::{connect::LightningStor, operations::Access};

const FILE: &str = "images-key.json";
/// PlasmaVMC prefers the file to its configuration if that still has one of these keys.
const REPLACED: &str = "replaced_access_keys";

/// Creates a key with the rights of the one in the file beside the context's CA, and returns the file's next
/// text. Both keys are then valid. Fails if the images are in an external store.
pub async fn create(access: &Access) -> Result<String> {
    let file = access.context.ca.with_file_name(FILE);
    let old_text = fs::read_to_string(&file).with_context(|| format!("{} cannot be read", file.display()))?;
    let storage = LightningStor::from_context(&access.context, access.timeout_s)?;
    let request = storage.request(SystemKeyRequest { id: key_id(&old_text)? });
    let response = SystemKeysClient::new(storage.channel()).create_next_system_key(request).await?;
    next_text(&old_text, response.into_inner())
}

/// Deletes the key in an earlier text of the file, for good. Idempotent.
pub async fn delete(access: &Access, old_text: &str) -> Result<()> {
    let storage = LightningStor::from_context(&access.context, access.timeout_s)?;
    let request = storage.request(SystemKeyRequest { id: key_id(old_text)? });
    SystemKeysClient::new(storage.channel()).retire_system_key(request).await?;
    Ok(())
}

fn parse(text: &str) -> Result<Value> {
    serde_json::from_str(text).with_context(|| format!("{FILE} is damaged"))
}

fn key_id(text: &str) -> Result<String> {
    let key = parse(text)?;
    key["access_key"].as_str().map(str::to_owned).with_context(|| format!("{FILE} has no access_key"))
}

fn next_text(old_text: &str, created: CreateAccessKeyResponse) -> Result<String> {
    let mut replaced = parse(old_text)?[REPLACED].as_array().cloned().unwrap_or_default();
    replaced.push(key_id(old_text)?.into());
    let key = json!({
        "endpoint": created.endpoint,
        "region": created.region,
        "access_key": created.key.context("LightningSTOR returned no access key")?.id,
        "secret_key": created.secret_key,
        REPLACED: replaced,
    });
    Ok(format!("{key:#}\n"))
}

#[cfg(test)]
mod tests {
    use lightningstor_proto::v1::AccessKey;

    use super::*;

    #[test]
    fn file_lists_every_replaced_key() {
        let mut text = r#"{"access_key": "PK1", "secret_key": "stolen"}"#.to_owned();

        for id in ["PK2", "PK3"] {
            let key = Some(AccessKey { id: id.to_owned(), ..AccessKey::default() });
            text = next_text(&text, CreateAccessKeyResponse { key, ..Default::default() }).unwrap();
        }

        assert_eq!(key_id(&text).unwrap(), "PK3");
        assert_eq!(parse(&text).unwrap()[REPLACED], json!(["PK1", "PK2"]));
        assert!(!text.contains("stolen"));
    }
}
