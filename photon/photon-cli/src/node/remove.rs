//! `photon node remove`: ends a machine's certificates, finds a voter in its place, and has the services forget it.
//!
//! Nothing that a service still has there keeps the machine in: one that was stolen must go at once. What is left is told.

use std::time::Duration;

use anyhow::Result;
use lightningstor_proto::v1::DrainDiskRequest;
use photon_projects::Machine;
use tokio::time::{Instant, sleep_until};
use tonic::{Code, Response, Status};

use super::{Meant, drain, voters};
use crate::{
    connect::{FiberLb, LightningStor, PlasmaVmc, PrismNet},
    outcome::report,
    output::remark,
};

/// After so long, every roster that can be renewed has been, and the machine tells no service of itself again.
const REFUSED_WITHIN: Duration = Duration::from_secs(3);

/// Removes a machine.
pub(super) async fn run(meant: &Meant<'_>) -> Result<()> {
    let machine = &meant.machine;
    let mut successor = None;
    if machine.voter {
        successor = voters::successor(meant).await;
        voters::dismiss(meant).await?;
    }
    let number = machine.number.to_string();
    meant.editor.remove_machine(&number, successor.map(|successor| successor.number)).await?;
    let refused = Instant::now() + REFUSED_WITHIN;
    report(&format!("removed {}; its certificates are revoked", machine.name))?;
    let promoted = match successor {
        Some(successor) => voters::until_promoted(successor, meant).await,
        None => Ok(()),
    };
    sleep_until(refused).await;
    forget(meant).await;
    if machine.voter {
        let left = meant.others.iter().filter(|other| other.voter).count() + usize::from(successor.is_some());
        if left < 3 {
            remark("fewer than three nodes hold the data now; add one: photon token create --join --voter");
        }
        remark("it had the operator's token; if you do not trust it, see \"A stolen node\" in install.md");
    }
    promoted
}

/// Has each service of the context forget the machine, so that none waits for it.
async fn forget(Meant { machine, context, timeout_s, .. }: &Meant<'_>) {
    let name = || machine.name.clone();
    if let Ok(lb) = FiberLb::of(context, *timeout_s) {
        let request = lb.request(fiberlb_proto::v1::RemoveMachineRequest { name: name() });
        tell("lb", &machine.name, lb.machines().remove_machine(request).await);
    }
    if let Ok(net) = PrismNet::of(context, *timeout_s) {
        let request = || net.request(prismnet_proto::v1::RemoveMachineRequest { name: name() });
        let mut response = net.machines().remove_machine(request()).await;
        if response.is_ok() {
            // A node that still counts as alive keeps its tunnel address until its report is gone.
            response = net.machines().remove_machine(request()).await;
        }
        tell("net", &machine.name, response);
    }
    if let Ok(vm) = PlasmaVmc::of(context, *timeout_s) {
        let request = vm.request(plasmavmc_proto::v1::RemoveMachineRequest { machine: name() });
        tell("vm", &machine.name, vm.machines().remove_machine(request).await);
    }
    if let Ok(storage) = LightningStor::of(context, *timeout_s)
        && let Err(error) = give_up_disks(machine, &storage).await
    {
        remark(&format!("LightningSTOR restores its data only after disks.away_after_s: {error:#}"));
    }
}

/// Has the other disks restore at once what those of a machine had. One may have the last copy of something, so only a person forgets it.
async fn give_up_disks(machine: &Machine, storage: &LightningStor) -> Result<()> {
    for id in drain::disks(machine, storage).await? {
        let request = DrainDiskRequest { id: id.clone(), is_gone: true, ..DrainDiskRequest::default() };
        storage.disks().drain_disk(storage.request(request)).await?;
        remark(&format!(
            "the other disks restore what its disk had; then type: photon storage disk remove {id}"
        ));
    }
    Ok(())
}

fn tell<T>(noun: &str, machine: &str, answer: Result<Response<T>, Status>) {
    if let Some(status) = answer.err().filter(|status| status.code() != Code::NotFound) {
        remark(&format!("{}; afterwards, type: photon {noun} machine remove {machine}", status.message()));
    }
}
