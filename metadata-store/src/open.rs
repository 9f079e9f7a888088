//! Opens the backend that the configuration names.

use std::{fs, path::Path, sync::Arc, time::Duration};

#[cfg(feature = "embedded")]
use crate::EmbeddedStore;
use crate::{
    Backend, ClusterTls, ClusterUser, ConfigIssue, FlareDbStore, Location, MetadataConfig, MetadataStore,
    Namespace, OpenError, chainfire, discovery,
    moving::{Home, MovingStore, open_at},
};

/// How the process shows a cluster who it is. Everything is PEM as it stands in the files.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The CA whose servers are believed; without it, endpoints are called in plaintext.
    pub ca_pem: Option<Vec<u8>>,
    /// Certificate chain and private key.
    pub identity_pem: Option<(Vec<u8>, Vec<u8>)>,
    /// A person's token, for tools.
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
    /// What the configuration names instead of what the service has itself.
    fn overridden(mut self, config: &MetadataConfig) -> Result<Credentials, ConfigIssue> {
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
                accepted: "a file with text".to_owned(),
            })?;
            self.password = Some((name.clone(), password.trim_end_matches(['\r', '\n']).to_owned()));
        }
        Ok(self)
    }
}

impl MetadataConfig {
    /// Reads the files that are named, to find out whether they can be used.
    ///
    /// # Errors
    /// The first one that cannot.
    pub fn examine(&self) -> Result<(), ConfigIssue> {
        Credentials::default().overridden(self).map(drop)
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
/// When the configuration cannot be used, the folder is damaged or in use, or the cluster cannot be reached or does
/// not let this process have the namespace. Only the last two pass by themselves.
pub async fn open(
    config: &MetadataConfig,
    namespace: Namespace,
    credentials: Credentials,
) -> Result<Arc<dyn MetadataStore>, OpenError> {
    config.validate()?;
    let own = credentials.clone();
    let credentials = credentials.overridden(config)?;
    // What the configuration names is for the clusters that it names. Any other is the cloud's own, as far as the service has
    // credentials of that.
    let is_own = own.ca_pem.is_some() && config.registry.is_empty();
    let others = if is_own { own } else { credentials.clone() };
    let timeout = Duration::from_millis(config.timeout_ms);
    if config.backend == Backend::Embedded {
        return embedded(config, namespace, timeout).await;
    }
    if config.registry.is_empty() {
        let place = Location { backend: config.backend, endpoints: config.endpoints.clone() };
        let store = open_at(&place, namespace, timeout, credentials.clone(), config.create_namespace).await?;
        return Ok(Arc::new(MovingStore::new(
            Home { place, store, credentials },
            namespace,
            timeout,
            others,
        )));
    }
    let chainfire = chainfire::connect(config.registry.clone(), timeout, credentials.clone()).await?;
    let left = discovery::records(&chainfire, namespace).await?;
    let place =
        Location { backend: Backend::Flaredb, endpoints: discovery::flaredb(chainfire.clone()).await? };
    // A service that has records begins nowhere without them.
    let create = config.create_namespace && left == 0;
    let store =
        FlareDbStore::open(place.endpoints.clone(), timeout, credentials.clone(), namespace, create).await;
    let store = store.map_err(|error| if left > 0 { discovery::unmoved(error, left) } else { error })?;
    let store = Arc::new(store.following(chainfire));
    Ok(Arc::new(MovingStore::new(Home { place, store, credentials }, namespace, timeout, others)))
}

/// Opens a namespace that all services read, in FlareDB. A service on ChainFire finds FlareDB through the registry
/// or a migration's gate. If there is no FlareDB or no such namespace, the error is [`OpenError::Namespace`].
///
/// # Errors
/// Those of [`open()`].
pub async fn open_shared(
    config: &MetadataConfig,
    namespace: Namespace,
    credentials: Credentials,
) -> Result<Arc<dyn MetadataStore>, OpenError> {
    config.validate()?;
    if config.backend == Backend::Chainfire {
        return Box::pin(open_shared_from_chainfire(config, namespace, credentials)).await;
    }
    if config.backend != Backend::Flaredb {
        let (found, accepted) = (format!("{:?}", config.backend), "a cluster, for what services share");
        return Err(ConfigIssue { field: "backend", found, accepted: accepted.to_owned() }.into());
    }
    let credentials = credentials.overridden(config)?;
    let timeout = Duration::from_millis(config.timeout_ms);
    let open = |endpoints| FlareDbStore::open(endpoints, timeout, credentials.clone(), namespace, false);
    if config.registry.is_empty() {
        return Ok(Arc::new(open(config.endpoints.clone()).await?));
    }
    let chainfire = chainfire::connect(config.registry.clone(), timeout, credentials.clone()).await?;
    Ok(Arc::new(open(discovery::flaredb(chainfire.clone()).await?).await?.following(chainfire)))
}

async fn open_shared_from_chainfire(
    config: &MetadataConfig,
    namespace: Namespace,
    own: Credentials,
) -> Result<Arc<dyn MetadataStore>, OpenError> {
    let configured = own.clone().overridden(config)?;
    let timeout = Duration::from_millis(config.timeout_ms);
    let chainfire = chainfire::connect(config.endpoints.clone(), timeout, configured.clone()).await?;
    let Some(endpoints) = discovery::known_flaredb(&chainfire).await? else {
        let problem = "ChainFire knows of no FlareDB cluster".to_owned();
        return Err(OpenError::Namespace { name: namespace.name.to_owned(), problem });
    };
    // The same choice as for following a migration.
    let credentials = if own.ca_pem.is_some() { own } else { configured };
    let store = FlareDbStore::open(endpoints, timeout, credentials, namespace, false).await?;
    Ok(Arc::new(store.following(chainfire)))
}

/// Fails unless `dir` holds an embedded store, since opening it would create one.
pub(crate) fn require_store(dir: &Path) -> Result<(), OpenError> {
    // Every RocksDB directory has this file.
    let found = fs::metadata(dir.join("CURRENT"));
    found.map(drop).map_err(|error| OpenError::Folder { path: dir.to_owned(), source: error.into() })
}

#[cfg(feature = "embedded")]
async fn embedded(
    config: &MetadataConfig,
    namespace: Namespace,
    timeout: Duration,
) -> Result<Arc<dyn MetadataStore>, OpenError> {
    let folder = config.data_dir.clone().unwrap_or_default();
    let store = EmbeddedStore::open(&folder, namespace, timeout).await?;
    crate::maintenance::serve(store, &folder)
}

#[cfg(not(feature = "embedded"))]
async fn embedded(
    _config: &MetadataConfig,
    _namespace: Namespace,
    _timeout: Duration,
) -> Result<Arc<dyn MetadataStore>, OpenError> {
    let (found, accepted) = ("embedded".to_owned(), "a cluster: this program is built without it".to_owned());
    Err(ConfigIssue { field: "backend", found, accepted }.into())
}
