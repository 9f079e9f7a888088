//! Remembers the interfaces that are the node's uplink, also across restarts.
//!
//! The networks behind all other interfaces are closed to guests. The uplink is that of the first default
//! route, and only an operator changes it. Otherwise a backup route would open a management network.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use photon_runtime::pki::write_private;

use super::{links::Link, mounts, netlink::Netlink, routes};
use crate::metadata::isolation::Exposure;

/// The file in `data_dir`, with one interface name per line.
const FILE: &str = "uplink";

/// The names of the uplink's interfaces. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct UplinkMemory {
    file: PathBuf,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    interfaces: BTreeSet<String>,
    /// The contents of the file.
    saved: BTreeSet<String>,
    has_logged_failure: bool,
}

impl UplinkMemory {
    pub(crate) fn load(data_dir: &Path) -> Self {
        let file = data_dir.join(FILE);
        let text = fs::read_to_string(&file).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, file = %file.display(), "could not read the uplink; using the default route's");
            }
            String::new()
        });
        let saved: BTreeSet<String> = text.split_whitespace().map(str::to_owned).collect();
        let state = State { interfaces: saved.clone(), saved, has_logged_failure: false };
        Self { file, state: Arc::new(Mutex::new(state)) }
    }

    /// Applies an operator's choice. Returns whether it differs from the remembered uplink.
    pub(crate) fn set(&self, interfaces: &BTreeSet<String>) -> bool {
        let mut state = self.state.lock();
        let has_changed = state.interfaces != *interfaces;
        if has_changed {
            state.interfaces.clone_from(interfaces);
        }
        has_changed
    }

    /// Returns the uplink, which becomes `default_interfaces` if there is none yet. A failed write is repeated
    /// by the next call.
    fn get_or_learn(&self, default_interfaces: &BTreeSet<String>) -> BTreeSet<String> {
        let mut state = self.state.lock();
        if state.interfaces.is_empty() {
            state.interfaces.clone_from(default_interfaces);
        }
        let interfaces = state.interfaces.clone();
        if state.saved != interfaces {
            let lines: Vec<&str> = interfaces.iter().map(String::as_str).collect();
            match write_private(&self.file, (lines.join("\n") + "\n").as_bytes()) {
                Ok(()) => state.saved.clone_from(&interfaces),
                Err(_) if state.has_logged_failure => {}
                Err(error) => {
                    state.has_logged_failure = true;
                    tracing::warn!(%error, file = %self.file.display(), "could not save the uplink");
                }
            }
        }
        interfaces
    }

    /// Finds what the node would expose to guests. `fallback` is the uplink until there has been a default
    /// route.
    pub(super) fn survey(
        &self,
        netlink: &mut Netlink,
        all_routes: &[routes::Route],
        fallback: Option<u32>,
    ) -> io::Result<Exposure> {
        let mut default_interfaces = BTreeSet::new();
        for index in routes::default_interfaces(all_routes) {
            default_interfaces.insert(Link::find_by_index(netlink, *index)?.name);
        }
        let uplinks = self.get_or_learn(&default_interfaces);
        // The uplink may not exist at the moment.
        let links = uplinks.iter().filter_map(|name| Link::find(netlink, name).ok());
        let mut indexes: Vec<u32> = links.map(|link| link.index).collect();
        if uplinks.is_empty() {
            indexes.extend(fallback);
        }
        let file_servers = mounts::file_servers()?;
        Ok(Exposure { uplinks, default_interfaces, file_servers, ..routes::exposure(all_routes, &indexes) })
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    fn names(name: &str) -> BTreeSet<String> {
        BTreeSet::from([name.to_owned()])
    }

    #[test]
    fn first_uplink_survives_other_routes_and_restarts() {
        let dir = TempDir::new().unwrap();
        let memory = UplinkMemory::load(dir.path());
        assert!(memory.get_or_learn(&BTreeSet::new()).is_empty());
        assert_eq!(memory.get_or_learn(&names("eth0")), names("eth0"));
        assert_eq!(memory.get_or_learn(&names("eth1")), names("eth0"));
        assert_eq!(UplinkMemory::load(dir.path()).get_or_learn(&names("eth1")), names("eth0"));
    }

    #[test]
    fn operator_replaces_the_uplink() {
        let dir = TempDir::new().unwrap();
        let memory = UplinkMemory::load(dir.path());
        memory.get_or_learn(&names("eth0"));
        assert!(memory.set(&names("br0")));
        assert!(!memory.set(&names("br0")));
        assert_eq!(memory.get_or_learn(&names("eth0")), names("br0"));
        assert_eq!(UplinkMemory::load(dir.path()).get_or_learn(&names("eth0")), names("br0"));
    }

    #[test]
    fn failed_write_is_repeated() {
        let dir = TempDir::new().unwrap();
        let data_dir = dir.path().join("missing");
        let memory = UplinkMemory::load(&data_dir);
        memory.get_or_learn(&names("eth0"));
        fs::create_dir(&data_dir).unwrap();
        assert_eq!(memory.get_or_learn(&names("eth1")), names("eth0"));
        assert_eq!(fs::read_to_string(data_dir.join(FILE)).unwrap(), "eth0\n");
    }
}
