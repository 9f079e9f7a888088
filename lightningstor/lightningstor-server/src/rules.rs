//! Settings of buckets and objects, and their evaluation. These modules do no I/O.

pub(crate) mod acl;
pub(crate) mod cors;
pub(crate) mod lifecycle;
pub(crate) mod locks;
pub(crate) mod notifications;
pub(crate) mod tags;
