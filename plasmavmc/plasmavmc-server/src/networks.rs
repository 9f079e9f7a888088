//! A PrismNET client that manages one port for each network interface of an instance.
//!
//! Ports are created before their instance and deleted after its guest has exited. Those of a creation that
//! failed are found by their device ID ([`Networks::ports_of`]).

mod bindings;
pub(crate) mod device;
mod holders;
mod lan;
mod lookup;
mod ports;
mod provider;
mod restored;
mod saved;
mod stand_ins;

use std::{error::Error as _, str::FromStr, time::Duration};

use photon_runtime::{ClientTls, ConfigError, Context, advice::reworded, client::ClientError, errors::chain};
use prismnet_proto::v1::{
    ReportBackupServersRequest, backup_servers_client::BackupServersClient,
    floating_ips_client::FloatingIpsClient, networks_client::NetworksClient, ports_client::PortsClient,
};
use tonic::{Code, Response, Status, transport::Channel};

pub(crate) use self::{lan::FROM_LAN, saved::SavedPort};
use crate::config::NetworksConfig;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The `device_owner` of ports created for instances, following OpenStack's convention.
const DEVICE_OWNER: &str = "compute:plasmavmc";

/// A client for PrismNET's API. Clones share the connection.
#[derive(Debug, Clone)]
pub(crate) struct Networks {
    channel: Channel,
    /// The API's URL.
    api: String,
    tls: ClientTls,
}

impl Networks {
    /// Creates a client that connects lazily. Requires a Tokio runtime.
    pub(crate) fn new(config: &NetworksConfig, context: &Context) -> Result<Self, ConfigError> {
        let tls = context.tls.as_ref().map(|tls| tls.client()).unwrap_or_default();
        let config_error = |error: ClientError| {
            let found = format!("{:?} ({})", config.api, chain(&error));
            ConfigError::invalid("networks.api", found, "the URL of PrismNET's control API")
        };
        let endpoint = tls.endpoint(&config.api).map_err(config_error)?;
        let channel = endpoint.timeout(REQUEST_TIMEOUT).connect_lazy();
        Ok(Self { channel, api: config.api.clone(), tls })
    }

    /// Replaces the list of backup servers that PrismNET closes to guests.
    pub(crate) async fn report_backup_servers(&self, endpoints: Vec<String>) -> Result<(), Status> {
        let request = ReportBackupServersRequest { service: "plasmavmc".to_owned(), endpoints };
        let mut client = BackupServersClient::new(self.channel.clone());
        self.map_response(client.report_backup_servers(request).await).map(drop)
    }

    fn ports(&self) -> PortsClient<Channel> {
        PortsClient::new(self.channel.clone())
    }

    fn floating_ips(&self) -> FloatingIpsClient<Channel> {
        FloatingIpsClient::new(self.channel.clone())
    }

    fn networks(&self) -> NetworksClient<Channel> {
        NetworksClient::new(self.channel.clone())
    }

    /// Extracts the response message, or converts the error to a status that makes sense to PlasmaVMC's own
    /// callers.
    fn map_response<T>(&self, result: Result<Response<T>, Status>) -> Result<T, Status> {
        result.map(Response::into_inner).map_err(|status| match status.source() {
            // A status with a source is a transport error, not a response from PrismNET.
            Some(_) => {
                let reason = self.tls.explain(&status);
                Status::unavailable(format!("PrismNET is unreachable at {}: {reason}", self.api))
            }
            None => reworded(&status, status.message()),
        })
    }
}

fn ignore_not_found(result: Result<(), Status>) -> Result<(), Status> {
    result.or_else(|status| if status.code() == Code::NotFound { Ok(()) } else { Err(status) })
}

/// Parses a field of a PrismNET response.
fn parse_field<T: FromStr>(field: &str, text: &str) -> Result<T, Status> {
    text.parse().map_err(|_error| Status::internal(format!("PrismNET returned an invalid {field}: {text:?}")))
}

#[cfg(test)]
pub(crate) mod tests;
