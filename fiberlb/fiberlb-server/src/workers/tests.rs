//! Black-box tests of the data plane over real sockets on 127.0.0.1. Each test acts as both client and
//! member.

mod access_rules;
mod body_limit;
mod changes;
mod client_auth;
mod compression;
mod failures;
mod fixture;
mod forwarding;
mod http2;
mod interop;
mod member_tls;
mod outdated;
mod proxies;
mod responses;
mod resumption;
mod routing;
mod sessions;
mod sharing;
mod tcp;
mod timeouts;
mod tls;
mod udp;
