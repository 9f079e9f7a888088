//! Writes a released JSON field together with its conventional name.
//!
//! Use these with `#[serde(flatten, serialize_with = "json::node")]`.

use serde::{Serialize, Serializer};

pub(crate) fn node<S: Serializer>(value: &impl Serialize, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map([("machine", value), ("node", value)])
}

pub(crate) fn nodes<S: Serializer>(value: &impl Serialize, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map([("machines", value), ("nodes", value)])
}

pub(crate) fn project_id<S: Serializer>(value: &impl Serialize, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map([("project", value), ("project_id", value)])
}

pub(crate) fn project_name<S: Serializer>(value: &impl Serialize, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map([("project", value), ("project_name", value)])
}

pub(crate) fn lifetime_s<S: Serializer>(
    minutes: &(impl Into<u64> + Copy),
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let minutes: u64 = (*minutes).into();
    serializer.collect_map([("minutes", minutes), ("lifetime_s", minutes.saturating_mul(60))])
}
