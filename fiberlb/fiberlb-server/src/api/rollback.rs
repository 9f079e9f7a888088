//! Rolls back a new listener that no node can bind.
//!
//! Only the nodes know their own addresses and which ports other programs use, and they learn about a
//! listener from its record. The record is therefore written first, and the response waits until one node
//! serves the listener or all have failed.

use std::{net::IpAddr, time::Duration};

use metadata_store::Version;
use photon_records::declarations::dry_run;
use tonic::Status;
use uuid::Uuid;

use super::{Api, Caller, ResourceRef};
use crate::{
    editor::{CreatedBalancer, DeleteBalancer, DeleteCertificate, DeleteListener, EditError, RevertAddress},
    metadata::records::NodeRecord,
    status::NodeRecords,
};

/// How long to wait for node reports. After this the listener is kept, because a silent node may still serve
/// it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

impl Api {
    /// Deletes a load balancer created at `version`, and everything created with it, if no node can bind one
    /// of its listeners.
    pub(super) async fn verify_or_roll_back_balancer(
        &self,
        caller: &Caller,
        ResourceRef { project, id }: &ResourceRef,
        created: &CreatedBalancer,
        version: Version,
    ) -> Result<(), Status> {
        let Some(reason) = self.bind_failure(&created.listeners, version).await else { return Ok(()) };
        let rollback = async {
            let change = DeleteBalancer { id: *id, expected: Version::ABSENT, cascades: true };
            self.delete_all(project, caller, &change).await?;
            for &id in &created.certificates {
                let change = DeleteCertificate { id, expected: Version::ABSENT };
                match self.editor.edit(project, &caller.author(), &change).await {
                    // A site's certificate has gone with it.
                    Ok(_) | Err(EditError::NotFound { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            Ok(())
        };
        Err(rollback_error(reason, rollback.await))
    }

    /// Deletes a listener created at `version` if no node can bind it.
    pub(super) async fn verify_or_roll_back_listener(
        &self,
        caller: &Caller,
        ResourceRef { project, id }: &ResourceRef,
        version: Version,
    ) -> Result<(), Status> {
        let Some(reason) = self.bind_failure(&[*id], version).await else { return Ok(()) };
        let change = DeleteListener { id: *id, expected: Version::ABSENT };
        let rollback = self.editor.edit(project, &caller.author(), &change).await;
        Err(rollback_error(reason, rollback.map(drop).map_err(Status::from)))
    }

    /// Returns a site that has moved at `version` to its previous address, if no node can bind the new one.
    pub(super) async fn verify_or_revert_address(
        &self,
        caller: &Caller,
        ResourceRef { project, id }: &ResourceRef,
        address: Option<IpAddr>,
        version: Version,
    ) -> Result<(), Status> {
        let listeners: Vec<Uuid> =
            self.tree(project, *id).await?.listeners.iter().map(|listener| listener.id).collect();
        let Some(reason) = self.bind_failure(&listeners, version).await else { return Ok(()) };
        let rollback =
            self.editor.edit(project, &caller.author(), &RevertAddress { id: *id, failed: address }).await;
        let reason = format!("{reason}; the site keeps its address, and any other settings have changed");
        Err(rollback_error(reason, rollback.map(drop).map_err(Status::from)))
    }

    /// Returns the reason if one of `listeners` cannot be bound on any node. Returns `None` if the node
    /// records are unavailable.
    async fn bind_failure(&self, listeners: &[Uuid], version: Version) -> Option<String> {
        if listeners.is_empty() || dry_run::skips("whether a node can bind the port") {
            return None;
        }
        let is_settled = |nodes: &NodeRecords| {
            listeners.iter().all(|&listener| bind_outcome(nodes, listener, version) != BindOutcome::Pending)
        };
        let nodes = self.nodes.until(REPORT_TIMEOUT, is_settled).await.ok()?;
        listeners.iter().find_map(|&listener| match bind_outcome(&nodes, listener, version) {
            BindOutcome::Unbindable(reason) => Some(reason),
            BindOutcome::Pending | BindOutcome::Keep => None,
        })
    }
}

fn rollback_error(reason: String, rollback: Result<(), Status>) -> Status {
    match rollback {
        Ok(()) => Status::failed_precondition(reason),
        Err(failure) => Status::unknown(format!("{reason}; the rollback failed: {}", failure.message())),
    }
}

/// The outcome for a new listener, according to the node reports so far.
#[derive(Debug, PartialEq, Eq)]
enum BindOutcome {
    /// Some nodes have not tried to bind it yet, and all others have failed.
    Pending,
    Keep,
    /// No node can bind it. Holds each node's error message.
    Unbindable(String),
}

fn bind_outcome(nodes: &NodeRecords, listener: Uuid, version: Version) -> BindOutcome {
    let bind_error = |(name, node): (&String, &NodeRecord)| {
        let mut errors = node.listeners.iter().filter(|remark| remark.is_barred);
        errors
            .find(|remark| remark.ids.contains(&listener))
            .map(|remark| format!("{} ({name})", remark.message))
    };
    let up_to_date = nodes.iter().filter(|(_, node)| node.version >= version && !node.awaits_forwards);
    match up_to_date.map(bind_error).collect::<Option<Vec<_>>>() {
        Some(errors) if errors.len() < nodes.len() => BindOutcome::Pending,
        Some(errors) if !errors.is_empty() => BindOutcome::Unbindable(errors.join("; ")),
        _ => BindOutcome::Keep,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::records::StatusMessage;

    const LISTENER: Uuid = Uuid::from_u128(1);

    fn node_record(version: u64, remark: Option<(bool, &str)>) -> NodeRecord {
        let remark = remark.map(|(is_barred, message)| StatusMessage {
            is_barred,
            message: message.to_owned(),
            ids: [LISTENER].into(),
            ..StatusMessage::default()
        });
        let listeners = remark.into_iter().collect();
        NodeRecord { version: Version(version), listeners, ..NodeRecord::default() }
    }

    fn outcome(nodes: &[&NodeRecord]) -> BindOutcome {
        let by_name = ["a", "b"].into_iter().zip(nodes);
        let by_name = by_name.map(|(name, &node)| (name.to_owned(), node.clone()));
        bind_outcome(&by_name.collect(), LISTENER, Version(7))
    }

    #[test]
    fn rolls_back_only_if_every_node_fails_to_bind() {
        let serving = node_record(7, None);
        let lagging = node_record(6, None);
        let port_taken = node_record(7, Some((true, "taken")));
        let foreign_address = node_record(8, Some((true, "foreign")));
        assert_eq!(
            outcome(&[&port_taken, &foreign_address]),
            BindOutcome::Unbindable("taken (a); foreign (b)".to_owned())
        );
        assert_eq!(outcome(&[&port_taken, &lagging]), BindOutcome::Pending);
        assert_eq!(outcome(&[&port_taken, &serving]), BindOutcome::Keep);
        assert_eq!(
            outcome(&[&lagging, &serving]),
            BindOutcome::Keep,
            "a dead node does not delay the response"
        );
        assert_eq!(outcome(&[&node_record(7, Some((false, "too many open files")))]), BindOutcome::Keep);
        assert_eq!(outcome(&[]), BindOutcome::Keep);
    }
}
