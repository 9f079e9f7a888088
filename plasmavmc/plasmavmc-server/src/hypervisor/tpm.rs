//! A guest's TPM: `swtpm` under a guard of its own, as the guest's user. It ends with QEMU.

use std::{
    fs::File,
    io,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::net::UnixStream,
    },
};

use super::{GuestSpec, HypervisorError, Parts, folder::Folder, limits::Share, protocol::GuardConfig};
use crate::images::tools::{GROUP, lend};

pub(super) const PROGRAM: &str = "swtpm";
const FOLDER: &str = "tpm";

impl Parts {
    /// Starts it if the guest has one, and returns QEMU's end of the connection.
    pub(super) fn start_tpm(
        &self,
        folder: &Folder,
        order: &GuestSpec,
    ) -> Result<Option<UnixStream>, HypervisorError> {
        let has_tpm = order.hardware.as_ref().is_some_and(|hardware| hardware.has_tpm);
        let Some(disk) = order.disks.iter().find(|disk| has_tpm && order.is_firmware(disk.id)) else {
            return Ok(None);
        };
        let state = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(disk.path.with_extension(FOLDER))?;
        lend(&state)?;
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
            user: self.users.of(order.id)?,
            group: Some(GROUP),
            lease: None,
        };
        let settle = |guard| self.limits.set(order.id, guard, Share::of(order));
        self.guard.start(&Folder::make(folder.file(FOLDER))?, order.id, (&config, files.into()), settle)?;
        Ok(Some(qemu))
    }
}

/// Ends one that has outlived its guest.
pub(super) async fn stop(guest: &Folder) -> io::Result<()> {
    match Folder::find(guest.file(FOLDER))? {
        Some(folder) => folder.clear().await,
        None => Ok(()),
    }
}
