//! `photon lb public-address`: what managed DNS names have instead of addresses behind NAT.

use std::net::IpAddr;

use anyhow::Result;
use clap::{Subcommand, builder::NonEmptyStringValueParser};
use fiberlb_proto::v1::{ListPublicAddressesRequest, PublicAddress};
use photon_runtime::{operator::NonInteractive, output::Row};
use serde::Serialize;

use super::{Session, check_response};
use crate::{outcome::report, question::confirm};

pub(super) const EXAMPLES: &str = "Examples:
  photon lb public-address set 203.0.113.10
  photon lb public-address set home.dyndns.example
  photon lb public-address set 203.0.113.11 --for 192.168.1.200
  photon lb public-address list
  photon lb public-address delete";

#[derive(Debug, Subcommand)]
pub(super) enum PublicAddressCommand {
    /// Publish this address or name in all managed DNS names of load balancers. Operators only.
    Set {
        /// A public IP address, or a host name to publish as a CNAME record.
        #[arg(value_name = "IP|HOST", value_parser = NonEmptyStringValueParser::new())]
        target: String,
        /// Replace only this node address or virtual IP. Default: the addresses of all nodes.
        #[arg(long = "for", value_name = "IP")]
        address: Option<IpAddr>,
    },
    /// List the public addresses.
    List,
    /// Publish the private addresses again. Operators only. Asks for confirmation on a terminal.
    Delete {
        /// The node address or virtual IP that was replaced. Default: the entry for all nodes.
        #[arg(long = "for", value_name = "IP")]
        address: Option<IpAddr>,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Serialize)]
struct PublicAddressRow {
    address: String,
    target: String,
}

impl Row for PublicAddressRow {
    const COLUMNS: &'static [&'static str] = &["ADDRESS", "PUBLISHED AS"];

    fn cells(&self) -> Vec<String> {
        let address = if self.address.is_empty() { "all nodes" } else { &self.address };
        vec![address.to_owned(), self.target.clone()]
    }
}

impl From<PublicAddress> for PublicAddressRow {
    fn from(PublicAddress { address, target }: PublicAddress) -> Self {
        Self { address, target }
    }
}

pub(super) async fn run(command: PublicAddressCommand, session: &Session) -> Result<()> {
    match command {
        PublicAddressCommand::Set { target, address } => {
            Ok(session.output.row(&PublicAddressRow::from(set(address, target, session).await?))?)
        }
        PublicAddressCommand::List => {
            let request = session.request(ListPublicAddressesRequest {});
            let response = session.client.address_pools().list_public_addresses(request).await;
            let list = check_response(response, || "the public addresses cannot be listed".to_owned())?;
            let rows: Vec<_> = list.public_addresses.into_iter().map(PublicAddressRow::from).collect();
            Ok(session.output.rows(&rows)?)
        }
        PublicAddressCommand::Delete { address, yes } => {
            confirm("This publishes the private addresses again.", yes, NonInteractive::Done)?;
            set(address, String::new(), session).await?;
            Ok(report("deleted the public address")?)
        }
    }
}

async fn set(address: Option<IpAddr>, target: String, session: &Session) -> Result<PublicAddress> {
    let address = address.map(|address| address.to_string()).unwrap_or_default();
    let request = session.request(PublicAddress { address, target });
    let response = session.client.address_pools().set_public_address(request).await;
    check_response(response, || "the public address was not changed".to_owned())
}
