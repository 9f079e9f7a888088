//! Steps that attach and detach the network interfaces of an existing instance.

use uuid::Uuid;

use super::{Job, state_changed, without_output};
use crate::{
    editor::{FailedChange, ForgetInterface},
    reconciler::{assignment::Assignment, backoff::Failure, observed::StepOutput},
};

impl Job<'_> {
    /// Hot-plugs an interface. Rolls the attachment back if the guest cannot take it.
    pub(super) async fn add_nic(self, port: Uuid) -> Result<StepOutput, Failure> {
        let guest = self.guest()?;
        let nic = self.observed.nics.get(&port).ok_or_else(state_changed)?;
        // The record may already name the model for the next start.
        let result = if guest.spec().hardware.as_ref().is_some_and(|hardware| hardware.has_e1000) {
            Err(Failure::permanent("the guest was started with e1000 interfaces; restart it first"))
        } else {
            without_output(guest.add_nic(nic).await)
        };
        match result {
            Err(failure) if failure.is_permanent => {
                guest.remove_nic(port).await?;
                self.roll_back(FailedChange::AttachInterface(port), &failure.reason).await
            }
            result => result,
        }
    }

    /// Deletes or releases the port of a detached interface, which no guest uses any more.
    pub(super) async fn release_port(self, port: Uuid) -> Result<StepOutput, Failure> {
        // The cached record may not show yet that the port was attached again.
        let Assignment::Local(record) = self.services.read_assignment(self.id).await? else {
            return Err(state_changed());
        };
        let nic = record.detaching_nics.iter().find(|nic| nic.port == port).ok_or_else(state_changed)?;
        if self.observed.run.is_some() {
            self.guest()?.remove_nic(port).await?;
        }
        let project = self.instance()?.project();
        self.services.networks.remove_port(project, self.id, nic).await?;
        let change = ForgetInterface { id: self.id, port };
        self.services.editor.edit(project, &self.services.author, &change).await?;
        self.wait_for_record_change().await;
        Ok(StepOutput::Done)
    }
}
