//! A guest's TPM: `swtpm`, running as the guest's user under a separate guard. It exits with QEMU.

use std::{
    fs::File,
    io,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::net::UnixStream,
    },
    path::Path,
};

use super::{
    GuestSpec, HypervisorError, HypervisorInner, guest_dir::GuestDir, limits::ProcessLimits,
    protocol::GuardConfig,
};
use crate::images::tools::{GROUP, grant_tool_access};

pub(super) const PROGRAM: &str = "swtpm";
/// The name of the TPM's runtime directory, and the extension of its state file.
const TPM_NAME: &str = "tpm";
/// Under this profile, AppArmor refuses files from another mount namespace, such as the TPM's state.
const APPARMOR_PROFILE: &str = "/etc/apparmor.d/usr.bin.swtpm";

impl HypervisorInner {
    /// Starts the guest's TPM, if it has one, and returns QEMU's end of the control socket.
    pub(super) fn start_tpm(
        &self,
        dir: &GuestDir,
        spec: &GuestSpec,
    ) -> Result<Option<UnixStream>, HypervisorError> {
        let has_tpm = spec.hardware.as_ref().is_some_and(|hardware| hardware.has_tpm);
        let Some(disk) = spec.disks.iter().find(|disk| has_tpm && spec.is_firmware(disk.id)) else {
            return Ok(None);
        };
        let state = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(disk.path.with_extension(TPM_NAME))?;
        grant_tool_access(&state)?;
        state.sync_all()?;
        let (qemu, control) = UnixStream::pair()?;
        let files = [OwnedFd::from(state), control.into()];
        let [state, control] = files.each_ref().map(|file| file.as_raw_fd());
        let arguments = format!(
            "socket --tpm2 --terminate --tpmstate backend-uri=file:///proc/self/fd/{state} --ctrl type=unixio,clientfd={control}"
        );
        let config = GuardConfig {
            program: PROGRAM.into(),
            arguments: arguments.split(' ').map(str::to_owned).collect(),
            files: vec![state, control],
            user: self.users.get_or_assign(spec.id)?,
            group: Some(GROUP),
            lease: None,
            uses_namespaces: self.confinement_failure.is_none() && !Path::new(APPARMOR_PROFILE).exists(),
        };
        let apply_limits = |guard| self.limits.set(spec.id, guard, ProcessLimits::for_guest(spec));
        self.guard.start(
            &GuestDir::create(dir.file(TPM_NAME))?,
            spec.id,
            (&config, files.into()),
            apply_limits,
        )?;
        Ok(Some(qemu))
    }
}

/// Kills a TPM process that has outlived its guest.
pub(super) async fn stop(guest_dir: &GuestDir) -> io::Result<()> {
    match GuestDir::open(guest_dir.file(TPM_NAME))? {
        Some(dir) => dir.kill_processes().await,
        None => Ok(()),
    }
}
