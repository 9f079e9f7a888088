//! Tests of transactions, including concurrent ones from several processes, and of the records that they
//! leave.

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

/// The store that all of a test's editors share.
struct Cloud {
    store: ServiceStore,
    _dir: TempDir,
}

impl Cloud {
    async fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
        Self { store: ServiceStore::over(Arc::new(store)), _dir: dir }
    }

    /// Returns a new editor, which simulates a separate process.
    fn editor(&self) -> Editor {
        Editor::new(self.store.clone(), AddressCache::follow(&self.store))
    }

    /// Returns the key and version of every record.
    async fn records(&self) -> Vec<(String, Version)> {
        let page = self.store.scan(keys::PREFIX, 0, None).await.unwrap();
        assert!(page.next.is_none(), "there is more than one page");
        // Skip the access policy, which is created with the first network and never deleted.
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

/// Commits a change as an operator and returns its output.
async fn edit<C: Change>(editor: &Editor, project: &str, change: &C) -> Result<C::Output, EditError> {
    Ok(editor.edit(project, &author(true), change).await?.0)
}

/// Asserts that a change fails, and returns the error message.
async fn edit_error<C: Change>(editor: &Editor, project: &str, change: &C) -> String {
    match editor.edit(project, &author(true), change).await {
        Ok(_) => panic!("the change unexpectedly succeeded"),
        Err(error) => error.to_string(),
    }
}

fn subnet(cidr: &str) -> SubnetSpec {
    SubnetSpec { cidr: cidr.to_owned(), ..SubnetSpec::default() }
}

/// Creates a network with these subnets.
async fn network(
    editor: &Editor,
    project: &str,
    spec: &NetworkSpec,
    cidrs: &[&str],
) -> (Uuid, Vec<(Uuid, SubnetRecord)>) {
    let subnets: Vec<SubnetSpec> = cidrs.iter().map(|cidr| subnet(cidr)).collect();
    let (id, _, created) = edit(editor, project, &CreateNetwork { spec, subnets: &subnets }).await.unwrap();
    (id, created)
}

/// Creates a port with default settings.
async fn port(editor: &Editor, project: &str, network: Uuid) -> Result<(Uuid, PortRecord), EditError> {
    edit(editor, project, &CreatePort { network, spec: &PortSpec::default(), binding: None }).await
}
