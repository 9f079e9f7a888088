//! The PrismNET workload: clients create, update and delete ports, networks and security groups. Ports serve
//! as the registers, and tenants compete for the addresses of a small subnet.

mod api;
mod records;
mod server;

pub(super) use self::{api::Server, server::start};
