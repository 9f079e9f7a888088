//! Remembers the interfaces that are the node's uplink, also across restarts.
//!
//! The networks behind all other interfaces are closed to guests. The uplink is that of the first default
//! route, and only an operator changes it. Otherwise a backup route would open a management network.
//! The one exception is a card that was renamed or replaced: see `identity`.

mod identity;

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use nix::libc::RTN_UNICAST;
use parking_lot::Mutex;
use photon_runtime::pki::write_private;

use self::identity::{Cards, Identity, View};
use super::{json_file::JsonFile, links::Link, mounts, netlink::Netlink, routes};
use crate::metadata::isolation::Exposure;

/// The file in `data_dir`, with one interface name per line.
const FILE: &str = "uplink";
const IDENTITY_FILE: &str = "uplink.json";
/// The number of other interfaces with routes that are remembered.
const OTHERS_MAX: usize = 64;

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
    identity: JsonFile<Identity>,
    /// The uplink's card has existed at some time since this process started.
    was_present: bool,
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
        let identity = JsonFile::load(data_dir.join(IDENTITY_FILE));
        let state = State {
            interfaces: saved.clone(),
            saved,
            has_logged_failure: false,
            identity,
            was_present: false,
        };
        Self { file, state: Arc::new(Mutex::new(state)) }
    }

    /// Applies an operator's choice. Returns whether it differs from the remembered uplink.
    pub(crate) fn set(&self, interfaces: &BTreeSet<String>) -> bool {
        let mut state = self.state.lock();
        state.identity.value.is_chosen = true;
        let has_changed = state.interfaces != *interfaces;
        if has_changed {
            state.interfaces.clone_from(interfaces);
        }
        has_changed
    }

    /// Returns the uplink, which becomes that of the default route if there is none yet, or if that has replaced
    /// it. A failed write is repeated by the next call.
    fn get_or_learn(&self, view: &View) -> BTreeSet<String> {
        let mut state = self.state.lock();
        let is_present = state.identity.value.is_present(&view.remembered);
        state.was_present |= is_present;
        if state.interfaces.is_empty()
            || (!is_present && state.identity.value.is_replaced_by(&view.defaults, state.was_present))
        {
            state.interfaces = view.defaults.keys().cloned().collect();
        }
        let interfaces = state.interfaces.clone();
        state.identity.value.update(&interfaces, view);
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
        state.identity.save();
        interfaces
    }

    fn view(&self, netlink: &mut Netlink, all_routes: &[routes::Route]) -> io::Result<View> {
        let mut defaults = Cards::new();
        for index in routes::default_interfaces(all_routes) {
            let link = Link::find_by_index(netlink, *index)?;
            defaults.insert(link.name, link.mac);
        }
        let names = self.state.lock().interfaces.clone();
        let remembered = names.iter().filter_map(|name| Link::find(netlink, name).ok());
        let remembered = remembered.map(|link| (link.name, link.mac)).collect();
        let unicast = all_routes.iter().filter(|route| route.kind == RTN_UNICAST);
        let routed: BTreeSet<u32> = unicast.flat_map(|route| route.interfaces.iter().copied()).collect();
        let routed = routed.into_iter().filter_map(|index| Link::find_by_index(netlink, index).ok());
        let routed = routed.take(OTHERS_MAX).map(|link| (link.name, link.mac)).collect();
        Ok(View { defaults, remembered, routed })
    }

    /// Finds what the node would expose to guests. `fallback` is the uplink until there has been a default
    /// route.
    pub(super) fn survey(
        &self,
        netlink: &mut Netlink,
        all_routes: &[routes::Route],
        fallback: Option<u32>,
    ) -> io::Result<Exposure> {
        let view = self.view(netlink, all_routes)?;
        let uplinks = self.get_or_learn(&view);
        let default_interfaces = view.defaults.into_keys().collect();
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
mod tests;
