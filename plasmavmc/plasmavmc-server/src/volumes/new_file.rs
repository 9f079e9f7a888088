//! A volume's file before it is published, in the data directory or in a pool.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::PathBuf,
};

use photon_runtime::WholeFile;
use uuid::Uuid;

use super::{
    Volumes,
    files::{has_entry, set_link},
    pools::PoolFile,
};
use crate::images::{files::run_blocking, tools::grant_tool_access};

/// Dropping it deletes the file.
#[derive(Debug)]
pub(super) enum NewFile {
    Local(WholeFile),
    Pooled(StagedPoolFile),
}

/// Holds no descriptor, because closing one blocks while its file system hangs.
#[derive(Debug)]
pub(super) struct StagedPoolFile {
    volumes: Volumes,
    file: PoolFile,
}

impl NewFile {
    /// Opens the file for reading and writing, also by sandboxed tools.
    pub(super) async fn open(&self) -> io::Result<File> {
        match self {
            Self::Local(file) => file.file(),
            Self::Pooled(staged) => staged.open(false).await,
        }
    }
}

impl StagedPoolFile {
    async fn open(&self, is_new: bool) -> io::Result<File> {
        let path = self.volumes.links().data_path(&self.file).with_extension("unfinished");
        let open = move || {
            let file = File::options().read(true).write(true).create_new(is_new).mode(0o600).open(path)?;
            grant_tool_access(&file)?;
            Ok(file)
        };
        self.volumes.pools.run(&self.file.pool, open).await
    }

    /// Makes the file durable under its final name in the pool.
    async fn finish(&self, base: Option<PathBuf>) -> io::Result<()> {
        let links = self.volumes.links();
        let path = links.data_path(&self.file);
        let dir = links.pool_dir(&self.file.pool);
        let finish = move || {
            let unfinished = path.with_extension("unfinished");
            File::open(&unfinished)?.sync_all()?;
            // This copy of the backing link is read only if the data directory is lost.
            set_link(&path.with_extension("base"), base.as_deref())?;
            fs::rename(unfinished, path)?;
            File::open(dir)?.sync_all()
        };
        self.volumes.pools.run(&self.file.pool, finish).await
    }
}

impl Drop for StagedPoolFile {
    fn drop(&mut self) {
        let links = self.volumes.links();
        // A published file has no staging link. After an error, the next process discards the file.
        drop(links.remove(&links.staging_link(&self.file)));
    }
}

impl Volumes {
    /// Creates an empty file in the selected pool.
    pub(super) async fn new_file(&self, id: Uuid) -> io::Result<NewFile> {
        if self.pool.is_empty() {
            let new_file = WholeFile::create(&self.path(id))?;
            grant_tool_access(&new_file.file()?)?;
            return Ok(NewFile::Local(new_file));
        }
        self.pools.check(&self.pool).await?;
        let volumes = self.clone();
        let stage = move || {
            let file = volumes.links().stage(&volumes.pool, id)?;
            Ok(StagedPoolFile { volumes, file })
        };
        let staged = run_blocking(stage).await?;
        staged.open(true).await?;
        Ok(NewFile::Pooled(staged))
    }

    /// Makes a new file the volume, with a backing link to `base`. Does nothing if the volume exists, because
    /// a guest may already have written to it.
    pub(super) async fn publish(&self, id: Uuid, new_file: NewFile, base: Option<PathBuf>) -> io::Result<()> {
        if let NewFile::Pooled(staged) = &new_file {
            staged.finish(base.clone()).await?;
        }
        let volumes = self.clone();
        run_blocking(move || {
            // Released before `new_file` is dropped, which takes the lock again.
            let guard = volumes.rename_lock.lock();
            if has_entry(&volumes.path(id))? {
                return Ok(());
            }
            set_link(&volumes.link_path(id), base.as_deref())?;
            match new_file {
                NewFile::Local(file) => file.finish(),
                NewFile::Pooled(staged) => {
                    let result = volumes.links().publish(&staged.file);
                    drop(guard);
                    result
                }
            }
        })
        .await
    }
}
