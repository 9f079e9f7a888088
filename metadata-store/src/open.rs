//! Opens the configured backend.

use std::{fs, path::Path, sync::Arc, time::Duration};

#[cfg(feature = "embedded")]
use crate::EmbeddedStore;
use crate::{
    Backend, ClusterTls, ClusterUser, ConfigIssue, FlareDbStore, Location, MetadataConfig, MetadataStore,
    Namespace, OpenError, chainfire,
    discovery::{self, KnownNodes},
    dry_run::DryRunGuard,
    guard,
    redirecting::{ClusterStore, RedirectingStore, open_at},
};

/// Credentials for connecting to a cluster. Certificates and keys are the contents of PEM files.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The CA certificate used to verify servers. Without it, connections are plaintext.
    pub ca_pem: Option<Vec<u8>>,
    /// Certificate chain and private key.
    pub identity_pem: Option<(Vec<u8>, Vec<u8>)>,
    /// A user's token, for command-line tools.
    pub token: Option<String>,
    /// A user's name and password, for ChainFire and etcd.
    pub password: Option<(String, String)>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let has_identity = self.identity_pem.is_some();
        f.debug_struct("Credentials").field("has_identity", &has_identity).finish_non_exhaustive()
    }
}

impl Credentials {
    /// Applies the overrides in `[metadata.tls]` and `[metadata.user]`.
    fn with_overrides(mut self, config: &MetadataConfig) -> Result<Credentials, ConfigIssue> {
        if let Some(ClusterTls { ca, cert, key }) = &config.tls {
            self.ca_pem = Some(read("tls.ca", ca)?);
            let identity = cert.as_deref().zip(key.as_deref());
            let identity = identity.map(|(cert, key)| Ok((read("tls.cert", cert)?, read("tls.key", key)?)));
            self.identity_pem = identity.transpose()?;
        }
        if let Some(ClusterUser { name, password_file }) = &config.user {
            let password = String::from_utf8(read("user.password_file", password_file)?);
            let password = password.map_err(|_bytes| ConfigIssue {
                field: "user.password_file",
                found: password_file.display().to_string(),
                accepted: "a UTF-8 text file".to_owned(),
            })?;
            self.password = Some((name.clone(), password.trim_end_matches(['\r', '\n']).to_owned()));
        }
        Ok(self)
    }
}

impl MetadataConfig {
    /// Checks that the configured TLS and password files are readable.
    ///
    /// # Errors
    /// A [`ConfigIssue`] for the first unusable file.
    pub fn examine(&self) -> Result<(), ConfigIssue> {
        Credentials::default().with_overrides(self).map(drop)
    }
}

fn read(field: &'static str, file: &Path) -> Result<Vec<u8>, ConfigIssue> {
    fs::read(file).map_err(|error| ConfigIssue {
        field,
        found: format!("{} ({error})", file.display()),
        accepted: "a file that can be read".to_owned(),
    })
}

/// Opens the service's store. The embedded backend needs no credentials.
///
/// # Errors
/// If the configuration is invalid, the data directory is corrupt or in use, or the cluster is unreachable or
/// denies access to the namespace. Only the last two are transient.
pub async fn open(
    config: &MetadataConfig,
    namespace: Namespace,
    credentials: Credentials,
) -> Result<Arc<dyn MetadataStore>, OpenError> {
    config.validate()?;
    let own_credentials = credentials.clone();
    let credentials = credentials.with_overrides(config)?;
    // The overrides apply only to the configured clusters. A redirect to another cluster uses the service's
    // own credentials, if it has any.
    let use_own = own_credentials.ca_pem.is_some() && config.registry.is_empty();
    let redirect_credentials = if use_own { own_credentials } else { credentials.clone() };
    let timeout = Duration::from_millis(config.timeout_ms);
    if config.backend == Backend::Embedded {
        return embedded(config, namespace, timeout).await;
    }
    if config.registry.is_empty() {
        let location = Location { backend: config.backend, endpoints: config.endpoints.clone() };
        let store =
            open_at(&location, namespace, timeout, credentials.clone(), config.create_namespace).await?;
        let cluster = ClusterStore { location, store, credentials };
        return Ok(Arc::new(RedirectingStore::new(cluster, namespace, timeout, redirect_credentials)));
    }
    let chainfire = chainfire::registry_client(config.registry.clone(), timeout, credentials.clone())?;
    let known = KnownNodes::of(&config.registry);
    let (client, endpoints) =
        Box::pin(discovery::connect_flaredb(&chainfire, &known, timeout, &credentials)).await?;
    let store = match FlareDbStore::over(client.clone(), namespace, false).await {
        Err(error @ OpenError::Namespace { .. }) if config.create_namespace => {
            // Never create an empty namespace while the service has records in ChainFire.
            let chainfire_records = discovery::count_records(&chainfire, namespace).await?;
            if chainfire_records > 0 {
                return Err(discovery::not_migrated_error(error, chainfire_records));
            }
            FlareDbStore::over(client, namespace, true).await?
        }
        result => result?,
    };
    let location = Location { backend: Backend::Flaredb, endpoints };
    let store = Arc::new(store.with_discovery(chainfire, known));
    let cluster = ClusterStore { location, store, credentials };
    Ok(Arc::new(RedirectingStore::new(cluster, namespace, timeout, redirect_credentials)))
}

