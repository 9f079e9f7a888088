//! What the engine leaves to the program that runs it, whose own commands do the same.

use std::path::Path;

use anyhow::Result;
use photon_client::connect::AuthChannel;
use photon_records::declarations::v1::Declaration;
use plasmavmc_proto::v1::{Image, ImageSpec, images_client::ImagesClient};

/// A service whose nodes apply changes in the background.
#[derive(Debug, Clone, Copy)]
pub enum DataPlane {
    /// PrismNET.
    Networks,
    /// FiberLB.
    Balancers,
}

/// Actions in the selected project, with their progress and advice.
#[tonic::async_trait(?Send)]
pub trait Commands {
    /// Asks the user, and fails unless they agree.
    fn confirm(&self, action: &str) -> Result<()>;

    /// Returns the public key that an instance gets if the file names none.
    async fn default_ssh_key(&self) -> Option<String>;

    /// Has the cloud download an image from the catalog, unless it has one of this name.
    async fn fetch_image(&self, name: &str) -> Result<()>;

    /// Imports an image from paths or URLs.
    async fn upload_image(
        &self,
        spec: ImageSpec,
        paths: &[&Path],
        client: ImagesClient<AuthChannel>,
        declaration: &Declaration,
    ) -> Result<Image>;

    /// Waits until all nodes have applied a version.
    async fn wait_until_applied(&self, plane: DataPlane, version: u64) -> Result<()>;

    /// Waits until a CA has issued a certificate with another fingerprint.
    async fn wait_until_issued(&self, certificate: &str, old_fingerprint: &str) -> Result<()>;
}
