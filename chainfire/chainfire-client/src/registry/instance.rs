//! A service instance's registration and its stored record.

use serde::{Deserialize, Serialize};

use super::keys::{self, TEXT_BYTES_MAX};
use crate::Error;

/// Maximum number of tags per instance.
const TAGS_MAX: usize = 32;
const DEFAULT_WEIGHT: u32 = 100;

/// One instance of a service, stored as JSON. Readers ignore unknown fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// The service's name, such as `flaredb`.
    pub service: String,
    /// Unique within the service. An instance that restarts with the same ID takes over its record.
    pub id: String,
    /// The gossip name of the node that the instance runs on.
    pub node: String,
    /// The address that clients connect to: a URL, or host and port.
    pub address: String,
    /// The node's zone, or empty if unspecified.
    #[serde(default)]
    pub zone: String,
    /// Tags that clients can filter by.
    #[serde(default)]
    pub tags: Vec<String>,
    /// The relative load-balancing weight.
    #[serde(default = "weight")]
    pub weight: u32,
    /// The self-reported health.
    #[serde(default)]
    pub health: Health,
}

/// An instance's self-reported health.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// The instance accepts requests.
    #[default]
    Passing,
    /// The instance is running but should not receive requests.
    Failing,
}

/// An error from decoding an instance record.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InstanceDecodeError {
    #[error("it is not a valid instance record")]
    Json(#[from] serde_json::Error),
    #[error("the service or instance ID does not match the key")]
    KeyMismatch,
}

fn weight() -> u32 {
    DEFAULT_WEIGHT
}

impl Instance {
    /// Creates a healthy instance with the default weight and no zone or tags.
    pub fn new(
        service: impl Into<String>,
        id: impl Into<String>,
        node: impl Into<String>,
        address: impl Into<String>,
    ) -> Self {
        Self {
            service: service.into(),
            id: id.into(),
            node: node.into(),
            address: address.into(),
            zone: String::new(),
            tags: Vec::new(),
            weight: DEFAULT_WEIGHT,
            health: Health::Passing,
        }
    }

    pub(crate) fn key(&self) -> String {
        keys::instance(&self.service, &self.id)
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        keys::check_name("instance.service", &self.service)?;
        keys::check_name("instance.id", &self.id)?;
        keys::check_name("instance.node", &self.node)?;
        let texts = [("instance.address", &self.address), ("instance.zone", &self.zone)];
        let tags = self.tags.iter().map(|tag| ("instance.tags", tag));
        for (field, text) in texts.into_iter().chain(tags) {
            if text.len() > TEXT_BYTES_MAX {
                let accepted = format!("at most {TEXT_BYTES_MAX} bytes");
                return Err(Error::Invalid { field, found: text.clone(), accepted });
            }
        }
        if self.tags.len() > TAGS_MAX {
            let found = self.tags.len().to_string();
            let accepted = format!("at most {TAGS_MAX} tags");
            return Err(Error::Invalid { field: "instance.tags", found, accepted });
        }
        Ok(())
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>, Error> {
        serde_json::to_vec(self).map_err(|error| Error::Invalid {
            field: "instance",
            found: error.to_string(),
            accepted: "a value that JSON can represent".to_owned(),
        })
    }

    /// Decodes a record and checks that it belongs to `service` and `id`.
    pub(crate) fn decode(service: &str, id: &str, record: &[u8]) -> Result<Self, InstanceDecodeError> {
        let instance: Self = serde_json::from_slice(record)?;
        match instance.service == service && instance.id == id {
            true => Ok(instance),
            false => Err(InstanceDecodeError::KeyMismatch),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instance() -> Instance {
        Instance::new("flaredb", "db1", "host-1", "https://10.0.0.1:7001")
    }

    #[test]
    fn record_round_trips_and_missing_fields_use_defaults() {
        let tagged = Instance { tags: vec!["ssd".to_owned()], weight: 7, ..instance() };
        assert_eq!(Instance::decode("flaredb", "db1", &tagged.encode().unwrap()).unwrap(), tagged);
        let short =
            br#"{"service":"flaredb","id":"db1","node":"host-1","address":"https://10.0.0.1:7001","new":1}"#;
        assert_eq!(Instance::decode("flaredb", "db1", short).unwrap(), instance());
    }

    #[test]
    fn decode_rejects_mismatched_key_and_invalid_json() {
        let record = instance().encode().unwrap();
        assert!(matches!(Instance::decode("flaredb", "db2", &record), Err(InstanceDecodeError::KeyMismatch)));
        assert!(matches!(Instance::decode("flaredb", "db1", b"{}"), Err(InstanceDecodeError::Json(_))));
    }

    #[test]
    fn names_that_break_key_layout_are_rejected() {
        assert!(instance().check().is_ok());
        for (service, id) in [("", "a"), ("a/b", "a"), (".verdicts", "a"), ("a", "b/c"), ("a", "")] {
            let result = Instance { service: service.to_owned(), id: id.to_owned(), ..instance() }.check();
            assert!(matches!(result, Err(Error::Invalid { .. })), "{service:?} {id:?}");
        }
    }
}
