//! `[node.pools]`: additional directories for volumes.

use std::{collections::BTreeMap, path::PathBuf};

use photon_runtime::ConfigError;
use serde::{Deserialize, Serialize};

use crate::spec::{POOL_NAME_RULE, validate_pool};

const POOLS_MAX: usize = 32;

/// `[node.pools.NAME]`: a directory for volumes, such as a second drive or an NFS mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct PoolConfig {
    /// An existing directory. The node keeps its volumes in a subdirectory of its own.
    pub path: PathBuf,
    /// The disk space available to volumes. Default: the free space plus the space that they use.
    pub disk_gib: Option<u64>,
    /// Treat the pool as unmounted while `path` is on the file system of `/` or `data_dir`.
    pub require_mount: bool,
}

impl Default for PoolConfig {
    fn default() -> Self {
        Self { path: PathBuf::new(), disk_gib: None, require_mount: true }
    }
}

/// Validates the pools without accessing them: a failed drive must not keep the service from starting.
pub(super) fn check(pools: &BTreeMap<String, PoolConfig>) -> Result<(), ConfigError> {
    if pools.len() > POOLS_MAX {
        let found = format!("{} pools", pools.len());
        return Err(ConfigError::invalid("node.pools", found, format!("at most {POOLS_MAX}")));
    }
    for (name, pool) in pools {
        if validate_pool(name).unwrap_or_default().is_empty() {
            let accepted = format!("{POOL_NAME_RULE}, except \"default\"");
            return Err(ConfigError::invalid("node.pools", format!("{name:?}"), accepted));
        }
        if !pool.path.is_absolute() {
            let key = format!("node.pools.{name}.path");
            return Err(ConfigError::invalid(key, format!("{:?}", pool.path), "an absolute path"));
        }
        if pool.disk_gib == Some(0) {
            return Err(ConfigError::invalid(format!("node.pools.{name}.disk_gib"), "0", "at least 1"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_pools_are_rejected() {
        let pool = PoolConfig { path: "/not/mounted".into(), ..PoolConfig::default() };
        let check_one = |name: &str, pool: PoolConfig| check(&[(name.to_owned(), pool)].into());
        check_one("ssd-2", pool.clone()).unwrap();
        for name in ["", "default", "..", "a/b", "Fast", "-a", &"a".repeat(64)] {
            assert!(check_one(name, pool.clone()).is_err(), "{name}");
        }
        let error = check_one("a", PoolConfig::default()).unwrap_err();
        assert!(error.to_string().contains("node.pools.a.path"));
        let error = check_one("a", PoolConfig { disk_gib: Some(0), ..pool.clone() }).unwrap_err();
        assert!(error.to_string().contains("node.pools.a.disk_gib"));
        let too_many = (0..=POOLS_MAX).map(|index| (index.to_string(), pool.clone())).collect();
        assert!(check(&too_many).is_err());
    }
}
