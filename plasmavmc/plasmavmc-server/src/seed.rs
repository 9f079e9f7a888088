//! The seed disk for a guest's first boot: cloud-init's NoCloud data source.
//!
//! The disk is the same at every start, and cloud-init does its work once for each instance's id.

mod network;
mod text;

use std::io::{self, Cursor, ErrorKind, Write as _};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use fatfs::{FileSystem, FormatVolumeOptions, FsOptions, format_volume};
use serde::Serialize;
use uuid::Uuid;

use self::{network::Network, text::yaml};
use crate::metadata::records::{FirstBootRecord, NicRecord};

/// By which cloud-init finds the disk.
const LABEL: [u8; 11] = *b"CIDATA     ";
/// What the file system needs for itself.
const TABLES_BYTES: usize = 64 << 10;
const PAGE_BYTES: usize = 4 << 10;

/// What a guest is told.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seed<'a> {
    pub(crate) instance: Uuid,
    pub(crate) first_boot: &'a FirstBootRecord,
    pub(crate) nics: &'a [NicRecord],
}

/// `meta-data`
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Metadata<'a> {
    instance_id: Uuid,
    local_hostname: &'a str,
    public_keys: Vec<&'a str>,
}

impl Seed<'_> {
    /// The disk: a FAT file system.
    ///
    /// # Errors
    /// When what the user gave is not in Base64.
    pub(crate) fn disk(&self) -> io::Result<Vec<u8>> {
        let files = self.files()?;
        let bytes: usize = files.iter().map(|(_, data)| data.len().next_multiple_of(PAGE_BYTES)).sum();
        let mut disk = Cursor::new(vec![0_u8; TABLES_BYTES + bytes]);
        format_volume(&mut disk, FormatVolumeOptions::new().volume_label(LABEL))?;
        let system = FileSystem::new(&mut disk, FsOptions::new())?;
        for (name, data) in &files {
            let mut file = system.root_dir().create_file(name)?;
            file.write_all(data)?;
            file.flush()?;
        }
        system.unmount()?;
        Ok(disk.into_inner())
    }

    /// All of them must be there, also empty ones.
    fn files(&self) -> io::Result<[(&'static str, Vec<u8>); 3]> {
        let given = self.first_boot;
        let metadata = Metadata {
            instance_id: self.instance,
            local_hostname: &given.host_name,
            public_keys: given.keys.values().map(String::as_str).collect(),
        };
        let user_data = STANDARD.decode(&given.user_data);
        let user_data = user_data.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        Ok([
            ("meta-data", yaml(&metadata)?),
            ("user-data", user_data),
            ("network-config", yaml(&Network::of(self.nics))?),
        ])
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn disk_has_what_was_given_as_it_was() {
        let user_data = "#!/bin/sh\necho 'ü'\0\r\n".repeat(3_000);
        let first_boot = FirstBootRecord {
            host_name: "web-1".to_owned(),
            keys: [("laptop".to_owned(), "ssh-ed25519 AAAA me: \"you\" #1 \u{7f}é😀".to_owned())].into(),
            user_data: STANDARD.encode(&user_data),
        };
        let seed = Seed { instance: Uuid::nil(), first_boot: &first_boot, nics: &[] };
        let disk = seed.disk().unwrap();
        assert_eq!(disk, seed.disk().unwrap());
        let system = FileSystem::new(Cursor::new(disk), FsOptions::new()).unwrap();
        assert_eq!(system.read_volume_label_from_root_dir().unwrap().as_deref(), Some("CIDATA"));
        let read = |name| {
            let mut text = String::new();
            system.root_dir().open_file(name).unwrap().read_to_string(&mut text).unwrap();
            text
        };
        assert_eq!(read("user-data"), user_data);
        let metadata: serde_json::Value = serde_json::from_str(&read("meta-data")).unwrap();
        assert_eq!(metadata["instance-id"], Uuid::nil().to_string());
        assert_eq!(metadata["local-hostname"], "web-1");
        assert_eq!(metadata["public-keys"][0], first_boot.keys["laptop"]);
        assert_eq!(read("network-config"), r#"{"version":2,"ethernets":{}}"#);
    }
}
