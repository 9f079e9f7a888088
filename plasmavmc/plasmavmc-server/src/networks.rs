//! PrismNET's API, as far as instances need it: a port for each of their network interfaces.
//!
//! Ports are made before there is an instance, and deleted after its guest has ended. What is left if whoever makes them dies in between is
//! found by who they say they are for ([`orphans::OrphanPort`]).

pub(crate) mod device;
mod lookup;
mod orphans;
mod plugs;
mod ports;

use std::{error::Error as _, str::FromStr, time::Duration};

use photon_runtime::{ClientTls, ConfigError, Context, client::ClientError, errors::chain};
use prismnet_proto::v1::{networks_client::NetworksClient, ports_client::PortsClient};
use tonic::{Code, Response, Status, transport::Channel};

use crate::config::NetworksConfig;

/// How long PrismNET may take for a call.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// What ports that were made for instances say they belong to, as in OpenStack.
const OWNER: &str = "compute:plasmavmc";

/// PrismNET's API. Clones share the connection.
#[derive(Debug, Clone)]
pub(crate) struct Networks {
    channel: Channel,
    /// Its URL.
    api: String,
    tls: ClientTls,
}

impl Networks {
    /// Calls nobody yet. Needs a tokio runtime.
    pub(crate) fn new(config: &NetworksConfig, context: &Context) -> Result<Self, ConfigError> {
        let tls = context.tls.as_ref().map(|tls| tls.client()).unwrap_or_default();
        let wrong = |error: ClientError| {
            let found = format!("{:?} ({})", config.api, chain(&error));
            ConfigError::invalid("networks.api", found, "the URL of PrismNET's control API")
        };
        let endpoint = tls.endpoint(&config.api).map_err(wrong)?;
        let channel = endpoint.timeout(ANSWER_WITHIN).connect_lazy();
        Ok(Self { channel, api: config.api.clone(), tls })
    }

    fn ports(&self) -> PortsClient<Channel> {
        PortsClient::new(self.channel.clone())
    }

    fn networks(&self) -> NetworksClient<Channel> {
        NetworksClient::new(self.channel.clone())
    }

    /// What PrismNET has answered, or why it has not, in words that our own callers understand.
    fn answer<T>(&self, answered: Result<Response<T>, Status>) -> Result<T, Status> {
        answered.map(Response::into_inner).map_err(|status| match status.source() {
            // Nobody there has said this.
            Some(_) => {
                let why = self.tls.explain(&status);
                Status::unavailable(format!("PrismNET does not answer at {}: {why}", self.api))
            }
            None => Status::new(status.code(), status.message()),
        })
    }
}

/// What was to go may be gone already.
fn gone(answered: Result<(), Status>) -> Result<(), Status> {
    answered.or_else(|status| if status.code() == Code::NotFound { Ok(()) } else { Err(status) })
}

/// Part of an answer.
fn read<T: FromStr>(what: &str, text: &str) -> Result<T, Status> {
    text.parse().map_err(|_none| Status::internal(format!("PrismNET returned an invalid {what}: {text:?}")))
}

#[cfg(test)]
pub(crate) mod tests;
