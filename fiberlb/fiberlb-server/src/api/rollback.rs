//! Rolls back a new listener that no node can bind.
//!
//! Only the machines know which ports other programs have and which addresses are theirs, and they learn of a listener from its record. So
//! the record is written first, and the caller is answered when one machine serves it or all have failed.

use std::time::Duration;

use metadata_store::Version;
use tonic::Status;
use uuid::Uuid;

use super::{Api, Caller, Place};
use crate::{
    editor::{DeleteBalancer, DeleteCertificate, DeleteListener, Founded},
    metadata::records::MachineRecord,
    status::MachineRecords,
};

/// A machine that has not told by then may still serve the listener, which therefore stays.
const TOLD_WITHIN: Duration = Duration::from_secs(3);

impl Api {
    /// Deletes a load balancer that was created at `version`, with all that came with it, if no machine can have one of its listeners.
    pub(super) async fn try_balancer(
        &self,
        caller: &Caller,
        Place { project, id }: &Place,
        founded: &Founded,
        version: Version,
    ) -> Result<(), Status> {
        let Some(why) = self.obstacle(&founded.listeners, version).await else { return Ok(()) };
        let undone = async {
            let change = DeleteBalancer { id: *id, expected: Version::ABSENT, cascades: true };
            self.delete_all(project, caller, &change).await?;
            for &id in &founded.certificates {
                let change = DeleteCertificate { id, expected: Version::ABSENT };
                self.editor.edit(project, &caller.author(), &change).await?;
            }
            Ok(())
        };
        Err(refusal(why, undone.await))
    }

    /// Deletes a listener that was created at `version`, if no machine can have it.
    pub(super) async fn try_listener(
        &self,
        caller: &Caller,
        Place { project, id }: &Place,
        version: Version,
    ) -> Result<(), Status> {
        let Some(why) = self.obstacle(&[*id], version).await else { return Ok(()) };
        let change = DeleteListener { id: *id, expected: Version::ABSENT };
        let undone = self.editor.edit(project, &caller.author(), &change).await;
        Err(refusal(why, undone.map(drop).map_err(Status::from)))
    }

    /// Why no machine can have one of these listeners. While the machines are not known, nothing speaks against any.
    async fn obstacle(&self, listeners: &[Uuid], version: Version) -> Option<String> {
        let is_settled = |machines: &MachineRecords| {
            listeners.iter().all(|&listener| verdict(machines, listener, version) != Verdict::Open)
        };
        let machines = self.machines.until(TOLD_WITHIN, is_settled).await.ok()?;
        listeners.iter().find_map(|&listener| match verdict(&machines, listener, version) {
            Verdict::Barred(why) => Some(why),
            Verdict::Open | Verdict::Stays => None,
        })
    }
}

fn refusal(why: String, undone: Result<(), Status>) -> Status {
    match undone {
        Ok(()) => Status::failed_precondition(why),
        Err(failure) => Status::unknown(format!("{why}; the rollback failed: {}", failure.message())),
    }
}

/// What the machines have told of a new listener so far.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// Some have not tried it yet, and none of the others can have it.
    Open,
    Stays,
    /// With what each machine says.
    Barred(String),
}

fn verdict(machines: &MachineRecords, listener: Uuid, version: Version) -> Verdict {
    let bar = |(name, machine): (&String, &MachineRecord)| {
        let mut bars = machine.listeners.iter().filter(|remark| remark.is_barred);
        bars.find(|remark| remark.ids.contains(&listener))
            .map(|remark| format!("{} ({name})", remark.message))
    };
    let tried = machines.iter().filter(|(_, machine)| machine.version >= version);
    match tried.map(bar).collect::<Option<Vec<_>>>() {
        Some(bars) if bars.len() < machines.len() => Verdict::Open,
        Some(bars) if !bars.is_empty() => Verdict::Barred(bars.join("; ")),
        _ => Verdict::Stays,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::records::Remark;

    const LISTENER: Uuid = Uuid::from_u128(1);

    fn machine(version: u64, remark: Option<(bool, &str)>) -> MachineRecord {
        let remark = remark.map(|(is_barred, message)| Remark {
            is_barred,
            message: message.to_owned(),
            ids: [LISTENER].into(),
            ..Remark::default()
        });
        let listeners = remark.into_iter().collect();
        MachineRecord { version: Version(version), listeners, ..MachineRecord::default() }
    }

    fn of(machines: &[&MachineRecord]) -> Verdict {
        let named = ["a", "b"].into_iter().zip(machines);
        let named = named.map(|(name, &machine)| (name.to_owned(), machine.clone()));
        verdict(&named.collect(), LISTENER, Version(7))
    }

    #[test]
    fn listener_is_taken_back_only_when_every_machine_has_tried_and_cannot_have_it() {
        let (serves, behind) = (machine(7, None), machine(6, None));
        let (taken, foreign) = (machine(7, Some((true, "taken"))), machine(8, Some((true, "foreign"))));
        assert_eq!(of(&[&taken, &foreign]), Verdict::Barred("taken (a); foreign (b)".to_owned()));
        assert_eq!(of(&[&taken, &behind]), Verdict::Open);
        assert_eq!(of(&[&taken, &serves]), Verdict::Stays);
        assert_eq!(of(&[&behind, &serves]), Verdict::Stays, "a dead machine delays nobody");
        assert_eq!(of(&[&machine(7, Some((false, "too many open files")))]), Verdict::Stays);
        assert_eq!(of(&[]), Verdict::Stays);
    }
}
