//! `photon migrate copy`: copies a stopped service's records between any two backends.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use clap::{Args, builder::PossibleValuesParser};
use metadata_store::{
    Backend, Location, Namespace, SERVICES,
    migrate::{
        Migration, Moment, Phase, Step,
        offline::{CopyError, OfflineCopy, Store},
    },
};
use serde::Serialize;
use serde_json::json;

use crate::{
    connect::Credentials,
    context::{self, Context},
    failure::Misuse,
    output::{Output, Row, remark},
};

/// The arguments of an offline copy.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Service name.
    #[arg(value_parser = PossibleValuesParser::new(SERVICES.map(|service| service.name)))]
    service: String,
    /// The store that has the records: `embedded:DIR`, `flaredb` or `chainfire`. Add `:URL,URL` for a
    /// cluster other than the context's.
    #[arg(long, value_name = "STORE", value_parser = parse_store)]
    from: StoreArgument,
    /// The store to copy to, in the same form. It must have no records of the service.
    #[arg(long, value_name = "STORE", value_parser = parse_store)]
    to: StoreArgument,
}

/// The value of `--from` or `--to`. Without endpoints, the context's cluster is used.
#[derive(Debug, Clone, PartialEq, Eq)]
enum StoreArgument {
    Embedded(PathBuf),
    FlareDb(Option<Vec<String>>),
    ChainFire(Option<Vec<String>>),
}

fn parse_store(text: &str) -> Result<StoreArgument, &'static str> {
    let (backend, address) = text.split_once(':').unwrap_or((text, ""));
    let endpoints = (!address.is_empty()).then(|| address.split(',').map(str::to_owned).collect());
    match backend {
        "embedded" if !address.is_empty() => Ok(StoreArgument::Embedded(address.into())),
        "flaredb" => Ok(StoreArgument::FlareDb(endpoints)),
        "chainfire" => Ok(StoreArgument::ChainFire(endpoints)),
        _ => Err("expected embedded:DIR, flaredb[:URL,...] or chainfire[:URL,...]"),
    }
}

impl StoreArgument {
    fn connect(&self, context_name: Option<&str>, timeout: Duration) -> Result<Store> {
        match self {
            Self::Embedded(dir) => Ok(Store::embedded(dir)),
            Self::FlareDb(endpoints) => {
                let context = context::load(context_name)?;
                let endpoints =
                    require_endpoints(endpoints.as_ref().unwrap_or(&context.flaredb_endpoints), "flaredb")?;
                let client = Credentials::read(&context)?.flaredb(endpoints.clone(), timeout)?;
                Ok(Store::flaredb(client, endpoints))
            }
            Self::ChainFire(endpoints) => {
                let context = context::load(context_name)?;
                let endpoints = require_endpoints(
                    endpoints.as_ref().unwrap_or(&context.chainfire_endpoints),
                    "chainfire",
                )?;
                let client = Credentials::read(&context)?.chainfire(endpoints.clone(), timeout)?;
                Ok(Store::chainfire(client, endpoints))
            }
        }
    }
}

fn require_endpoints(endpoints: &[String], backend: &str) -> Result<Vec<String>, Misuse> {
    if endpoints.is_empty() {
        return Err(Misuse(format!("the context has no {backend}; name its nodes as {backend}:URL,URL")));
    }
    Ok(endpoints.to_vec())
}

#[derive(Debug, Serialize)]
struct CopyRow {
    service: &'static str,
    records: u64,
    bytes: u64,
    digest: String,
}

impl Row for CopyRow {
    const COLUMNS: &'static [&'static str] = &["SERVICE", "RECORDS", "BYTES", "DIGEST"];

    fn cells(&self) -> Vec<String> {
        let digest = self.digest.chars().take(16).collect();
        vec![self.service.to_owned(), self.records.to_string(), self.bytes.to_string(), digest]
    }
}

