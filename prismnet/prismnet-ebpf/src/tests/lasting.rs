//! What outlives the process. The test has a file system for BPF and a loopback interface of its own.

use std::{collections::BTreeMap, fs, path::Path, process::Command, sync::Arc, thread};

use aya::maps::{HashMap, Map, MapData};
use nix::sched::{CloneFlags, unshare};
use prismnet_fabric::{
    rows::{Part, Rows},
    set_number,
};

use super::{GROUP, here, town};
use crate::{Hook, Kernel};

const LOOPBACK: u32 = 1;
const NOBODY: u32 = 4_711;
const PINS: &str = "/sys/fs/bpf";

/// Whether this thread is in namespaces of its own now.
fn is_apart() -> bool {
    let is_apart = unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET).is_ok();
    let mount = |arguments: &[&str]| Command::new("mount").args(arguments).status().unwrap().success();
    is_apart && mount(&["--make-rprivate", "/"]) && mount(&["-t", "bpf", "bpf", PINS])
}

fn parts() -> BTreeMap<Part, Arc<Rows>> {
    let (town, set) = (town(), [GROUP].into());
    let rules = town.set_rows(&set, &[set.clone()].into());
    let network = town.network_rows(1, &here());
    BTreeMap::from([
        (Part::Set(set_number(Some(&set))), Arc::new(rules)),
        (Part::Network(1), Arc::new(network)),
    ])
}

/// Deletes everybody's address, as somebody might who looks around in the kernel.
fn vandalize(folder: &Path) -> usize {
    let map = Map::HashMap(MapData::from_pin(folder.join("rows-1/endpoints")).unwrap());
    let mut endpoints: HashMap<MapData, [u8; 20], [u8; 40]> = map.try_into().unwrap();
    let keys = endpoints.keys().collect::<Result<Vec<_>, _>>().unwrap();
    keys.iter().for_each(|key| endpoints.remove(key).unwrap());
    keys.len()
}

#[test]
#[ignore = "needs root"]
fn next_process_goes_on_with_what_there_is() {
    let test = || {
        assert!(is_apart(), "creating namespaces needs root");
        let folder = Path::new(PINS).join("prismnet");
        let (parts, hooks) = (parts(), BTreeMap::from([(LOOPBACK, Hook::Guest)]));
        let link = folder.join("hooks/guest-1");
        let mut kernel = Kernel::open(&folder).unwrap();
        assert!(kernel.apply(&parts).unwrap() > 0);
        assert_eq!(kernel.apply(&parts).unwrap(), 0);
        kernel.flow_table().expect("the sizes of a flow and its key match the program");
        assert!(kernel.attach(&hooks).unwrap().is_empty());
        fs::remove_file(&link).unwrap();
        assert!(
            kernel.attach(&hooks).unwrap().is_empty() && !link.exists(),
            "it does not look around by itself"
        );
        kernel.look_around();
        // One that is gone does the others no harm.
        let with_one_that_is_gone =
            hooks.iter().map(|(interface, hook)| (*interface, *hook)).chain([(NOBODY, Hook::Guest)]);
        let failures = kernel.attach(&with_one_that_is_gone.collect()).unwrap();
        assert_eq!(failures.into_keys().collect::<Vec<_>>(), [NOBODY]);
        assert!(link.exists());
        let look = kernel.look().unwrap().unwrap();
        assert!(look.is_right().unwrap() && kernel.is_as_in(&look));
        let deleted = vandalize(&folder);
        assert!(!look.is_right().unwrap());
        assert_eq!((deleted, kernel.repair().unwrap()), (4, 4));
        assert!(look.is_right().unwrap() && kernel.is_as_in(&look));
        drop(kernel);
        assert!(link.exists());

        // What an older version has left goes when its program does.
        let old = folder.join("rows-0");
        fs::create_dir(&old).unwrap();
        let mut next = Kernel::open(&folder).unwrap();
        assert_eq!(next.apply(&parts).unwrap(), 0);
        next.attach(&hooks).unwrap();
        assert!(link.exists() && !old.exists());
        next.attach(&BTreeMap::new()).unwrap();
        assert!(!link.exists());
        // The kernel may not have freed the link before yet.
        for _ in 0..50 {
            let failures = next.attach(&hooks).unwrap();
            assert!(failures.is_empty(), "{failures:?}");
            next.attach(&BTreeMap::new()).unwrap();
        }
        next.remove().unwrap();
        assert!(!folder.exists());
    };
    // Only this thread leaves those of all others.
    thread::spawn(test).join().unwrap();
}
