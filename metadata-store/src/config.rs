//! The `[metadata]` section: which backend stores a service's records, and how to reach it.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The `[metadata]` section of a service's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MetadataConfig {
    /// The backend that stores the records.
    pub backend: Backend,
    /// Data directory of the embedded backend.
    pub data_dir: Option<PathBuf>,
    /// Endpoints of FlareDB (e.g. `https://db1:7401`), or of ChainFire or etcd (e.g. `https://cf1:2379`). One
    /// reachable endpoint is enough.
    pub endpoints: Vec<String>,
    /// ChainFire endpoints whose service registry lists the FlareDB nodes. An alternative to `endpoints`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub registry: Vec<String>,
    /// TLS files for connections to the cluster, if they differ from the service's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ClusterTls>,
    /// Credentials for a ChainFire or etcd cluster that requires a password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<ClusterUser>,
    /// Timeout of one operation.
    pub timeout_ms: u64,
    /// Create the namespace if it does not exist.
    pub create_namespace: bool,
}

/// The database that stores the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Backend {
    /// FlareDB's engine, in-process: a single node with no separate database server.
    Embedded,
    /// A FlareDB cluster.
    Flaredb,
    /// A ChainFire cluster, or etcd.
    Chainfire,
}

impl Backend {
    /// The backend's value in `metadata.backend`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Embedded => "embedded",
            Self::Flaredb => "flaredb",
            Self::Chainfire => "chainfire",
        }
    }
}

/// `[metadata.tls]`: paths of PEM files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterTls {
    /// The CA certificate used to verify the cluster's nodes.
    pub ca: PathBuf,
    /// The service's certificate chain.
    pub cert: Option<PathBuf>,
    /// The private key for `cert`.
    pub key: Option<PathBuf>,
}

/// `[metadata.user]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterUser {
    /// The user name.
    pub name: String,
    /// A file that contains the password. A trailing newline is ignored.
    pub password_file: PathBuf,
}

impl Default for MetadataConfig {
    fn default() -> MetadataConfig {
        MetadataConfig {
            backend: Backend::Embedded,
            data_dir: None,
            endpoints: Vec::new(),
            registry: Vec::new(),
            tls: None,
            user: None,
            timeout_ms: 10_000,
            create_namespace: true,
        }
    }
}

/// An invalid setting in `[metadata]`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("metadata.{field}: {found} is not accepted; accepted: {accepted}")]
pub struct ConfigIssue {
    /// The key in `[metadata]`.
    pub field: &'static str,
    /// The configured value.
    pub found: String,
    /// A description of the valid values.
    pub accepted: String,
}

impl MetadataConfig {
    /// Checks that the settings are valid for the selected backend.
    ///
    /// # Errors
    /// A [`ConfigIssue`] for the first invalid setting.
    pub fn validate(&self) -> Result<(), ConfigIssue> {
        let issue = |field, found: &str, accepted: &str| {
            Err(ConfigIssue { field, found: found.to_owned(), accepted: accepted.to_owned() })
        };
        match self.backend {
            Backend::Embedded if self.data_dir.is_none() => issue("data_dir", "nothing", "a directory"),
            Backend::Embedded if !self.endpoints.is_empty() => {
                issue("endpoints", &format!("{:?}", self.endpoints), "none with backend = \"embedded\"")
            }
            Backend::Embedded | Backend::Chainfire if !self.registry.is_empty() => {
                issue("registry", &format!("{:?}", self.registry), "none without backend = \"flaredb\"")
            }
            Backend::Flaredb if !self.registry.is_empty() && !self.endpoints.is_empty() => {
                issue("registry", &format!("{:?}", self.registry), "none if endpoints is set")
            }
            Backend::Flaredb | Backend::Chainfire
                if self.endpoints.is_empty() && self.registry.is_empty() =>
            {
                issue("endpoints", "none", "at least one, e.g. https://db1:7401")
            }
            Backend::Flaredb | Backend::Chainfire if self.data_dir.is_some() => {
                issue("data_dir", "a directory", "nothing with a cluster as backend")
            }
            Backend::Embedded | Backend::Flaredb if self.user.is_some() => {
                issue("user", "a user", "nothing without backend = \"chainfire\"")
            }
            _ if self.tls.as_ref().is_some_and(|tls| tls.cert.is_some() != tls.key.is_some()) => {
                issue("tls", "one of cert and key", "both or none")
            }
            _ if !(100..=300_000).contains(&self.timeout_ms) => {
                issue("timeout_ms", &self.timeout_ms.to_string(), "100 to 300000")
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(json: &str) -> Result<MetadataConfig, serde_json::Error> {
        serde_json::from_str(json)
    }

    #[test]
    fn unknown_backend_error_lists_known_backends() {
        let message = parse(r#"{"backend":"zookeeper"}"#).unwrap_err().to_string();
        let known = "`embedded`, `flaredb`, `chainfire`";
        assert!(message.contains("zookeeper") && message.contains(known), "{message}");
    }

    #[test]
    fn each_backend_accepts_only_its_own_settings() {
        let message = |json| parse(json).unwrap().validate().unwrap_err().to_string();
        assert_eq!(message("{}"), "metadata.data_dir: nothing is not accepted; accepted: a directory");
        assert!(message(r#"{"backend":"flaredb"}"#).starts_with("metadata.endpoints: none"));
        assert!(
            message(r#"{"data_dir":"/x","endpoints":["http://a"]}"#).starts_with("metadata.endpoints: [")
        );
        let user =
            r#"{"backend":"flaredb","endpoints":["http://a"],"user":{"name":"a","password_file":"/p"}}"#;
        assert!(message(user).starts_with("metadata.user: "), "FlareDB authenticates with tokens");
        assert!(
            message(r#"{"backend":"chainfire","registry":["http://a"]}"#).starts_with("metadata.registry: ")
        );
        let both = r#"{"backend":"flaredb","endpoints":["http://a"],"registry":["http://b"]}"#;
        assert!(message(both).starts_with("metadata.registry: "));
        parse(r#"{"backend":"flaredb","registry":["http://a"]}"#).unwrap().validate().unwrap();
        for backend in ["flaredb", "chainfire"] {
            let json = format!(r#"{{"backend":"{backend}","endpoints":["https://a:1"]}}"#);
            parse(&json).unwrap().validate().unwrap();
        }
    }
}
