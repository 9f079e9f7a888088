//! `photon context`: saved endpoints and credentials for a cloud. `flaredb` and `chainfire` read the same
//! file ([`photon_runtime::operator`]).

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
pub(crate) use photon_client::context::{Context, load};
use photon_runtime::{
    operator::{Contexts, Misuse},
    secret::hide,
};
use serde::Serialize;

use crate::{
    outcome::report,
    output::{Output, Row, remark},
    selection::{self, stored},
};

/// Subcommands for contexts.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Save a context and switch to it.
    Set(SetArgs),
    /// Update only the given fields of a context.
    Update(UpdateArgs),
    /// Switch the current context.
    Use {
        /// Context name.
        name: String,
    },
    /// List contexts.
    List,
    /// Show the current context, or the one given by --context.
    Show,
    /// Delete a context. The files it references are kept.
    Delete {
        /// Context name.
        name: String,
    },
}

/// Arguments of `photon context set`.
#[derive(Debug, Args)]
pub(crate) struct SetArgs {
    /// Context name.
    name: String,
    #[command(flatten)]
    endpoints: Endpoints,
    /// The cloud's CA certificate (PEM).
    #[arg(long, value_name = "FILE")]
    ca: PathBuf,
    /// Token file.
    #[arg(long, value_name = "FILE")]
    token_file: PathBuf,
    #[command(flatten)]
    identity: Identity,
    /// The project that the context selects, by name or ID. --all-projects selects none.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    project: Option<String>,
}

/// Arguments of `photon context update`.
#[derive(Debug, Args)]
pub(crate) struct UpdateArgs {
    /// Context name.
    name: String,
    #[command(flatten)]
    endpoints: Endpoints,
    /// The cloud's CA certificate (PEM).
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Token file.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    identity: Identity,
    /// The project that the context selects, by name or ID. --all-projects selects none.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    project: Option<String>,
}

/// Service endpoints.
#[derive(Debug, Args)]
struct Endpoints {
    /// FlareDB node endpoint, https://host:port. List all nodes. Repeatable or comma-separated.
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    flaredb_endpoint: Vec<String>,
    /// FlashDNS endpoint.
    #[arg(long, value_name = "URL")]
    flashdns_endpoint: Option<String>,
    /// LightningSTOR control API endpoint.
    #[arg(long, value_name = "URL")]
    lightningstor_endpoint: Option<String>,
    /// FiberLB control API endpoint.
    #[arg(long, value_name = "URL")]
    fiberlb_endpoint: Option<String>,
    /// PrismNET control API endpoint.
    #[arg(long, value_name = "URL")]
    prismnet_endpoint: Option<String>,
    /// PlasmaVMC control API endpoint.
    #[arg(long, value_name = "URL")]
    plasmavmc_endpoint: Option<String>,
    /// ChainFire client endpoint (`client.listen`). List all nodes.
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    chainfire_endpoint: Vec<String>,
}

/// The client certificate and key.
#[derive(Debug, Args)]
struct Identity {
    /// Client certificate (PEM). ChainFire requires it when `client.tls` is `mutual` (the default).
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// Client private key (PEM).
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
}

#[derive(Serialize)]
struct ContextRow<'a> {
    name: &'a str,
    current: bool,
    /// A name or an ID.
    selected_project: Option<String>,
    #[serde(flatten)]
    context: &'a Context,
}

impl Row for ContextRow<'_> {
    const COLUMNS: &'static [&'static str] = &[
        "CURRENT",
        "NAME",
        "FLAREDB",
        "FLASHDNS",
        "LIGHTNINGSTOR",
        "FIBERLB",
        "PRISMNET",
        "PLASMAVMC",
        "CHAINFIRE",
        "CA",
        "TOKEN FILE",
        "PROJECT",
    ];

    fn cells(&self) -> Vec<String> {
        vec![
            if self.current { "*" } else { "" }.to_owned(),
            self.name.to_owned(),
            self.context.flaredb_endpoints.join(","),
            self.context.flashdns_endpoint.clone().unwrap_or_default(),
            self.context.lightningstor_endpoint.clone().unwrap_or_default(),
            self.context.fiberlb_endpoint.clone().unwrap_or_default(),
            self.context.prismnet_endpoint.clone().unwrap_or_default(),
            self.context.plasmavmc_endpoint.clone().unwrap_or_default(),
            self.context.chainfire_endpoints.join(","),
            self.context.ca.display().to_string(),
            self.context.token_file.display().to_string(),
            self.selected_project.clone().unwrap_or_default(),
        ]
    }
}

