//! Finds and opens the store that each service really uses.

use std::{collections::BTreeMap, fs, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail};
use flaredb_client::{ClientConfig, RdbClient, Tls};
use flaredb_proto::v1::{self, r#move::State};
use metadata_store::{
    Backend, Credentials, Entity, FlareDbStore, MetadataConfig, MetadataStore, Namespace, Record, SERVICES,
    StoreGuard, Version,
    layout::Layout,
    maintenance::{ChainFireAdmin, EmbeddedAdmin, GateState},
};
use photon_cluster::backends::StoreSettings;
use photon_up::{admin::Admin, backends::Backends};
use serde::{Deserialize, Serialize};

const TIMEOUT: Duration = Duration::from_secs(20);
const NO_FLAREDB: &str = "FlareDB cannot be used; see: photon status";

/// The declarations of all namespaces of a cloud.
pub(crate) const LAYOUTS: [Layout; 8] = [
    fiberlb_records::layout::LAYOUT,
    flashdns_records::layout::LAYOUT,
    lightningstor_records::layout::LAYOUT,
    plasmavmc_records::layout::LAYOUT,
    prismnet_records::layout::LAYOUT,
    photon_projects::layout::LAYOUT,
    photon_projects::layout::control::LAYOUT,
    photon_projects::layout::token_uses::LAYOUT,
];

/// Where a service's records are. Backups and restore journals store this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Store {
    Flaredb,
    Chainfire,
    Embedded(PathBuf),
    /// An etcd or ChainFire cluster that is not part of the cloud.
    External,
}

/// Stores by service name. Namespaces without an entry are in FlareDB.
pub(crate) type StoreMap = BTreeMap<String, Store>;

impl Store {
    /// Follows a service's configuration, and then any migration that its FlareDB namespace records.
    pub(crate) fn resolve(settings: Option<&StoreSettings>, migration: Option<&v1::Move>) -> Self {
        let cluster = |endpoints: &[String]| {
            let is_own = settings.is_none_or(|settings| settings.is_own_chainfire(endpoints));
            if is_own { Self::Chainfire } else { Self::External }
        };
        match (settings.map(|settings| &settings.metadata), migration) {
            (Some(config), _) if config.backend == Backend::Embedded => {
                Self::Embedded(config.data_dir.clone().unwrap_or_default())
            }
            (_, Some(migration)) if migration.state() == State::Here => Self::Flaredb,
            (Some(config), _) if config.backend == Backend::Chainfire => cluster(&config.endpoints),
            (_, Some(migration)) => cluster(&migration.endpoints),
            (_, None) => Self::Flaredb,
        }
    }

    /// Whether neither database snapshot contains the records.
    pub(crate) fn needs_dump(&self) -> bool {
        matches!(self, Self::Embedded(_) | Self::External)
    }
}

/// The stores of a cloud, opened as its operator.
pub(crate) struct Stores<'a> {
    pub(crate) admin: &'a Admin,
    pub(crate) flaredb: RdbClient,
    pub(crate) map: StoreMap,
}

impl<'a> Stores<'a> {
    pub(crate) fn new(admin: &'a Admin, map: StoreMap) -> Result<Self> {
        let flaredb = RdbClient::new(ClientConfig {
            endpoints: admin.layout.database_endpoints(),
            tls: Some(Tls { ca: fs::read(admin.layout.ca())?, identity: None }),
            token: Some(fs::read_to_string(admin.layout.admin_token())?.trim().to_owned()),
            request_timeout: TIMEOUT,
            ..ClientConfig::default()
        })?;
        Ok(Self { admin, flaredb, map })
    }

    /// Finds each service's current store, without creating anything.
    pub(crate) async fn locate(admin: &'a Admin) -> Result<Self> {
        let mut stores = Self::new(admin, StoreMap::new())?;
        Box::pin(stores.ensure_own_database()).await?;
        for service in SERVICES {
            let name = service.name;
            let settings = Backends::of(&admin.layout).settings(name)?;
            let migration = stores.migration(service).await?;
            let mut store = Store::resolve(settings.as_ref(), migration.as_ref());
            if store == Store::Chainfire || settings.is_some_and(|settings| settings.uses_own_chainfire()) {
                store = match connect_chainfire(admin, service).await?.gate_state().await? {
                    GateState::Open => Store::Chainfire,
                    GateState::Fenced => bail!("a restore of {name} is unfinished; run it again on its node"),
                    GateState::Copied => bail!("{name} was copied to another store; update its [metadata]"),
                    _ if store == Store::Flaredb || migration.is_none() => Store::Flaredb,
                    _ => bail!("{name} is in the cutover of a migration; see: photon migrate status"),
                };
            }
            stores.map.insert(name.to_owned(), store);
        }
        Ok(stores)
    }

    /// A backup of the wrong database would displace good ones, and a restore in place would keep its nodes.
    async fn ensure_own_database(&self) -> Result<()> {
        let layout = &self.admin.layout;
        let endpoints = layout.database_endpoints();
        let config = MetadataConfig { backend: Backend::Flaredb, endpoints, ..MetadataConfig::default() };
        let guard = StoreGuard::new(config, photon_projects::NAMESPACE, &layout.folder.join("photon-join"));
        let opened = FlareDbStore::over(self.flaredb.clone(), photon_projects::NAMESPACE, false).await;
        let opened = opened.map(|store| Arc::new(store) as Arc<dyn MetadataStore>);
        guard.verify(opened).await.context(NO_FLAREDB)
    }

