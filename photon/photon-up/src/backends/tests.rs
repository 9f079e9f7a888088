//! Tests of the backend choice across starts and migrations.

use super::*;
use crate::{files::ConfigWriter, plan};

/// Writes the configuration as `photon up` does at startup. Returns true if no file is considered edited.
fn start(paths: &Paths) -> bool {
    let layout = plan::layout(paths, 3, false, false);
    layout.make_folders().unwrap();
    fs::write(layout.ca(), "").unwrap();
    let configs = ConfigWriter::new(&paths.data, &paths.configs);
    let mut is_unedited = true;
    for (file, text) in layout.configs() {
        is_unedited &= configs.put(&file, &text, PUBLIC_MODE).unwrap();
    }
    is_unedited
}

fn cloud(dir: &Path, cluster: Cluster) -> Backends {
    let backends = Backends(Paths::find(Some(dir)).unwrap());
    backends.check(cluster).unwrap();
    backends.choose(cluster).unwrap();
    start(&backends.0);
    backends
}

fn backend(backends: &Backends, service: &str) -> Backend {
    let metadata = backends.settings(service).unwrap().unwrap().metadata;
    metadata.validate().unwrap();
    metadata.backend
}

#[test]
fn choice_persists_and_projects_stay_in_flaredb() {
    let dir = tempfile::tempdir().unwrap();
    let backends = cloud(dir.path(), Cluster::Chainfire);

    start(&backends.0);

    assert_eq!(backend(&backends, "flashdns"), Backend::Chainfire);
    assert_eq!(backend(&backends, "photon-join"), Backend::Flaredb);
}

#[test]
fn existing_cloud_refuses_the_other_backend() {
    for (first, second, advice) in [
        (Cluster::Chainfire, Cluster::Flaredb, "photon migrate all"),
        (Cluster::Flaredb, Cluster::Chainfire, "photon migrate copy"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let error = cloud(dir.path(), first).check(second).unwrap_err();
        assert!(error.to_string().contains(advice), "{error}");
    }
}

#[test]
fn migration_outlives_a_restart_with_the_original_flag() {
    let dir = tempfile::tempdir().unwrap();
    let backends = cloud(dir.path(), Cluster::Chainfire);
    fs::write(backends.request_file(), "flashdns\n").unwrap();

    Backends::beside(&backends.request_file()).unwrap().apply_request().unwrap();
    assert_eq!(backend(&backends, "flashdns"), Backend::Flaredb);
    assert!(!backends.request_file().exists());

    cloud(dir.path(), Cluster::Chainfire);
    assert!(start(&backends.0));
    assert_eq!(backend(&backends, "flashdns"), Backend::Flaredb);
    assert_eq!(backend(&backends, "fiberlb"), Backend::Chainfire);
}

#[test]
fn switch_keeps_the_operators_edits() {
    let dir = tempfile::tempdir().unwrap();
    let backends = cloud(dir.path(), Cluster::Chainfire);
    let file = config_file(&backends.0.configs, "flashdns");
    let edit = "[metadata]\ntimeout_ms = 500 # slow link\n# chosen at install\n";
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("[metadata]\n", edit)).unwrap();

    backends.set("flashdns", Cluster::Flaredb).unwrap();
    start(&backends.0);

    assert!(fs::read_to_string(&file).unwrap().contains(edit));
    assert_eq!(backend(&backends, "flashdns"), Backend::Flaredb);
}
