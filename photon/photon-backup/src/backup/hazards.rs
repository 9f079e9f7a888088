//! Finds out whether backups at a location would outlive the cloud.
//!
//! Names prove nothing: a proxy or an alias can lead to the cloud's own S3, and a mount point can be empty.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::Result;
use lightningstor_client::{ObjectRef, S3};
use lightningstor_proto::v1::{
    GetSiteObjectRequest, ListBucketsRequest, site_objects_client::SiteObjectsClient,
};
use photon_runtime::output::remark;
use photon_up::admin::Admin;
use rustix::fs::{major, minor};

use super::{location::Location, pace};
use crate::connect::LightningStor;

const TIMEOUT_S: u64 = 10;
/// The file that every repository has.
pub(super) const REPOSITORY_FILE: &str = "config";

/// Returns why a file that has been written would be lost with the cloud, and warns of that. Empty if it would
/// not.
pub(super) async fn check(admin: &Admin, file: &Location) -> String {
    let _wait = pace::BoundedWait::begin();
    let node = admin.layout.machine.as_deref().unwrap_or("this node");
    let hazard = match file {
        Location::Local(path) => {
            let own_drives = drives(path);
            let mut data_dirs = admin.layout.all_data_dirs().into_iter();
            let shared = data_dirs.find(|dir| !drives(dir).is_disjoint(&own_drives));
            shared.map(|dir| format!("they are on the same drive as {} on {node}", dir.display()))
        }
        Location::Remote { s3, bucket, key } => {
            // Without its own LightningSTOR, the cloud cannot have taken the file.
            let is_own = is_own_object(admin, s3, bucket, key).await.unwrap_or(false);
            is_own.then(|| format!("bucket {bucket} is in this cloud's own S3"))
        }
    };
    if let Some(hazard) = &hazard {
        remark(&format!("warning: these backups would not outlive the cloud: {hazard}"));
    }
    hazard.unwrap_or_default()
}

/// Whether the cloud has the very object that `s3` serves. A copy of it has another time.
async fn is_own_object(admin: &Admin, s3: &S3, bucket: &str, key: &str) -> Result<bool> {
    let own = LightningStor::from_context(&admin.context()?, TIMEOUT_S)?;
    let mut request = ListBucketsRequest::default();
    let project_id = loop {
        let page = own.buckets().list_buckets(own.request(request.clone())).await?.into_inner();
        if let Some(found) = page.buckets.into_iter().find(|found| found.name == bucket) {
            break found.project;
        }
        if page.next_page_token.is_empty() {
            return Ok(false);
        }
        request.page_token = page.next_page_token;
    };
    let request = GetSiteObjectRequest {
        project_id,
        bucket: bucket.to_owned(),
        key: key.to_owned(),
        ..Default::default()
    };
    let object =
        SiteObjectsClient::new(own.channel()).get_site_object(own.request(request)).await?.into_inner();
    let (headers, _) = s3.head(ObjectRef::new(bucket, key)).await?;
    let agrees = |name: &str| {
        let own_value = object.headers.iter().find(|header| header.name == name);
        own_value.zip(headers.get(name)).is_some_and(|(own, served)| *own.value == *served.as_bytes())
    };
    Ok(agrees("etag") && agrees("last-modified"))
}

/// Identifies the file system of a path, and the drives that it is on. Empty if the path does not exist.
fn drives(path: &Path) -> BTreeSet<PathBuf> {
    let Ok(device) = fs::metadata(path).map(|metadata| metadata.dev()) else { return BTreeSet::new() };
    let number = |device| format!("{}:{}", major(device), minor(device));
    let mut drives = BTreeSet::from([PathBuf::from(number(device))]);
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let real_path = path.canonicalize().unwrap_or_default();
    let block_device = match mount_source(&mounts, &real_path) {
        // Each of their subvolumes or datasets has a device number of its own.
        Some(("btrfs", source)) => fs::metadata(source).map_or(device, |metadata| metadata.rdev()),
        Some(("zfs", dataset)) => {
            drives.extend(dataset.split('/').next().map(PathBuf::from));
            device
        }
        _ => device,
    };
    add_whole_drives(&Path::new("/sys/dev/block").join(number(block_device)), &mut drives);
    drives
}

/// Returns the type and source of the mount that holds `path` (proc_pid_mountinfo(5)).
fn mount_source<'a>(mounts: &'a str, path: &Path) -> Option<(&'a str, &'a str)> {
    let parse = |line: &'a str| {
        let (mount, file_system) = line.split_once(" - ")?;
        let mount_point = mount.split(' ').nth(4)?.replace("\\040", " ");
        let mut fields = file_system.split(' ');
        let source = (fields.next()?, fields.next()?);
        path.starts_with(&mount_point).then_some((mount_point.len(), source))
    };
    mounts.lines().filter_map(parse).max_by_key(|(length, _)| *length).map(|(_, source)| source)
}

/// Follows a block device in sysfs from a partition to its drive, and from LVM, RAID or encryption to their parts.
fn add_whole_drives(device: &Path, drives: &mut BTreeSet<PathBuf>) {
    let Ok(mut device) = device.canonicalize() else { return };
    if device.join("partition").exists() {
        device.pop();
    }
    for part in fs::read_dir(device.join("slaves")).into_iter().flatten().flatten() {
        add_whole_drives(&part.path(), drives);
    }
    drives.insert(device);
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn logical_volume_and_partition_share_their_drive() {
        let sysfs = tempfile::tempdir().unwrap();
        let path = |name: &str| sysfs.path().canonicalize().unwrap().join(name);
        for partition in ["sda/sda1", "sda/sda2", "sdb/sdb1"] {
            fs::create_dir_all(path(partition).join("partition")).unwrap();
        }
        fs::create_dir_all(path("dm-0/slaves")).unwrap();
        symlink(path("sda/sda2"), path("dm-0/slaves/sda2")).unwrap();
        let drives_of = |device| {
            let mut drives = BTreeSet::new();
            add_whole_drives(&path(device), &mut drives);
            drives
        };

        assert!(!drives_of("dm-0").is_disjoint(&drives_of("sda/sda1")));
        assert!(drives_of("dm-0").is_disjoint(&drives_of("sdb/sdb1")));
    }

    #[test]
    fn innermost_mount_holds_a_path() {
        let mounts = "1 0 0:20 / / rw - zfs rpool/root rw\n2 1 0:30 /b /mnt/my\\040nas rw shared:1 - btrfs /dev/sdb1 rw";

        assert_eq!(mount_source(mounts, Path::new("/mnt/my nas/a")), Some(("btrfs", "/dev/sdb1")));
        assert_eq!(mount_source(mounts, Path::new("/mnt/my")), Some(("zfs", "rpool/root")));
    }
}
