//! `photon dns secondary`: the servers that receive NOTIFY.

use anyhow::{Context as _, Result};
use clap::Subcommand;
use flashdns_proto::v1;
use serde::Serialize;

use crate::{
    connect::FlashDns,
    outcome::report,
    output::{Output, Row},
};

/// Subcommands for secondaries.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Notify a server of changes, e.g. `photon dns secondary add example.org 192.0.2.2 --key ns2`.
    Add {
        /// Zone name.
        zone: String,
        /// IP or IP:PORT.
        address: String,
        /// Sign NOTIFY with this TSIG key.
        #[arg(long, value_name = "NAME")]
        key: Option<String>,
    },
    /// List secondaries with the serial that each serves and its lag.
    List {
        /// Zone name.
        zone: String,
    },
    /// Stop notifying a server. To stop its transfers, delete its key too.
    Remove {
        /// Zone name.
        zone: String,
        /// IP or IP:PORT.
        address: String,
    },
}

#[derive(Serialize)]
struct SecondaryRow {
    address: String,
    key: String,
    notified_serial: u32,
    error: String,
    served_serial: u32,
    lag_s: u32,
    query_error: String,
}

impl From<v1::Secondary> for SecondaryRow {
    fn from(secondary: v1::Secondary) -> Self {
        let v1::Secondary { address, key, notified_serial, error, served_serial, lag_s, query_error } =
            secondary;
        Self { address, key, notified_serial, error, served_serial, lag_s, query_error }
    }
}

impl Row for SecondaryRow {
    const COLUMNS: &'static [&'static str] =
        &["ADDRESS", "KEY", "NOTIFIED SERIAL", "SERVED SERIAL", "LAG", "ERROR"];

    fn cells(&self) -> Vec<String> {
        let serial = |serial: u32| if serial == 0 { String::new() } else { serial.to_string() };
        let lag = if self.lag_s == 0 { String::new() } else { format!("{} s", self.lag_s) };
        let error = if self.error.is_empty() { &self.query_error } else { &self.error };
        vec![
            self.address.clone(),
            self.key.clone(),
            serial(self.notified_serial),
            serial(self.served_serial),
            lag,
            error.clone(),
        ]
    }
}

pub(super) async fn run(command: Command, client: FlashDns, output: Output) -> Result<()> {
    let mut api = client.settings();
    match command {
        Command::Add { zone, address, key } => {
            let request =
                client.request(v1::AddSecondaryRequest { zone, address, key: key.unwrap_or_default() });
            let response = api.add_secondary(request).await.context("could not add the secondary")?;
            Ok(output.row(&SecondaryRow::from(response.into_inner()))?)
        }
        Command::List { zone } => {
            let response = api.list_secondaries(client.request(v1::ListSecondariesRequest { zone })).await;
            let secondaries = response.context("could not list the secondaries")?.into_inner().secondaries;
            Ok(output.rows(&secondaries.into_iter().map(SecondaryRow::from).collect::<Vec<_>>())?)
        }
        Command::Remove { zone, address } => {
            let request = client.request(v1::RemoveSecondaryRequest { zone, address: address.clone() });
            api.remove_secondary(request).await.context("could not remove the secondary")?;
            Ok(report(&format!("removed secondary {address}"))?)
        }
    }
}
