//! The part of a backup's records that a restore reads.

use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Read, Write as _},
    path::Path,
};

use anyhow::Result;
use flaredb_client::snapshot_file::copy_namespaces;
use flaredb_proto::split_project_namespace;
use futures::TryStreamExt as _;
use metadata_store::Namespace;
use tokio::task::spawn_blocking;

use super::repository::Reader;

/// A choice of namespaces. Each includes that of the projects and users.
#[derive(Debug, Clone)]
pub(crate) enum Namespaces {
    All,
    ProjectsOnly,
    Service(Namespace),
    /// The database namespaces with this name, in one project or in all.
    Database {
        project_id: Option<String>,
        name: String,
    },
}

impl Namespaces {
    pub(crate) fn includes(&self, full_name: &str) -> bool {
        let is_chosen = match self {
            Self::All => true,
            Self::ProjectsOnly => false,
            Self::Service(service) => full_name == service.name,
            Self::Database { project_id, name } => {
                split_project_namespace(full_name).is_some_and(|(owner, short_name)| {
                    short_name == name && project_id.as_ref().is_none_or(|id| id == owner)
                })
            }
        };
        is_chosen || full_name == photon_projects::NAMESPACE.name
    }

    /// Writes these namespaces of a FlareDB snapshot to a file. Blocks.
    pub(crate) fn save(&self, mut snapshot: impl Read, destination: &Path) -> Result<()> {
        let mut file = File::create(destination)?;
        if let Self::All = self {
            io::copy(&mut snapshot, &mut file)?;
        } else {
            copy_namespaces(BufReader::new(snapshot), BufWriter::new(file), |name| self.includes(name))?;
        }
        Ok(())
    }

    /// Like [`Self::save`], for the snapshot at `path` in a repository's backup.
    pub(super) async fn fetch(&self, reader: &Reader, path: &str, destination: &Path) -> Result<()> {
        let (mut pipe_reader, mut pipe_writer) = io::pipe()?;
        let namespaces = self.clone();
        let destination = destination.to_owned();
        let saving = spawn_blocking(move || {
            let result = namespaces.save(&mut pipe_reader, &destination);
            // A closed pipe would hide this result behind the writer's error.
            io::copy(&mut pipe_reader, &mut io::sink())?;
            result
        });
        let mut content = reader.open(path);
        let feeding = async move {
            while let Some(chunk) = content.try_next().await? {
                pipe_writer.write_all(&chunk)?;
            }
            anyhow::Ok(())
        };
        let feed_result = feeding.await;
        feed_result.and(saving.await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn choice_excludes_other_services_and_projects() {
        let names =
            [photon_projects::NAMESPACE.name, "flashdns", "prismnet", "a/carts", "a/orders", "b/carts"];
        let chosen =
            |choice: Namespaces| Vec::from_iter(names.into_iter().filter(|name| choice.includes(name)));
        let carts = |project: Option<&str>| Namespaces::Database {
            project_id: project.map(str::to_owned),
            name: "carts".to_owned(),
        };

        assert_eq!(chosen(Namespaces::All), names);
        assert_eq!(chosen(Namespaces::Service(flashdns_records::layout::NAMESPACE)), names[..2]);
        assert_eq!(chosen(carts(None)), [names[0], "a/carts", "b/carts"]);
        assert_eq!(chosen(carts(Some("b"))), [names[0], "b/carts"]);
    }
}
