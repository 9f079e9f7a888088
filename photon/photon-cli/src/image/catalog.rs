//! `photon image catalog`: the images that the cloud downloads by name.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use clap::{ArgGroup, Args, Subcommand};
use photon_runtime::{
    advice::{ErrorDetail, reworded},
    output::{Row, remark},
};
use plasmavmc_proto::v1::{
    CatalogEntries, CatalogEntry, FetchImageRequest, GetImageRequest, ImageCatalog, ListCatalogRequest,
    UpdateCatalogRequest,
};
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

use crate::vm::{Session, check_response, text_file, transfer};

pub(super) const EXAMPLES: &str = "Examples:
  photon image catalog list
  photon image catalog fetch debian:13
  photon image catalog update --mirror https://mirror.example.org/images
  photon image catalog list --output json > catalog.json
  photon image catalog update --file catalog.json";

#[derive(Debug, Subcommand)]
pub(super) enum CatalogCommand {
    /// List the images that `photon vm launch` downloads on first use.
    List,
    /// Download an image now, for all projects.
    Fetch {
        /// Name in the catalog, e.g. debian:13.
        name: String,
    },
    /// Name a mirror, or replace the catalog. Operators only.
    Update(Update),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("what").required(true).multiple(true))]
pub(super) struct Update {
    /// Fetch each address from URL/HOST/PATH. An empty string removes the mirror.
    #[arg(long, value_name = "URL", group = "what")]
    mirror: Option<String>,
    /// JSON file that replaces all entries, in the format of `list --output json`.
    #[arg(long, value_name = "FILE", group = "what")]
    file: Option<PathBuf>,
    /// Return to the entries of the release.
    #[arg(long, group = "what", conflicts_with = "file")]
    built_in: bool,
}

/// An entry, as it is printed and as a file gives it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct EntryRow {
    name: String,
    #[serde(default)]
    description: String,
    url: String,
    checksums_url: String,
}

impl Row for EntryRow {
    const COLUMNS: &'static [&'static str] = &["IMAGE", "DESCRIPTION", "URL"];

    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), self.description.clone(), self.url.clone()]
    }
}

pub(super) async fn run(command: CatalogCommand, session: &Session) -> Result<()> {
    let mut client = session.client.catalog();
    match command {
        CatalogCommand::List => {
            let response = client.list_catalog(session.request(ListCatalogRequest {})).await;
            print(check_response(response, || "the catalog cannot be listed".to_owned())?, session)
        }
        CatalogCommand::Fetch { name } => {
            let response = client
                .fetch_image(FetchImageRequest { project: session.project(), name: name.clone() })
                .await;
            let id =
                transfer::wait_for_transfer(response, None, format!("image {name} was not fetched")).await?;
            super::show(&id, session).await
        }
        CatalogCommand::Update(Update { mirror, file, built_in }) => {
            let entries = file.as_deref().map(read_entries).transpose()?;
            let request = UpdateCatalogRequest { mirror, entries, restores_built_in: built_in };
            let response = client.update_catalog(session.request(request)).await;
            print(check_response(response, || "the catalog was not changed".to_owned())?, session)
        }
    }
}

/// Has the cloud download an image whose name has the form of a catalog entry, unless the project can already use
/// an image of that name.
pub(crate) async fn fetch_if_missing(name: &str, session: &Session) -> Result<()> {
    if !name.contains(':') {
        return Ok(());
    }
    let request = GetImageRequest { project: session.project(), image: name.to_owned() };
    let lookup = session.client.images().get_image(session.request(request)).await;
    if !lookup.is_err_and(|status| status.code() == Code::NotFound) {
        return Ok(());
    }
    let request = FetchImageRequest { project: session.project(), name: name.to_owned() };
    let response = session.client.catalog().fetch_image(request).await;
    match &response {
        // The caller's next request reports the missing image.
        Err(status) if status.code() == Code::Unimplemented => return Ok(()),
        Err(_) => {}
        Ok(_) => remark(&format!("downloading {name}, once for the whole cloud")),
    }
    transfer::wait_for_transfer(response, None, format!("image {name} was not fetched")).await.map(drop)
}

/// If an error is about a missing image, adds the catalog's versions of `name`, or else all its entries.
pub(crate) async fn suggest(status: Status, name: &str, session: &Session) -> Status {
    if ErrorDetail::of(&status).missing != "image" {
        return status;
    }
    let response = session.client.catalog().list_catalog(session.request(ListCatalogRequest {})).await;
    let entries = response.map(|response| response.into_inner().entries).unwrap_or_default();
    let mut names: Vec<String> = entries.into_iter().map(|entry| entry.name).collect();
    let is_version =
        |entry: &String| entry.split_once(':').is_some_and(|(stem, _)| stem.eq_ignore_ascii_case(name));
    if names.iter().any(is_version) {
        names.retain(is_version);
    }
    if names.is_empty() {
        return status;
    }
    reworded(&status, format!("{}; the catalog has {}", status.message(), names.join(", ")))
}

fn read_entries(file: &Path) -> Result<CatalogEntries> {
    let bytes = fs::read(file).with_context(|| format!("{} cannot be read", file.display()))?;
    let text = text_file::decode(&bytes)
        .with_context(|| format!("{} is not UTF-8 or UTF-16 text", file.display()))?;
    let rows: Vec<EntryRow> = serde_json::from_str(&text)
        .with_context(|| format!("{} is not a JSON list of catalog entries", file.display()))?;
    let to_entry = |EntryRow { name, description, url, checksums_url }| CatalogEntry {
        name,
        description,
        url,
        checksums_url,
    };
    Ok(CatalogEntries { entries: rows.into_iter().map(to_entry).collect() })
}

fn print(catalog: ImageCatalog, session: &Session) -> Result<()> {
    let to_row = |CatalogEntry { name, description, url, checksums_url }| EntryRow {
        name,
        description,
        url,
        checksums_url,
    };
    session.output.rows(&catalog.entries.into_iter().map(to_row).collect::<Vec<_>>())?;
    if !catalog.mirror.is_empty() {
        remark(&format!("downloads use the mirror {}", catalog.mirror));
    }
    Ok(())
}
