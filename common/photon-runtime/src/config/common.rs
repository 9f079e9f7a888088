//! The configuration sections common to all services.
//!
//! The defaults are safe: loopback only, bounded and authenticated. No service has a switch that disables
//! authentication.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use serde::{Deserialize, Deserializer, Serialize};

/// References to the common sections within a service's configuration.
#[derive(Debug, Clone, Copy)]
pub struct CommonRef<'a> {
    /// `[server]`
    pub server: &'a ServerConfig,
    /// `[tls]`
    pub tls: &'a TlsConfig,
    /// `[auth]`
    pub auth: &'a AuthConfig,
    /// `[log]`
    pub log: &'a LogConfig,
}

/// A configuration that has the common sections.
pub trait HasCommon {
    /// The common sections.
    fn common(&self) -> CommonRef<'_>;
}

/// `[server]`: listen addresses and request limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ServerConfig {
    /// Address of the gRPC port. Port 0 selects a free port, which is logged.
    #[serde(deserialize_with = "address")]
    pub listen: SocketAddr,
    /// Address of the plain-HTTP port for `/metrics`, `/livez` and `/readyz`; loopback only.
    #[serde(deserialize_with = "address")]
    pub admin_listen: SocketAddr,
    /// Maximum duration of a call, regardless of the caller's deadline. Streams are exempt.
    pub request_timeout_ms: u64,
    /// Maximum size of a received message.
    pub message_bytes_max: u32,
    /// Maximum concurrent calls, not counting streams. Further calls are rejected with RESOURCE_EXHAUSTED.
    pub requests_max: u32,
    /// Maximum open connections. At the limit, a new connection evicts one of the busiest client's
    /// connections, or is closed.
    pub connections_max: u32,
    /// Maximum time from the stop signal until the process exits.
    pub drain_timeout_ms: u64,
}

/// `[tls]`: the certificate of this process. All three files, or none for plaintext on loopback.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TlsConfig {
    /// Certificate chain (PEM), with the identity `spiffe://<cluster>/<service>/<node>`.
    pub cert: Option<PathBuf>,
    /// The certificate's private key (PEM).
    pub key: Option<PathBuf>,
    /// The cloud's CA (PEM), used to verify both client and server certificates.
    pub ca: Option<PathBuf>,
}

/// `[auth]`: the accepted certificates and tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuthConfig {
    /// Name of the cloud. Certificates of other clouds are rejected.
    pub cluster: String,
    /// TOML file of user tokens: `[[token]]` with `name`, `sha256` (hex) and `role`.
    pub tokens_file: Option<PathBuf>,
    /// TOML file of the cloud's nodes, maintained by `photon up`. If set, a client certificate is accepted
    /// only while the file lists its key.
    pub machines_file: Option<PathBuf>,
}

/// `[log]`: the log filter and format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogConfig {
    /// The format of log lines.
    pub format: LogFormat,
    /// Filter directives in the syntax of `tracing-subscriber`'s `EnvFilter`, such as `info,flaredb=debug`.
    pub filter: String,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable on a terminal, JSON otherwise.
    #[default]
    Auto,
    /// Human-readable text.
    Human,
    /// One JSON object per line.
    Json,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            admin_listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            request_timeout_ms: 10_000,
            message_bytes_max: 16 << 20,
            requests_max: 4_096,
            connections_max: 1_024,
            drain_timeout_ms: 10_000,
        }
    }
}

impl ServerConfig {
    /// Returns `request_timeout_ms` as a duration.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_millis(self.request_timeout_ms)
    }

    /// Returns `drain_timeout_ms` as a duration.
    pub fn drain_timeout(&self) -> Duration {
        Duration::from_millis(self.drain_timeout_ms)
    }

    /// `message_bytes_max` as the size that tonic's `max_decoding_message_size` takes.
    pub fn message_size_max(&self) -> usize {
        usize::try_from(self.message_bytes_max).unwrap_or(usize::MAX)
    }
}

impl Default for AuthConfig {
    fn default() -> Self {
        Self { cluster: "photon".to_owned(), tokens_file: None, machines_file: None }
    }
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { format: LogFormat::Auto, filter: "info".to_owned() }
    }
}

fn address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    let text = String::deserialize(deserializer)?;
    text.parse().map_err(|_unhelpful| {
        serde::de::Error::custom("an IP address and a port, such as 127.0.0.1:7000 or [::1]:7000")
    })
}
