//! Disks under a low limit of open files.

use std::{
    env,
    fs::{self, File},
    process::Command,
};

use lightningstor_extents::{Disk, Options, ReadError};
use nix::sys::resource::{Resource, setrlimit};
use tempfile::TempDir;

use crate::{SMALL, data, id, read_block};

const CHILD_VARIABLE: &str = "EXTENTS_TEST_CHILD";
const ONE_BLOCK_PER_EXTENT: Options = Options { extent_bytes: 8 << 10, ..SMALL };

/// Runs the body of the test `name` in a child process, because the limit would affect other tests.
async fn with_64_files(name: &str, body: impl AsyncFnOnce()) {
    if env::var_os(CHILD_VARIABLE).is_some() {
        setrlimit(Resource::RLIMIT_NOFILE, 64, 64).unwrap();
        return body().await;
    }
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", &format!("open_files::{name}")]).env(CHILD_VARIABLE, "1");
    let output = command.output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && stdout.contains(" 1 passed"), "{stdout}");
}

fn take_all_descriptors() -> Vec<File> {
    std::iter::from_fn(|| File::open("/dev/null").ok()).collect()
}

#[tokio::test]
async fn extents_may_exceed_file_limit() {
    with_64_files("extents_may_exceed_file_limit", async || {
        let open_files = || fs::read_dir("/proc/self/fd").unwrap().count();
        // The cache, the lock, the directory, and the active extent's handle for direct I/O.
        let open_files_max = open_files() + 8 + 3;
        let dir = TempDir::new().unwrap();
        let disk = Disk::open(dir.path(), &ONE_BLOCK_PER_EXTENT).unwrap();
        for number in 0..100 {
            disk.write(id(number), data(number, 10)).await.unwrap();
            assert!(open_files() <= open_files_max);
        }
        drop(disk);
        let disk = Disk::open(dir.path(), &SMALL).unwrap();
        assert_eq!(disk.read_cached(id(0), 0..10), None, "a cached read opened a file");
        while disk.summarize() {}
        for number in 0..100 {
            assert_eq!(read_block(&disk, id(number)).unwrap(), data(number, 10));
            assert!(open_files() <= open_files_max);
        }
        fs::remove_file(dir.path().join("00000001.extent")).unwrap();
        assert!(matches!(read_block(&disk, id(0)), Err(ReadError::Damaged { .. })));
        let _descriptors = take_all_descriptors();
        assert_eq!(read_block(&disk, id(1)).unwrap(), data(1, 10));
    })
    .await;
}

#[tokio::test]
async fn lack_of_descriptors_does_not_fail_disk() {
    with_64_files("lack_of_descriptors_does_not_fail_disk", async || {
        let dir = TempDir::new().unwrap();
        let disk = Disk::open(dir.path(), &SMALL).unwrap();
        let descriptors = take_all_descriptors();
        disk.write(id(1), data(1, 100_000)).await.unwrap_err();
        drop(descriptors);
        disk.write(id(1), data(1, 100_000)).await.unwrap();
        disk.delete(vec![id(1)]).await.unwrap();
        drop(disk);

        let disk = Disk::open(dir.path(), &SMALL).unwrap();
        let descriptors = take_all_descriptors();
        disk.compact().await.unwrap_err();
        drop(descriptors);
        assert!(disk.compact().await.unwrap());
        assert!(!dir.path().join("00000001.extent").exists());
        assert!(disk.failure().is_none());
    })
    .await;
}
