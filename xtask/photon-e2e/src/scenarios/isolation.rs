//! Projects cannot reach or starve each other, or the nodes. Each scenario is the script `isolation/NAME.sh`.

use anyhow::Result;

use super::{Run, one_cloud::build_image, scripts::script};

/// Runs a script. If it needs a boot loader, the guest image is built first.
pub(super) async fn run(run: Run, path: &'static str, needs: &'static str) -> Result<()> {
    if needs.contains("syslinux") {
        build_image(&run)?;
    }
    script(run, path).await
}
