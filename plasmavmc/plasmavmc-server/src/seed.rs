//! The seed disk for a guest's first boot: cloud-init's NoCloud data source.
//!
//! The disk is identical at every start, and cloud-init applies it once per instance ID.

mod network;
mod yaml;

use std::io::{self, Cursor, ErrorKind, Write as _};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use fatfs::{FileSystem, FormatVolumeOptions, FsOptions, format_volume};
use serde::Serialize;
use uuid::Uuid;

pub(crate) use self::network::is_slaac;
use self::{network::Network, yaml::to_yaml};
use crate::metadata::records::{FirstBootRecord, NicRecord};

/// The volume label that cloud-init searches for.
const LABEL: [u8; 11] = *b"CIDATA     ";
/// Space reserved for the FAT metadata.
const TABLES_BYTES: usize = 64 << 10;
const PAGE_BYTES: usize = 4 << 10;
/// The vendor data of a copy.
const COPY_HOOK: &str = concat!("#cloud-boothook\n", include_str!("seed/copy.sh"));

/// The inputs of a guest's seed disk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seed<'a> {
    pub(crate) instance: Uuid,
    pub(crate) first_boot: &'a FirstBootRecord,
    pub(crate) nics: &'a [NicRecord],
}

/// The content of the `meta-data` file.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Metadata<'a> {
    instance_id: Uuid,
    local_hostname: &'a str,
    public_keys: Vec<&'a str>,
}

impl Seed<'_> {
    /// Builds the disk image, a FAT file system. Fails if the user data is not valid Base64.
    pub(crate) fn build_disk(&self) -> io::Result<Vec<u8>> {
        let files = self.files()?;
        let bytes: usize = files.iter().map(|(_, data)| data.len().next_multiple_of(PAGE_BYTES)).sum();
        let mut disk = Cursor::new(vec![0_u8; TABLES_BYTES + bytes]);
        format_volume(&mut disk, FormatVolumeOptions::new().volume_label(LABEL))?;
        let file_system = FileSystem::new(&mut disk, FsOptions::new())?;
        for (name, data) in &files {
            let mut file = file_system.root_dir().create_file(name)?;
            file.write_all(data)?;
            file.flush()?;
        }
        file_system.unmount()?;
        Ok(disk.into_inner())
    }

    /// Returns the NoCloud files. The first three must exist, even if empty.
    fn files(&self) -> io::Result<Vec<(&'static str, Vec<u8>)>> {
        let first_boot = self.first_boot;
        let metadata = Metadata {
            instance_id: first_boot.id_in_guest(self.instance),
            local_hostname: &first_boot.host_name,
            public_keys: first_boot.keys.values().map(String::as_str).collect(),
        };
        let user_data = STANDARD.decode(&first_boot.user_data);
        let user_data = user_data.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        let mut files = vec![
            ("meta-data", to_yaml(&metadata)?),
            ("user-data", user_data),
            ("network-config", to_yaml(&Network::from_nics(self.nics))?),
        ];
        files.extend(first_boot.is_copy.then(|| ("vendor-data", COPY_HOOK.into())));
        Ok(files)
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, io::Read as _};

    use super::*;

    #[test]
    fn disk_is_deterministic_and_preserves_inputs() {
        let user_data = "#!/bin/sh\necho 'ü'\0\r\n".repeat(3_000);
        let first_boot = FirstBootRecord {
            host_name: "web-1".to_owned(),
            keys: [("laptop".to_owned(), "ssh-ed25519 AAAA me: \"you\" #1 \u{7f}é😀".to_owned())].into(),
            user_data: STANDARD.encode(&user_data),
            ..FirstBootRecord::default()
        };
        let seed = Seed { instance: Uuid::nil(), first_boot: &first_boot, nics: &[] };
        let disk = seed.build_disk().unwrap();
        assert_eq!(disk, seed.build_disk().unwrap());
        let file_system = FileSystem::new(Cursor::new(disk), FsOptions::new()).unwrap();
        assert_eq!(file_system.read_volume_label_from_root_dir().unwrap().as_deref(), Some("CIDATA"));
        let read = |name| {
            let mut text = String::new();
            file_system.root_dir().open_file(name).unwrap().read_to_string(&mut text).unwrap();
            text
        };
        assert_eq!(read("user-data"), user_data);
        let metadata: serde_json::Value = serde_json::from_str(&read("meta-data")).unwrap();
        assert_eq!(metadata["instance-id"], Uuid::nil().to_string());
        assert_eq!(metadata["local-hostname"], "web-1");
        assert_eq!(metadata["public-keys"][0], first_boot.keys["laptop"]);
        assert_eq!(read("network-config"), r#"{"version":2,"ethernets":{}}"#);
    }

    #[test]
    fn restored_disks_keep_their_id_and_only_copies_get_vendor_data() {
        let files = |first_boot: &FirstBootRecord| {
            BTreeMap::from_iter(Seed { instance: Uuid::nil(), first_boot, nics: &[] }.files().unwrap())
        };

        let restored = files(&FirstBootRecord { cloud_init_id: Some(Uuid::max()), ..Default::default() });
        let copy = files(&FirstBootRecord { is_copy: true, ..Default::default() });

        assert!(String::from_utf8_lossy(&restored["meta-data"]).contains(&Uuid::max().to_string()));
        assert!(!restored.contains_key("vendor-data"));
        assert!(copy["vendor-data"].starts_with(b"#cloud-boothook\n#!/bin/sh\n"));
    }
}
