//! Several processes that change the same, and what is left when they are done.

mod addresses;
mod groups;
mod isolation;
mod networks;
mod routers;

use std::{sync::Arc, time::Duration};

use metadata_store::{EmbeddedStore, MetadataStore as _};
use prismnet_proto::v1::{NetworkSpec, PortSpec, SubnetSpec};
use tempfile::TempDir;

use super::*;
use crate::metadata::{
    NAMESPACE, keys,
    records::{PortRecord, SubnetRecord},
};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Where all processes of a test keep what they have.
struct Cloud {
    store: ServiceStore,
    _folder: TempDir,
}

impl Cloud {
    async fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let store = EmbeddedStore::open(folder.path(), NAMESPACE, TIMEOUT).await.unwrap();
        Self { store: ServiceStore::over(Arc::new(store)), _folder: folder }
    }

    /// Another process.
    fn editor(&self) -> Editor {
        Editor::new(self.store.clone(), AddressCache::follow(&self.store))
    }

    /// All that is stored, and since when.
    async fn records(&self) -> Vec<(String, Version)> {
        let page = self.store.scan(keys::PREFIX, 0, None).await.unwrap();
        assert!(page.next.is_none(), "there is more than one page");
        // The access policy comes with the first network and stays.
        page.records
            .into_iter()
            .filter(|record| record.key != keys::ACCESS)
            .map(|record| (record.key, record.version))
            .collect()
    }
}

fn author(is_operator: bool) -> Author {
    Author { name: "ada".to_owned(), is_operator }
}

/// What an operator makes in a project.
async fn edit<C: Change>(editor: &Editor, project: &str, change: &C) -> Result<C::Made, EditError> {
    Ok(editor.edit(project, &author(true), change).await?.0)
}

/// Why a change is refused.
async fn refusal<C: Change>(editor: &Editor, project: &str, change: &C) -> String {
    match editor.edit(project, &author(true), change).await {
        Ok(_) => panic!("it was not refused"),
        Err(error) => error.to_string(),
    }
}

fn subnet(cidr: &str) -> SubnetSpec {
    SubnetSpec { cidr: cidr.to_owned(), ..SubnetSpec::default() }
}

/// A network with these subnets.
async fn network(
    editor: &Editor,
    project: &str,
    spec: &NetworkSpec,
    cidrs: &[&str],
) -> (Uuid, Vec<(Uuid, SubnetRecord)>) {
    let subnets: Vec<SubnetSpec> = cidrs.iter().map(|cidr| subnet(cidr)).collect();
    let (id, _, made) = edit(editor, project, &CreateNetwork { spec, subnets: &subnets }).await.unwrap();
    (id, made)
}

/// A port of which nothing is said but its network.
async fn port(editor: &Editor, project: &str, network: Uuid) -> Result<(Uuid, PortRecord), EditError> {
    edit(editor, project, &CreatePort { network, spec: &PortSpec::default(), binding: None }).await
}
