//! Tests of which lost directories stop a start.

use super::*;
use crate::{paths::Paths, plan};

/// A cloud that has run, in which only these stores still have data.
fn cloud(dir: &Path, nodes: u16, intact: &[&str]) -> Layout {
    let paths = Paths { data: dir.to_owned(), configs: dir.join("config") };
    let layout = plan::layout(&paths, nodes, false, false);
    layout.write_configs().unwrap();
    fs::write(layout.config("plasmavmc"), "").unwrap();
    for name in intact {
        fs::create_dir_all(dir.join(name).join("raft")).unwrap();
    }
    layout
}

fn starts_chainfire(layout: &Layout) -> bool {
    startable_processes(layout).unwrap().iter().any(|process| process.binary == "chainfire")
}

#[test]
fn lost_flaredb_is_refused_until_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let layout = cloud(dir.path(), 1, &["chainfire-1"]);
    fs::create_dir_all(dir.path().join("flaredb-1/lost+found")).unwrap();

    let error = startable_processes(&layout).unwrap_err().to_string();
    assert!(
        error.contains("flaredb-1 is missing or empty") && error.contains("--accept-database"),
        "{error}"
    );

    let file = RefusedStore::file(dir.path(), "flaredb");
    let recorded: RefusedStore = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    assert_eq!(recorded.to_string(), error);

    let acceptance = Acceptance::new(&layout, true).unwrap();
    startable_processes(&layout).unwrap();
    assert!(!file.exists());
    drop(acceptance);
    startable_processes(&layout).unwrap_err();
}

#[test]
fn interrupted_first_start_may_create_the_databases() {
    let dir = tempfile::tempdir().unwrap();
    let layout = cloud(dir.path(), 1, &[]);
    fs::remove_file(layout.config("plasmavmc")).unwrap();

    assert!(starts_chainfire(&layout));
}

#[test]
fn replica_with_peers_starts_without_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    assert!(starts_chainfire(&cloud(dir.path(), 3, &["flaredb-2", "chainfire-3"])));

    let dir = tempfile::tempdir().unwrap();
    let first_voter = Layout { voters: vec![[192, 0, 2, 2].into()], ..cloud(dir.path(), 1, &[]) };
    assert!(starts_chainfire(&first_voter));
    first_voter.write_configs().unwrap();
    for store in ["flaredb-1", "chainfire-1"] {
        let config = fs::read_to_string(first_voter.config(store)).unwrap();
        assert!(config.contains("initial_members = [\n]"), "{store} could form a cluster: {config}");
    }
}

#[test]
fn lost_chainfire_stops_the_start_only_if_it_has_records() {
    let dir = tempfile::tempdir().unwrap();
    let layout = cloud(dir.path(), 1, &["flaredb-1"]);
    assert!(!starts_chainfire(&layout));

    let config = "metadata = { backend = 'chainfire', endpoints = ['own'] }\nregistry.endpoints = ['own']";
    fs::write(layout.config("flashdns"), config).unwrap();
    let error = startable_processes(&layout).unwrap_err().to_string();
    assert!(error.starts_with("ChainFire's directory"), "{error}");
}
