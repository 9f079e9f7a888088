//! The parsers in front of FiberLB's proxy, and the HPACK reader of the gRPC servers.

pub(crate) mod header;
pub(crate) mod http2;
mod reference;
