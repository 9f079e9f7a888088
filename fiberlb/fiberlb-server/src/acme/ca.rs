//! The CA that the configuration names, and who we are to it.
//!
//! Each project has an account of its own there. A CA remembers for weeks that an account has proven a host, and signs for it again without
//! asking. With one account for all, any project could get certificates for the hosts of the others.
//!
//! All processes have the same accounts. The key of one is in the records before the CA hears of it: if an answer is lost, or two processes
//! begin at once, the CA finds the account by the key, and there is no second one.

use std::collections::BTreeMap;

use instant_acme::Account;
use metadata_store::{MetadataStore as _, StoreError, Version, encode};
use photon_runtime::{StartError, errors::chain};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio::sync::Mutex;

use super::{AcmeConfig, error::OrderError, http::Http};
use crate::{
    certificates::{Key, Unsealed},
    editor::{EditError, Editor},
    metadata::{acme::AcmeAccounts, keys},
};

/// A CA.
pub(super) struct Ca {
    /// Where it begins.
    pub(super) directory: String,
    contact: Option<String>,
    http: Http,
    /// By projects, once they were used.
    accounts: Mutex<BTreeMap<String, Account>>,
}

impl Ca {
    pub(super) fn new(config: AcmeConfig) -> Result<Self, StartError> {
        let (contact, http) = (config.contact(), Http::new(config.tls()?));
        Ok(Self { directory: config.directory, contact, http, accounts: Mutex::default() })
    }

    /// The account of a project there, which is made at first use.
    pub(super) async fn account(&self, editor: &Editor, project: &str) -> Result<Account, OrderError> {
        let known = self.accounts.lock().await.get(project).cloned();
        if let Some(account) = known {
            return Ok(account);
        }
        let key = self.key(editor, project).await?;
        let signing = instant_acme::Key::from_pkcs8_der(PrivatePkcs8KeyDer::from(key.der()))?;
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.der().to_vec()));
        let builder = Account::builder_with_http(Box::new(self.http.clone()));
        let (account, _credentials) = builder.create_from_key((signing, key), self.directory.clone()).await?;
        if let Some(contact) = &self.contact {
            account.update_contacts(&[contact]).await?;
        }
        self.accounts.lock().await.insert(project.to_owned(), account.clone());
        Ok(account)
    }

    /// Has the next order of a project begin at the directory again, which may have changed.
    pub(super) async fn forget(&self, project: &str) {
        self.accounts.lock().await.remove(project);
    }

    /// The key by which the CA knows a project: the one that is in the records, or a new one that is there from now on.
    async fn key(&self, editor: &Editor, project: &str) -> Result<Key, OrderError> {
        let (store, vault, place) = (editor.store(), editor.vault(), keys::acme_accounts(project));
        loop {
            let found = store.get(&place, Version::ABSENT).await.map_err(EditError::from)?;
            let version = found.as_ref().map_or(Version::ABSENT, |found| found.version);
            let accounts = found.map(|found| found.decode::<AcmeAccounts>()).transpose();
            let mut accounts = accounts.map_err(EditError::from)?.unwrap_or_default();
            if let Some(sealed) = accounts.sealed_keys.get(&self.directory) {
                match vault.open_account(project, &self.directory, sealed) {
                    Ok(key) => return Ok(key),
                    Err(Unsealed::NoKeys) => return Err(Unsealed::NoKeys.into()),
                    // Otherwise there would be no certificates any more once a sealing key is lost.
                    Err(error) => tracing::warn!(
                        project,
                        directory = self.directory,
                        error = %chain(&error),
                        "replacing the ACME account"
                    ),
                }
            }
            let key = Key::generate()?;
            let sealed = vault.seal_account(project, &self.directory, &key)?;
            accounts.sealed_keys.insert(self.directory.clone(), sealed);
            let value = encode(&accounts).map_err(EditError::from)?;
            match store.compare_and_set(&place, version, value).await {
                Ok(_version) => return Ok(key),
                // The key of whoever was first counts.
                Err(StoreError::Conflict(_)) => {}
                Err(error) => return Err(EditError::from(error).into()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use metadata_store::EmbeddedStore;
    use tempfile::TempDir;

    use super::*;
    use crate::{
        certificates::examples,
        metadata::{NAMESPACE, ServiceStore},
    };

    #[tokio::test(flavor = "multi_thread")]
    async fn what_one_project_has_proven_counts_for_no_other_one() {
        let folder = TempDir::new().unwrap();
        let store = EmbeddedStore::open(folder.path(), NAMESPACE, Duration::from_secs(20)).await.unwrap();
        let editor = Editor::new(ServiceStore::over(Arc::new(store)), Vec::new());
        let editor = editor.sealing_in(Arc::new(examples::vault()));
        let (one, other) = (Ca::new(AcmeConfig::default()).unwrap(), Ca::new(AcmeConfig::default()).unwrap());
        let shop = one.key(&editor, "shop").await.unwrap();
        let blog = one.key(&editor, "blog").await.unwrap();
        assert!(shop.der() != blog.der(), "the CA would take them for one");
        assert!(other.key(&editor, "shop").await.unwrap().der() == shop.der(), "all processes have the same");
    }
}
