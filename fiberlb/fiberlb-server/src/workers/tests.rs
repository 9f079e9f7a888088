//! Black-box tests of the data plane over real sockets on 127.0.0.1. Each test acts as both client and
//! member.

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
