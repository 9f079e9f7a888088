//! What buckets and projects use, and the limits on it.
//!
//! [`usage`] counts objects and bytes, and [`quotas`] limits them. [`resource_counts`] limits buckets and
//! access keys, and [`budgets`] limits metadata, retention and concurrent requests.

pub(crate) mod budgets;
pub(crate) mod quotas;
pub(crate) mod usage;

pub(crate) use lightningstor_records::resource_counts;
