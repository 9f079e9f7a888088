//! `photon dns key`: TSIG keys.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{ArgGroup, Args, Subcommand};
use flashdns_proto::v1;
use serde::Serialize;

use super::key_file;
use crate::{
    connect::FlashDns,
    outcome::report,
    output::{Output, Row, line, remark},
    user::credentials::Owner,
};

/// Subcommands for TSIG keys.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a key and print it once, e.g. `photon dns key create example.org certbot --acme > certbot.key`.
    Create(Create),
    /// List a zone's keys and their permissions.
    List {
        /// Zone name.
        zone: String,
    },
    /// Delete a key.
    Delete {
        /// Zone name.
        zone: String,
        /// Key name.
        name: String,
    },
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("permission").required(true).multiple(true)))]
pub(crate) struct Create {
    /// Zone name.
    zone: String,
    /// Key name, which clients must use too.
    name: String,
    /// Allow zone transfers (AXFR and IXFR).
    #[arg(long, group = "permission")]
    transfer: bool,
    /// Allow dynamic updates (RFC 2136).
    #[arg(long, group = "permission")]
    update: bool,
    /// Allow only updates of _acme-challenge TXT records.
    #[arg(long, group = "permission", conflicts_with_all = ["update", "names", "types"])]
    acme: bool,
    /// Limit updates to this name, or with `*.dyn` to the names below dyn. Repeatable.
    #[arg(long = "name", value_name = "NAME", requires = "update")]
    names: Vec<String>,
    /// Limit updates to this record type. Repeatable.
    #[arg(long = "type", value_name = "TYPE", value_delimiter = ',', requires = "update")]
    types: Vec<String>,
    /// One of hmac-sha256, hmac-sha384, hmac-sha512 and hmac-sha1.
    #[arg(long, default_value = "hmac-sha256")]
    algorithm: String,
    /// Use the algorithm and secret of an existing key in BIND's or Knot's format.
    #[arg(long, value_name = "FILE", conflicts_with = "algorithm")]
    key_file: Option<PathBuf>,
}

#[derive(Serialize)]
struct KeyRow {
    name: String,
    algorithm: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    secret: String,
    transfer: bool,
    update: bool,
    names: Vec<String>,
    types: Vec<String>,
    #[serde(flatten)]
    owner: Owner,
}

impl From<v1::TsigKey> for KeyRow {
    fn from(key: v1::TsigKey) -> Self {
        let v1::TsigKey { name, algorithm, secret, transfer, update, names, types, owner } = key;
        let owner = owner.map(|owner| Owner::new(owner.user, owner.state)).unwrap_or_default();
        Self { name, algorithm, secret, transfer, update, names, types, owner }
    }
}

impl Row for KeyRow {
    const COLUMNS: &'static [&'static str] =
        &["KEY", "ALGORITHM", "TRANSFER", "UPDATE NAMES", "UPDATE TYPES", "OWNER"];

    fn cells(&self) -> Vec<String> {
        let allowed = |limits: &[String]| match limits {
            [] => if self.update { "all" } else { "none" }.to_owned(),
            _ => limits.join(" "),
        };
        let transfer = if self.transfer { "yes" } else { "no" }.to_owned();
        vec![
            self.name.clone(),
            self.algorithm.clone(),
            transfer,
            allowed(&self.names),
            allowed(&self.types),
            self.owner.cell(),
        ]
    }
}

pub(super) async fn run(command: Command, client: FlashDns, output: Output) -> Result<()> {
    match command {
        Command::Create(arguments) => create(arguments, &client, output).await,
        Command::List { zone } => {
            let response =
                client.settings().list_tsig_keys(client.request(v1::ListTsigKeysRequest { zone })).await;
            let keys = response.context("could not list the keys")?.into_inner().keys;
            Ok(output.rows(&keys.into_iter().map(KeyRow::from).collect::<Vec<_>>())?)
        }
        Command::Delete { zone, name } => {
            let request = client.request(v1::DeleteTsigKeyRequest { zone, name: name.clone() });
            client.settings().delete_tsig_key(request).await.context("could not delete the key")?;
            Ok(report(&format!("deleted key {name}"))?)
        }
    }
}

async fn create(arguments: Create, client: &FlashDns, output: Output) -> Result<()> {
    let Create { zone, name, transfer, update, acme, names, types, algorithm, key_file } = arguments;
    let (names, types) =
        if acme { (vec!["_acme-challenge.*".to_owned()], vec!["TXT".to_owned()]) } else { (names, types) };
    let base = match &key_file {
        Some(path) => key_file::read(path)?,
        None => v1::TsigKey { algorithm, ..Default::default() },
    };
    let key = Some(v1::TsigKey { name, transfer, update: update || acme, names, types, ..base });
    let response =
        client.settings().create_tsig_key(client.request(v1::CreateTsigKeyRequest { zone, key })).await;
    let key = response.context("could not create the key")?.into_inner();
    if key_file.is_some() {
        output.row(&KeyRow { secret: String::new(), ..key.into() })?;
    } else if output == Output::Json {
        output.row(&KeyRow::from(key))?;
    } else {
        line(&key_file::format(&key))?;
        remark("note: the secret is shown only once");
    }
    Ok(())
}