/// Runs a `photon context` subcommand.
pub(crate) fn run(command: Command, context_name: Option<&str>, output: Output) -> Result<()> {
    let path = Contexts::path()?;
    let mut contexts = Contexts::read(&path)?;
    match command {
        Command::Set(SetArgs { name, endpoints, ca, token_file, identity, project }) => {
            let context = Context { ca, token_file, ..Context::default() };
            insert_context(&mut contexts, name.clone(), apply_overrides(context, endpoints, identity)?);
            stored::write(&name, project.as_deref())?;
            contexts.current = Some(name);
        }
        Command::Update(UpdateArgs { name, endpoints, ca, token_file, identity, project }) => {
            let old = contexts.select(Some(&name))?.1.clone();
            let ca = ca.unwrap_or_else(|| old.ca.clone());
            let token_file = token_file.unwrap_or_else(|| old.token_file.clone());
            insert_context(
                &mut contexts,
                name.clone(),
                apply_overrides(Context { ca, token_file, ..old }, endpoints, identity)?,
            );
            if project.is_some() || selection::is_all_projects() {
                stored::write(&name, project.as_deref())?;
            }
        }
        Command::Use { name } => {
            contexts.select(Some(&name))?;
            contexts.current = Some(name);
        }
        Command::Delete { name } => {
            contexts.select(Some(&name))?;
            contexts.contexts.remove(&name);
            stored::write(&name, None)?;
            contexts.current = contexts.current.filter(|current| *current != name);
        }
        Command::List => return Ok(output.rows(&context_rows(&contexts)?.collect::<Vec<_>>())?),
        Command::Show => {
            let (selected_name, _) = contexts.select(context_name)?;
            let mut rows = context_rows(&contexts)?.filter(|row| row.name == selected_name);
            return Ok(rows.try_for_each(|row| output.row(&row))?);
        }
    }
    contexts.write(&path)?;
    Ok(report(&format!("wrote {}", path.display()))?)
}

/// Returns `context` with the given options applied and all paths made absolute.
fn apply_overrides(context: Context, endpoints: Endpoints, identity: Identity) -> Result<Context> {
    let absolute = |path: PathBuf| -> Result<PathBuf> {
        let path_text = path.display().to_string();
        if hide(&path_text) != path_text {
            let message = "--ca, --token-file, --cert and --key take file paths, not file contents";
            return Err(Misuse(message.to_owned()).into());
        }
        std::path::absolute(&path).with_context(|| format!("{path_text} is not a valid path"))
    };
    let new_or_old = |new: Vec<String>, old| if new.is_empty() { old } else { new };
    Ok(Context {
        flaredb_endpoints: new_or_old(endpoints.flaredb_endpoint, context.flaredb_endpoints),
        flashdns_endpoint: endpoints.flashdns_endpoint.or(context.flashdns_endpoint),
        lightningstor_endpoint: endpoints.lightningstor_endpoint.or(context.lightningstor_endpoint),
        fiberlb_endpoint: endpoints.fiberlb_endpoint.or(context.fiberlb_endpoint),
        prismnet_endpoint: endpoints.prismnet_endpoint.or(context.prismnet_endpoint),
        plasmavmc_endpoint: endpoints.plasmavmc_endpoint.or(context.plasmavmc_endpoint),
        chainfire_endpoints: new_or_old(endpoints.chainfire_endpoint, context.chainfire_endpoints),
        ca: absolute(context.ca)?,
        token_file: absolute(context.token_file)?,
        cert: identity.cert.or(context.cert).map(absolute).transpose()?,
        key: identity.key.or(context.key).map(absolute).transpose()?,
    })
}

/// Inserts or replaces a context. A missing file is only a warning, because it may be created later.
fn insert_context(contexts: &mut Contexts, name: String, context: Context) {
    let files = [Some(&context.ca), Some(&context.token_file), context.cert.as_ref(), context.key.as_ref()];
    for missing in files.into_iter().flatten().filter(|file| !Path::exists(file)) {
        remark(&format!("warning: {} does not exist", missing.display()));
    }
    contexts.contexts.insert(name, context);
}

fn context_rows(contexts: &Contexts) -> Result<impl Iterator<Item = ContextRow<'_>>> {
    let mut projects = stored::read()?;
    Ok(contexts.contexts.iter().map(move |(name, context)| ContextRow {
        name,
        current: contexts.current.as_deref() == Some(name),
        selected_project: projects.remove(name),
        context,
    }))
}

/// Returns the name of the given or current context, which must exist.
pub(crate) fn name(given: Option<&str>) -> Result<String> {
    let contexts = Contexts::read(&Contexts::path()?)?;
    let (name, _) = contexts.select(given)?;
    Ok(name.to_owned())
}
