//! Tests the pinned state that outlives the process, using a private bpffs mount and loopback interface.

use std::{collections::BTreeMap, fs, path::Path, process::Command, sync::Arc, thread};

use aya::maps::{HashMap, Map, MapData};
use nix::sched::{CloneFlags, unshare};
use prismnet_fabric::{
    rows::{Part, Rows},
    set_number,
};

use super::{GROUP, local_state, topology};
use crate::{Hook, Kernel};

const LOOPBACK: u32 = 1;
const MISSING_INTERFACE: u32 = 4_711;
const PINS: &str = "/sys/fs/bpf";

/// Moves this thread to new mount and network namespaces and mounts bpffs. Returns whether it succeeded.
fn enter_private_namespaces() -> bool {
    let is_unshared = unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET).is_ok();
    let mount = |arguments: &[&str]| Command::new("mount").args(arguments).status().unwrap().success();
    is_unshared && mount(&["--make-rprivate", "/"]) && mount(&["-t", "bpf", "bpf", PINS])
}

fn parts() -> BTreeMap<Part, Arc<Rows>> {
    let fabric = topology();
    let set = [GROUP].into();
    let rules = fabric.set_rows(&set, &[set.clone()].into());
    let network = fabric.network_rows(1, &local_state());
    BTreeMap::from([
        (Part::Set(set_number(Some(&set))), Arc::new(rules)),
        (Part::Network(1), Arc::new(network)),
    ])
}

/// Empties the `endpoints` map to simulate an external change. Returns the number of deleted rows.
fn delete_endpoints(dir: &Path) -> usize {
    let map = Map::HashMap(MapData::from_pin(dir.join("rows-1/endpoints")).unwrap());
    let mut endpoints: HashMap<MapData, [u8; 20], [u8; 40]> = map.try_into().unwrap();
    let keys = endpoints.keys().collect::<Result<Vec<_>, _>>().unwrap();
    keys.iter().for_each(|key| endpoints.remove(key).unwrap());
    keys.len()
}

#[test]
#[ignore = "needs root"]
fn next_process_reuses_pinned_state() {
    let test = || {
        assert!(enter_private_namespaces(), "creating namespaces needs root");
        let dir = Path::new(PINS).join("prismnet");
        let parts = parts();
        let hooks = BTreeMap::from([(LOOPBACK, Hook::Guest)]);
        let link = dir.join("hooks/guest-1");
        let mut kernel = Kernel::open(&dir).unwrap();
        assert!(kernel.apply(&parts).unwrap() > 0);
        assert_eq!(kernel.apply(&parts).unwrap(), 0);
        kernel.flow_table().expect("the sizes of a flow and its key match the program");
        assert!(kernel.attach(&hooks).unwrap().is_empty());
        fs::remove_file(&link).unwrap();
        assert!(
            kernel.attach(&hooks).unwrap().is_empty() && !link.exists(),
            "attach trusts its cache until it is invalidated"
        );
        kernel.invalidate_pins();
        // A missing interface does not affect the others.
        let with_missing = hooks
            .iter()
            .map(|(interface, hook)| (*interface, *hook))
            .chain([(MISSING_INTERFACE, Hook::Guest)]);
        let failures = kernel.attach(&with_missing.collect()).unwrap();
        assert_eq!(failures.into_keys().collect::<Vec<_>>(), [MISSING_INTERFACE]);
        assert!(link.exists());
        let inspector = kernel.begin_inspection().unwrap().unwrap();
        assert!(inspector.is_right().unwrap() && kernel.is_unchanged_since(&inspector));
        let deleted = delete_endpoints(&dir);
        assert!(!inspector.is_right().unwrap());
        assert_eq!((deleted, kernel.repair().unwrap()), (4, 4));
        assert!(inspector.is_right().unwrap() && kernel.is_unchanged_since(&inspector));
        drop(kernel);
        assert!(link.exists());

        // An older version's tables are removed once its program is replaced.
        let old = dir.join("rows-0");
        fs::create_dir(&old).unwrap();
        let mut next = Kernel::open(&dir).unwrap();
        assert_eq!(next.apply(&parts).unwrap(), 0);
        next.attach(&hooks).unwrap();
        assert!(link.exists() && !old.exists());
        next.attach(&BTreeMap::new()).unwrap();
        assert!(!link.exists());
        // The kernel may not have freed the previous link yet.
        for _ in 0..50 {
            let failures = next.attach(&hooks).unwrap();
            assert!(failures.is_empty(), "{failures:?}");
            next.attach(&BTreeMap::new()).unwrap();
        }
        next.remove().unwrap();
        assert!(!dir.exists());
    };
    // Use a separate thread, so that only it changes namespaces.
    thread::spawn(test).join().unwrap();
}
