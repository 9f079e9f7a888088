//! The data plane as clients and members see it: real sockets on 127.0.0.1, with the test at both ends.

mod answers;
mod changes;
mod datagrams;
mod failures;
mod forwarding;
mod http2;
mod identities;
mod interop;
mod outdated;
mod proxies;
mod resumption;
mod routing;
mod secured;
mod sessions;
mod sharing;
mod site;
mod streams;
mod timeouts;
mod tls;
