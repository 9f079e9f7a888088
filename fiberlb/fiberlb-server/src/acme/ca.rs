//! The configured CA and the ACME accounts there.
//!
//! Each project has its own account. A CA caches an account's authorization for a host for weeks, and issues
//! further certificates without a new challenge. With a shared account, any project could obtain certificates
//! for the hosts of the others.
//!
//! All processes share the accounts. An account's key is stored before it is registered. If a response is
//! lost or two processes register at once, the CA finds the account by its key and creates no duplicate.

use std::{collections::BTreeMap, sync::Arc};

use instant_acme::Account;
use metadata_store::{MetadataStore as _, StoreError, Version, encode};
use photon_runtime::{StartError, errors::chain};
use rustls::{
    ClientConfig,
    pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer},
};
use tokio::sync::Mutex;

use super::{AcmeConfig, error::OrderError, http::Http};
use crate::{
    certificates::{Key, VaultError},
    editor::{EditError, Editor},
    metadata::{
        acme::{AcmeAccounts, AcmeCaRecord},
        keys,
    },
};

/// A client for one ACME CA.
pub(super) struct Ca {
    /// The URL of the ACME directory.
    pub(super) directory: String,
    contact: Option<String>,
    http: Http,
    /// The cached accounts, by project.
    accounts: Mutex<BTreeMap<String, Account>>,
}

/// The CA of the stored record, or else that of the configuration file.
pub(super) struct CurrentCa {
    configured: Option<Arc<Ca>>,
    stored: Mutex<Option<(AcmeCaRecord, Arc<Ca>)>>,
}

impl CurrentCa {
    pub(super) fn new(config: Option<AcmeConfig>) -> Result<Self, StartError> {
        let configured = config.map(Ca::new).transpose()?.map(Arc::new);
        Ok(Self { configured, stored: Mutex::default() })
    }

    pub(super) fn is_configured(&self) -> bool {
        self.configured.is_some()
    }

    /// Reads the record for each order, so that no order goes to a CA that has been replaced.
    pub(super) async fn get(&self, editor: &Editor) -> Result<Arc<Ca>, EditError> {
        let Some((_, record)) = editor.acme_ca().await? else {
            return self.configured.clone().ok_or(EditError::AcmeDisabled);
        };
        let mut stored = self.stored.lock().await;
        if let Some((_, ca)) = stored.as_ref().filter(|(source, _)| *source == record) {
            return Ok(Arc::clone(ca));
        }
        let tls = record.tls().map_err(|reason| StoreError::corrupt(keys::ACME_CA, reason))?;
        let ca = Arc::new(Ca::with_tls(record.config(), tls));
        *stored = Some((record, Arc::clone(&ca)));
        Ok(ca)
    }
}

impl Ca {
    fn new(config: AcmeConfig) -> Result<Self, StartError> {
        let tls = config.tls()?;
        Ok(Self::with_tls(config, tls))
    }

    fn with_tls(config: AcmeConfig, tls: ClientConfig) -> Self {
        let contact = config.contact();
        Self { directory: config.directory, contact, http: Http::new(tls), accounts: Mutex::default() }
    }

    /// Returns a project's account, registering it on first use.
    pub(super) async fn account(&self, editor: &Editor, project: &str) -> Result<Account, OrderError> {
        let cached = self.accounts.lock().await.get(project).cloned();
        if let Some(account) = cached {
            return Ok(account);
        }
        let key = self.account_key(editor, project).await?;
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

    /// Evicts a project's cached account, so that its next order fetches the directory again, in case it
    /// changed.
    pub(super) async fn forget(&self, project: &str) {
        self.accounts.lock().await.remove(project);
    }

    /// Loads a project's account key, or generates and stores a new one.
    async fn account_key(&self, editor: &Editor, project: &str) -> Result<Key, OrderError> {
        let store = editor.store();
        let vault = editor.vault();
        let store_key = keys::acme_accounts(project);
        loop {
            let record = store.get(&store_key, Version::ABSENT).await.map_err(EditError::from)?;
            let version = record.as_ref().map_or(Version::ABSENT, |record| record.version);
            let accounts = record.map(|record| record.decode::<AcmeAccounts>()).transpose();
            let mut accounts = accounts.map_err(EditError::from)?.unwrap_or_default();
            if let Some(sealed) = accounts.sealed_keys.get(&self.directory) {
                match vault.open_account(project, &self.directory, sealed) {
                    Ok(key) => return Ok(key),
                    Err(VaultError::NoKeys) => return Err(VaultError::NoKeys.into()),
                    // Replace the key. Otherwise a lost sealing key would block all future orders.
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
            match store.compare_and_set(&store_key, version, value).await {
                Ok(_version) => return Ok(key),
                // Another process stored a key first. Retry to load it.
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
    async fn each_project_has_its_own_account_key() {
        let dir = TempDir::new().unwrap();
        let store = EmbeddedStore::open(dir.path(), NAMESPACE, Duration::from_secs(20)).await.unwrap();
        let editor = Editor::new(ServiceStore::over(Arc::new(store)), Vec::new());
        let editor = editor.with_vault(Arc::new(examples::vault()));
        let one = Ca::new(AcmeConfig::default()).unwrap();
        let other = Ca::new(AcmeConfig::default()).unwrap();
        let shop = one.account_key(&editor, "shop").await.unwrap();
        let blog = one.account_key(&editor, "blog").await.unwrap();
        assert!(shop.der() != blog.der(), "projects must not share an account");
        assert!(
            other.account_key(&editor, "shop").await.unwrap().der() == shop.der(),
            "processes share the key"
        );
    }
}
