//! The etcd gRPC services.

mod auth;
pub(crate) mod cluster;
mod election;
pub(crate) mod kv;
mod lease;
mod lock;
pub(crate) mod maintenance;
mod snapshot_stream;
pub(crate) mod watch;
mod watch_stream;
mod watcher;
