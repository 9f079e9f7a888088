//! Purges of directory trees. Mount points need root, and are left to the scenarios.

use std::os::unix::fs::symlink;

use tempfile::TempDir;

use super::*;

const NODE_FILES: [&str; 9] = [
    "data/nodes",
    "data/bin/photon",
    "data/logs/flaredb-1.log.2",
    "data/pki/ca.key",
    "data/flaredb-1/raft/log",
    "data/plasmavmc/volumes/a.qcow2",
    "data/replaced-17/pki/ca.key",
    "data/written/plasmavmc.toml",
    "etc/plasmavmc.toml",
];

struct Host(TempDir);

impl Host {
    fn new(other_files: &[&str]) -> Self {
        let host = Self(tempfile::tempdir().unwrap());
        for file in NODE_FILES.iter().chain(other_files) {
            host.write(file, "");
        }
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    fn plan(&self) -> Result<Purge> {
        Purge::plan(&Paths { data: self.path("data"), configs: self.path("etc") })
    }

    fn assert_purge_keeps(&self, files: &[&str]) {
        self.plan().unwrap().execute().unwrap();
        for file in NODE_FILES {
            assert!(!self.path(file).exists(), "{file} remains");
        }
        for file in files {
            assert!(self.path(file).exists(), "{file} was deleted");
        }
    }
}

#[test]
fn plain_node_is_deleted_with_its_marker_last() {
    let host = Host::new(&[]);
    assert!(host.plan().unwrap().listing().ends_with("data/nodes"));
    host.assert_purge_keeps(&[]);
    assert_eq!(host.0.path().read_dir().unwrap().count(), 0);
}

#[test]
fn foreign_files_and_backups_are_kept() {
    let files = [
        "data/notes.txt",
        "data/bin/tool",
        "data/logs/nginx.log",
        "data/flaredb-copy/file",
        "data/backups/undo.tar.age",
        "data/plasmavmc/archives/a.tar.age",
        "data/plasmavmc/archives/index.json",
        "data/flaredb-1/nas/keys/1",
        "data/flaredb-1/nas/data/00/1",
        "etc/passphrase",
    ];
    Host::new(&files).assert_purge_keeps(&files);
}

#[test]
fn pools_and_targets_of_symlinks_are_kept() {
    let files = ["data/plasmavmc/pool/file", "data/plasmavmc/old/nfs@n2/b.qcow2", "outside/file"];
    let host = Host::new(&files);
    symlink(host.path("data/plasmavmc/pool"), host.path("alias")).unwrap();
    symlink(host.path("outside"), host.path("data/plasmavmc/volumes/link")).unwrap();
    symlink(host.path("outside"), host.path("data/fiberlb")).unwrap();
    host.write("etc/plasmavmc.toml", &format!("node.pools.nfs.path = {:?}", host.path("alias")));
    host.assert_purge_keeps(&files);
}

#[test]
fn object_disk_loses_only_its_extents() {
    let host = Host::new(&["disk/extents/1", "disk/file", "data/lightningstor/extents/1"]);
    let disks = [host.path("disk"), host.path("data/lightningstor")];
    host.write("etc/lightningstor.toml", &format!("disks.folders = {disks:?}"));
    host.assert_purge_keeps(&["disk/file"]);
    assert!(!host.path("disk/extents").exists());
}

#[test]
fn damaged_pool_configuration_is_refused() {
    let host = Host::new(&[]);
    host.write("etc/plasmavmc.toml", "[node.pools");
    assert!(host.plan().unwrap_err().to_string().contains("not valid TOML"));
}