/// Copies the records, and prints the settings that select the target.
pub(crate) async fn run(
    options: Options,
    context_name: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let namespace = SERVICES.into_iter().find(|service| service.name == options.service);
    let namespace = namespace.with_context(|| format!("there is no service {:?}", options.service))?;
    let timeout = Duration::from_secs(timeout_s);
    let source = options.from.connect(context_name, timeout)?;
    let target = options.to.connect(context_name, timeout)?;
    // An embedded source is locked while its service runs.
    if source.location().backend != Backend::Embedded {
        let context = context::load(context_name)?;
        Box::pin(ensure_idle(&context, namespace, timeout)).await?;
    }
    let settings = metadata_section(target.location());
    let copy = OfflineCopy::new(namespace, source, target).observed(show_progress);
    let digest = Box::pin(copy.run()).await?;
    output.row(&CopyRow {
        service: namespace.name,
        records: digest.records(),
        bytes: digest.bytes(),
        digest: digest.to_string(),
    })?;
    remark(&format!("Start {} with this section in its configuration:\n{settings}", namespace.name));
    Ok(())
}

/// Fails if the cloud's ChainFire knows of a running process or an online migration of the service.
async fn ensure_idle(context: &Context, namespace: Namespace, timeout: Duration) -> Result<()> {
    let Context { chainfire_endpoints: chainfire, flaredb_endpoints: flaredb, .. } = context;
    if chainfire.is_empty() {
        return Ok(());
    }
    let credentials = Credentials::read(context)?;
    let registry = credentials.registry(chainfire.clone(), timeout)?;
    match registry.of_service(namespace.name).await {
        Ok((catalog, _)) => {
            let nodes: Vec<_> = catalog.instances().map(|instance| instance.node.as_str()).collect();
            if !nodes.is_empty() {
                return Err(CopyError::Running(nodes.join(", ")).into());
            }
        }
        // A role for migrations may be limited to the service's prefixes.
        Err(chainfire_client::Error::Denied { .. }) => {}
        Err(error) => return Err(error).context("cannot check that the service is stopped"),
    }
    if flaredb.is_empty() {
        return Ok(());
    }
    let source = (credentials.chainfire(chainfire.clone(), timeout)?, chainfire.clone());
    let target = (credentials.flaredb(flaredb.clone(), timeout)?, flaredb.clone());
    match Migration::new(namespace, source, target).phase().await {
        Ok(Phase::Moved) => Err(CopyError::Migrating.into()),
        // `OfflineCopy` checks all other states.
        _ => Ok(()),
    }
}

fn show_progress(step: Step, moment: Moment) {
    match (step, moment) {
        (Step::Begin, Moment::After) => remark("copying"),
        (Step::Compare, Moment::Before) => remark("verifying"),
        (Step::Close, Moment::Before) => remark("closing the source"),
        _ => {}
    }
}

fn metadata_section(target: &Location) -> String {
    let address = match target.backend {
        Backend::Embedded => format!("data_dir = {}", json!(target.endpoints.concat())),
        Backend::Flaredb | Backend::Chainfire => format!("endpoints = {}", json!(target.endpoints)),
    };
    format!("[metadata]\nbackend = \"{}\"\n{address}", target.backend.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_argument_names_backend_and_address() {
        let endpoints = vec!["http://a:1".to_owned(), "http://b:1".to_owned()];

        assert_eq!(parse_store("flaredb"), Ok(StoreArgument::FlareDb(None)));
        assert_eq!(
            parse_store("chainfire:http://a:1,http://b:1"),
            Ok(StoreArgument::ChainFire(Some(endpoints)))
        );
        assert_eq!(parse_store("embedded:/a:b"), Ok(StoreArgument::Embedded("/a:b".into())));
        for invalid in ["", "embedded", "embedded:", "etcd", "https://a:1"] {
            assert!(parse_store(invalid).is_err(), "{invalid}");
        }
    }
}
