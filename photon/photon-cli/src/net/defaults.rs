//! `photon net defaults`: whether projects get a default network.

use anyhow::Result;
use clap::Args;
use photon_runtime::output::Row;
use prismnet_proto::v1::{Defaults, GetDefaultsRequest};
use serde::Serialize;

use super::{Session, check_response};

/// Changes to the defaults.
#[derive(Debug, Args)]
pub(super) struct Options {
    /// Whether a project without networks gets a NAT network at its first launch, and projects may enable NAT
    /// themselves.
    #[arg(long, value_name = "true|false")]
    networks: Option<bool>,
}

#[derive(Debug, Serialize)]
struct DefaultsRow {
    default_networks: bool,
}

impl Row for DefaultsRow {
    const COLUMNS: &'static [&'static str] = &["DEFAULT NETWORKS"];

    fn cells(&self) -> Vec<String> {
        vec![if self.default_networks { "yes" } else { "no" }.to_owned()]
    }
}

/// Updates the defaults if an option is given, and prints them.
pub(super) async fn run(options: Options, session: &Session) -> Result<()> {
    let mut hosts = session.client.hosts();
    let Defaults { default_networks } = match options.networks {
        Some(default_networks) => {
            let response = hosts.set_defaults(session.request(Defaults { default_networks })).await;
            check_response(response, || "the defaults were not changed".to_owned())?
        }
        None => {
            let response = hosts.get_defaults(session.request(GetDefaultsRequest {})).await;
            check_response(response, || "the defaults cannot be shown".to_owned())?
        }
    };
    Ok(session.output.row(&DefaultsRow { default_networks })?)
}
