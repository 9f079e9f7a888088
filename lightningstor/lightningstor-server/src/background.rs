//! Work outside the request path: garbage collection, repair, replication, event delivery, expiry and
//! integrity checks.

pub(crate) mod access_keys;
pub(crate) mod doctor;
pub(crate) mod health;
pub(crate) mod lifecycle;
pub(crate) mod planner;
pub(crate) mod repair;
pub(crate) mod replication;
pub(crate) mod sweep;
pub(crate) mod system;
pub(crate) mod throttle;
pub(crate) mod webhooks;
