//! Configures each service of a rebuilt node with the metadata backend that it used at the time of the
//! backup.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use metadata_store::{Backend, Namespace, SERVICES, maintenance::EmbeddedAdmin};
use photon_records::unix_ms;
use photon_runtime::output::remark;
use photon_up::{
    admin::Admin,
    backends::{Backends, Cluster},
};

use crate::backup::{
    archive::Archive,
    dump,
    stores::{Store, StoreMap, Stores},
};

/// Restores each service's backend. FlareDB and ChainFire must already be running from the backup's
/// snapshots.
pub(super) async fn rebuild<'a>(admin: &'a Admin, archive: &Archive) -> Result<Stores<'a>> {
    let backends = Backends::of(&admin.layout);
    let mut stores = Stores::new(admin, StoreMap::new())?;
    for service in SERVICES {
        let name = service.name;
        let store = archive.store_of(service, &stores).await?;
        let current_backend = backends.settings(name)?.map(|settings| settings.metadata.backend);
        match &store {
            Store::Flaredb if current_backend == Some(Backend::Flaredb) => {}
            Store::Flaredb => backends.set(name, Cluster::Flaredb)?,
            Store::Chainfire => backends.set(name, Cluster::Chainfire)?,
            Store::Embedded(dir) => rebuild_embedded(dir, service, &archive.dump(service)).await?,
            Store::External => {
                remark(&format!("{name} is not restored: its records are in an external cluster"))
            }
        }
        stores.map.insert(name.to_owned(), store);
    }
    Ok(stores)
}

async fn rebuild_embedded(dir: &Path, service: Namespace, file: &Path) -> Result<()> {
    let name = service.name;
    if !file.exists() {
        ensure!(
            dir.exists(),
            "the backup has no records of {name}; put its embedded store, or an empty directory, at {} and \
             run this again with --rebuild",
            dir.display()
        );
        remark(&format!("{name} is not restored: the backup does not have its records"));
        return Ok(());
    }
    if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
        let replaced_dir = dir.with_added_extension(format!("replaced-{}", unix_ms()));
        fs::rename(dir, &replaced_dir).with_context(|| format!("{} cannot be moved aside", dir.display()))?;
        remark(&format!("the earlier records of {name} are in {}", replaced_dir.display()));
    }
    fs::create_dir_all(dir).with_context(|| format!("{} cannot be created", dir.display()))?;
    let store = Box::pin(EmbeddedAdmin::connect(dir, service)).await?;
    dump::load(file, &store).await
}
