//! LightningSTOR's part of a cloud on one machine.

use super::{Layout, numbered, quoted};

/// A process of LightningSTOR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Storage {
    /// From 1.
    pub id: u64,
    /// gRPC.
    pub port: u16,
    /// `/metrics`, `/livez`, `/readyz`.
    pub admin_port: u16,
    /// S3, in plaintext: it is on loopback.
    pub s3_port: u16,
}

impl Storage {
    /// What the process and its files are called.
    pub fn name(&self) -> String {
        numbered("lightningstor", self.id)
    }
}

impl Layout {
    pub(super) fn storage_config(&self, storage: Storage) -> String {
        format!(
            "data_dir = {}\nsealing_keys_file = {}\n\n{}\n[metadata]\n{}\n\
             [s3]\n{}{}",
            quoted(&self.folder.join(storage.name())),
            quoted(&self.sealing_keys()),
            self.common("lightningstor", &storage.id.to_string(), storage.port, storage.admin_port),
            self.metadata("lightningstor"),
            self.open_port(storage.s3_port),
            self.registry(storage.id),
        )
    }
}
