//! The records of webhooks and their pending events.

use std::{collections::BTreeMap, net::IpAddr};

use metadata_store::Entity;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::rules::notifications::Format;

/// An HTTP receiver of events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WebhookRecord {
    /// Names the queue. It survives changes of the settings.
    pub(crate) id: Uuid,
    pub(crate) project: String,
    pub(crate) account: String,
    pub(crate) name: String,
    /// The URL's scheme, host and port.
    pub(crate) origin: String,
    /// [`WebhookSecrets`] in JSON, encrypted.
    pub(crate) sealed_secrets: String,
    pub(crate) has_token: bool,
    pub(crate) is_signed: bool,
    pub(crate) ca_pem: String,
    /// An operator chose the URL, so the project's network limits do not apply.
    pub(crate) is_unrestricted: bool,
}

impl WebhookRecord {
    /// The purpose for which the secrets are sealed.
    pub(crate) fn sealing_purpose(id: Uuid) -> String {
        format!("secrets of webhook {}", id.simple())
    }
}

impl Entity for WebhookRecord {
    const KIND: &'static str = "Webhook";
    const SCHEMA: u32 = 1;
}

/// The settings that no list or log shows. Many services put a secret in the URL's path.
#[derive(Serialize, Deserialize)]
pub(crate) struct WebhookSecrets {
    pub(crate) url: String,
    pub(crate) token: String,
    pub(crate) signing_key: Vec<u8>,
}

/// Exists while a webhook's deliveries fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WebhookFailureRecord {
    pub(crate) error: String,
}

impl Entity for WebhookFailureRecord {
    const KIND: &'static str = "WebhookFailure";
    const SCHEMA: u32 = 1;
}

/// An event that awaits delivery. It is never rewritten, so its record's version is that of the change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct EventRecord {
    /// The event type without `s3:`, such as `ObjectCreated:Put`.
    pub(crate) name: String,
    pub(crate) unix_ms: u64,
    pub(crate) format: Format,
    pub(crate) subscription: String,
    pub(crate) bucket: String,
    pub(crate) key: String,
    /// The access key ID, or a name for a caller without one.
    pub(crate) principal: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<IpAddr>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) request_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<String>,
    /// The size and ETag, which deletions lack.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) content: Option<(u64, String)>,
    /// The content type and user metadata, for MinIO's format.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) headers: BTreeMap<String, String>,
}

impl Entity for EventRecord {
    const KIND: &'static str = "Event";
    const SCHEMA: u32 = 1;
}