/// Opens a namespace that all services read, in FlareDB. A service on ChainFire finds FlareDB through the
/// registry or a migration's gate. If there is no FlareDB or no such namespace, the error is
/// [`OpenError::Namespace`]. The store is unavailable while the database is not the one that it first read.
///
/// # Errors
/// Those of [`open()`].
pub async fn open_shared(
    config: &MetadataConfig,
    namespace: Namespace,
    credentials: Credentials,
) -> Result<Arc<dyn MetadataStore>, OpenError> {
    let store = Box::pin(connect_shared(config, namespace, credentials)).await?;
    Ok(DryRunGuard::wrap(guard::pin_shared(store, namespace)))
}

async fn connect_shared(
    config: &MetadataConfig,
    namespace: Namespace,
    credentials: Credentials,
) -> Result<Arc<dyn MetadataStore>, OpenError> {
    config.validate()?;
    if config.backend == Backend::Chainfire {
        return Box::pin(open_shared_from_chainfire(config, namespace, credentials)).await;
    }
    if config.backend != Backend::Flaredb {
        let found = format!("{:?}", config.backend);
        let accepted = "a cluster backend, for namespaces that services share";
        return Err(ConfigIssue { field: "backend", found, accepted: accepted.to_owned() }.into());
    }
    let credentials = credentials.with_overrides(config)?;
    let timeout = Duration::from_millis(config.timeout_ms);
    if config.registry.is_empty() {
        let store =
            FlareDbStore::open(config.endpoints.clone(), timeout, credentials, namespace, false).await?;
        return Ok(Arc::new(store));
    }
    let chainfire = chainfire::registry_client(config.registry.clone(), timeout, credentials.clone())?;
    let known = KnownNodes::of(&config.registry);
    let (client, _) = Box::pin(discovery::connect_flaredb(&chainfire, &known, timeout, &credentials)).await?;
    let store = FlareDbStore::over(client, namespace, false).await?;
    Ok(Arc::new(store.with_discovery(chainfire, known)))
}

async fn open_shared_from_chainfire(
    config: &MetadataConfig,
    namespace: Namespace,
    own_credentials: Credentials,
) -> Result<Arc<dyn MetadataStore>, OpenError> {
    let configured = own_credentials.clone().with_overrides(config)?;
    let timeout = Duration::from_millis(config.timeout_ms);
    let chainfire = chainfire::registry_client(config.endpoints.clone(), timeout, configured.clone())?;
    let Some(endpoints) = discovery::known_flaredb(&chainfire).await? else {
        let problem = "ChainFire knows of no FlareDB cluster".to_owned();
        return Err(OpenError::Namespace { name: namespace.name.to_owned(), problem });
    };
    // After a migration, the service finds FlareDB through these nodes even if ChainFire is down.
    let known = KnownNodes::of(&config.endpoints);
    endpoints.iter().for_each(|endpoint| known.add(endpoint));
    // Choose the credentials as for a migration redirect.
    let credentials = if own_credentials.ca_pem.is_some() { own_credentials } else { configured };
    let store = FlareDbStore::open(endpoints, timeout, credentials, namespace, false).await?;
    Ok(Arc::new(store.with_discovery(chainfire, known)))
}

/// Fails unless `dir` holds an embedded store, since opening it would create one.
pub(crate) fn require_store(dir: &Path) -> Result<(), OpenError> {
    // Every RocksDB directory has this file.
    let metadata = fs::metadata(dir.join("CURRENT"));
    metadata.map(drop).map_err(|error| OpenError::Folder { path: dir.to_owned(), source: error.into() })
}

#[cfg(feature = "embedded")]
async fn embedded(
    config: &MetadataConfig,
    namespace: Namespace,
    timeout: Duration,
) -> Result<Arc<dyn MetadataStore>, OpenError> {
    let dir = config.data_dir.clone().unwrap_or_default();
    let store = EmbeddedStore::open(&dir, namespace, timeout).await?;
    crate::maintenance::serve(store, &dir)
}

#[cfg(not(feature = "embedded"))]
async fn embedded(
    _config: &MetadataConfig,
    _namespace: Namespace,
    _timeout: Duration,
) -> Result<Arc<dyn MetadataStore>, OpenError> {
    let found = "embedded".to_owned();
    let accepted = "a cluster backend: this binary is built without the embedded one".to_owned();
    Err(ConfigIssue { field: "backend", found, accepted }.into())
}
