//! The server runtime that all PhotonCloud services share: everything between `main` and the service.
//!
//! A service implements [`Service`] (its name, config type and `start`), and its whole `main` is
//! [`run::<S>()`](run()). The runtime reads the configuration, sets up tracing, loads the certificate, binds
//! the ports, starts the service, and serves health and metrics. On SIGTERM it drains within a deadline: it
//! reports NOT_SERVING, stops accepting connections, waits for calls in flight, and then stops the tasks.
//!
//! # Invariants
//! - Every RPC on the process's own port, including health and reflection, requires a [`Principal`]. All
//!   authorization decisions are made in [`authorize()`]. A separate port for a third-party protocol
//!   ([`OpenPort`]) has no principals, so its callers cannot pose as one.
//! - Every call has a deadline, or is a stream that ends when the process drains. Message sizes, queues and
//!   connection counts are bounded.
//! - Shutdown joins every task, or reports by name those that did not finish in time.
//! - An invalid configuration is rejected before anything is bound or opened. The error names the file, flag
//!   or variable, the key, the value and the accepted values.
//!
//! # Restrictions
//! The runtime rejects plaintext except on loopback, a server with no way to authenticate callers, and a
//! certificate of another service or cluster. It does not depend on any service's protobuf definitions.
//!
//! [`operator`] and [`output`] hold the command-line code shared by the servers and `photon`.

mod admin;
pub mod audit;
pub mod auth;
mod authorize;
mod budget;
mod ca_discovery;
pub mod client;
pub mod config;
mod connections;
mod deprecated;
pub mod errors;
mod exit;
pub mod feature_level;
pub mod grpc;
pub mod health;
pub mod https;
pub mod identity;
mod levels;
pub mod machine;
pub mod metrics;
pub mod moves;
pub mod open_files;
mod open_port;
pub mod operator;
pub mod output;
pub mod pki;
mod principal;
mod process;
mod ready_probe;
mod reload;
mod restart;
pub mod roster;
mod run;
mod sealing;
pub mod secret;
mod service;
mod shutdown;
mod spelling;
mod start_error;
mod systemd;
mod takeover;
mod tasks;
pub mod telemetry;
mod text;
mod tls;
pub mod token;
pub mod version;
mod whole_file;

pub use auth::{Authenticator, StoredCredential, TokenRefusal, TokenSource, TokensUnread};
pub use authorize::{Action, Denied, Resource, SYSTEM_PROJECT, authorize, authorize_zone};
pub use budget::{Budget, BudgetPermit};
pub use ca_discovery::{CaDiscoveryError, CaPin, authority_sha256};
pub use client::ClientTls;
pub use config::{
    AuthConfig, CommonRef, ConfigError, HasCommon, LogConfig, LogFormat, ServerConfig, TlsConfig,
};
pub use connections::Connections;
pub use errors::BoxError;
pub use exit::end_process;
pub use grpc::{GrpcServer, RpcPath, openapi, rpc_paths};
pub use health::{Condition, Health};
pub use identity::Identity;
pub use metrics::Metrics;
pub use open_port::{OpenPort, OpenTls, Origin, TlsVersion, common_name};
pub use photon_advice as advice;
pub use photon_dial::{
    FollowedFile, aligned_interval, follow_ca_file, follow_certificate_file, follow_token_file, next_tick,
    period_start, unloadable_files,
};
pub use principal::{MemberRole, Principal, Role, UserRef, principal};
pub use process::{Process, StopError};
pub use run::{ServeArgs, run, run_with};
pub use sealing::{SealingError, SealingKeys, add_sealing_key};
pub use secret::{Secret, hide};
pub use service::{Context, Service, Started};
pub use shutdown::Shutdown;
pub use start_error::StartError;
pub use takeover::{Preparation, Takeover, Turn};
pub use tasks::{TaskOutcome, Tasks};
pub use text::read_text;
pub use tls::Tls;
pub use token::Token;
pub use whole_file::WholeFile;

#[allow(deprecated, reason = "released names keep their paths")]
pub use crate::deprecated::{Introduction, IntroductionError};