    pub(crate) fn store_for(&self, service: Namespace) -> &Store {
        self.map.get(service.name).unwrap_or(&Store::Flaredb)
    }

    /// Opens the store that contains this key.
    pub(crate) async fn open(&self, key: &str) -> Result<Arc<dyn MetadataStore>> {
        let namespace = namespace_of(key)?;
        Ok(match self.store_for(namespace) {
            Store::Flaredb => {
                Arc::new(FlareDbStore::over(self.flaredb.clone(), namespace, true).await.context(NO_FLAREDB)?)
            }
            Store::Chainfire => Arc::new(connect_chainfire(self.admin, namespace).await?.store()),
            Store::Embedded(dir) => Arc::new(Box::pin(EmbeddedAdmin::connect(dir, namespace)).await?),
            Store::External => {
                let settings = Backends::of(&self.admin.layout).settings(namespace.name)?;
                let settings = settings.with_context(|| format!("{} is not configured", namespace.name))?;
                let credentials = credentials(self.admin, namespace.name, "1")?;
                Box::pin(metadata_store::open(&settings.metadata, namespace, credentials)).await?
            }
        })
    }

    /// Reads the records at `path`, which is a key prefix or one key, filtered and mapped by `select`.
    pub(crate) async fn scan<T>(
        &self,
        path: &str,
        select: impl Fn(&Record) -> Result<Option<T>>,
    ) -> Result<BTreeMap<String, T>> {
        let store = self.open(path).await?;
        let mut selected = BTreeMap::new();
        if path.ends_with('/') {
            let mut records = store.stream_under(path);
            while let Some(record) = records.try_next().await? {
                selected.extend(select(&record)?.map(|value| (record.key, value)));
            }
        } else if let Some(record) = store.get(path, Version::ABSENT).await? {
            selected.extend(select(&record)?.map(|value| (record.key, value)));
        }
        Ok(selected)
    }

    /// Decodes the records under a prefix.
    pub(crate) async fn read<E: Entity>(&self, prefix: &str) -> Result<BTreeMap<String, E>> {
        self.scan(prefix, |record| Ok(Some(record.decode()?))).await
    }

    /// Returns the keys at `path`.
    pub(crate) async fn keys(&self, path: &str) -> Result<Vec<String>> {
        Ok(self.scan(path, |_| Ok(Some(()))).await?.into_keys().collect())
    }

    /// Returns the migration recorded in a service's FlareDB namespace.
    pub(crate) async fn migration(&self, service: Namespace) -> Result<Option<v1::Move>> {
        let namespace = describe(&self.flaredb, service).await?;
        Ok(namespace.and_then(|namespace| namespace.r#move))
    }

    /// Deletes a service's FlareDB namespace, if it exists.
    pub(crate) async fn delete_namespace(&self, service: Namespace) -> Result<()> {
        match self.flaredb.namespaces().delete(service.name).await {
            Ok(()) | Err(flaredb_client::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error).context(NO_FLAREDB),
        }
    }
}

/// Returns a service's namespace in FlareDB, or `None` if it has none.
pub async fn describe(flaredb: &RdbClient, service: Namespace) -> Result<Option<v1::Namespace>> {
    match flaredb.namespaces().describe(service.name).await {
        Ok(namespace) => Ok(Some(namespace)),
        Err(flaredb_client::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(error).context(NO_FLAREDB),
    }
}

pub(crate) async fn connect_chainfire(admin: &Admin, service: Namespace) -> Result<ChainFireAdmin> {
    let credentials = credentials(admin, "photon", "admin")?;
    let client = Box::pin(ChainFireAdmin::connect(admin.layout.member_urls(), TIMEOUT, credentials, service));
    client.await.context("ChainFire cannot be used; see: photon status")
}

pub(super) fn namespace_of(key: &str) -> Result<Namespace> {
    let mut namespaces = LAYOUTS.iter().map(|layout| layout.namespace);
    namespaces
        .find(|namespace| key.starts_with(namespace.prefix))
        .with_context(|| format!("no service has {key}"))
}

fn credentials(admin: &Admin, service: &str, node: &str) -> Result<Credentials> {
    let (cert, key) = admin.layout.certificate(service, node);
    Ok(Credentials {
        ca_pem: Some(fs::read(admin.layout.ca())?),
        identity_pem: Some((fs::read(cert)?, fs::read(key)?)),
        ..Credentials::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_follows_configuration_and_migration() {
        let flaredb = "backend = 'flaredb'";
        let chainfire = "backend = 'chainfire', endpoints = ['own']";
        let etcd = "backend = 'chainfire', endpoints = ['other']";
        for (metadata, state, expected) in [
            (flaredb, None, Store::Flaredb),
            (flaredb, Some(State::Gone), Store::Chainfire),
            (chainfire, None, Store::Chainfire),
            (chainfire, Some(State::Arriving), Store::Chainfire),
            (chainfire, Some(State::Here), Store::Flaredb),
            (etcd, None, Store::External),
            (etcd, Some(State::Here), Store::Flaredb),
            ("data_dir = '/records'", Some(State::Here), Store::Embedded("/records".into())),
        ] {
            let text = format!("metadata = {{ {metadata} }}\nregistry.endpoints = ['own']");
            let settings = StoreSettings::parse(&text).unwrap();
            let endpoints = vec!["own".to_owned()];
            let migration =
                state.map(|state| v1::Move { state: state.into(), endpoints, ..v1::Move::default() });
            assert_eq!(Store::resolve(Some(&settings), migration.as_ref()), expected, "{metadata} {state:?}");
        }
    }
}
