//! Ports and configuration of LightningSTOR.

use super::{Layout, process_name, toml_path};

/// A LightningSTOR process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Storage {
    /// Process number, starting at 1.
    pub id: u64,
    /// gRPC port.
    pub port: u16,
    /// Port for `/metrics`, `/livez` and `/readyz`.
    pub admin_port: u16,
    /// S3 port, served in plaintext on loopback.
    pub s3_port: u16,
}

impl Storage {
    /// Returns the process name, which is also used in its file names.
    pub fn name(&self) -> String {
        process_name("lightningstor", self.id)
    }
}

impl Layout {
    pub(super) fn storage_config(&self, storage: Storage) -> String {
        format!(
            "data_dir = {}\nsealing_keys_file = {}\n\n{}\n[metadata]\n{}\n\
             [s3]\n{}{}",
            toml_path(&self.folder.join(storage.name())),
            toml_path(&self.sealing_keys()),
            self.common_sections("lightningstor", &storage.id.to_string(), storage.port, storage.admin_port),
            self.metadata_settings("lightningstor"),
            self.compat_api_listener(storage.s3_port),
            self.registry_section(storage.id),
        )
    }
}
