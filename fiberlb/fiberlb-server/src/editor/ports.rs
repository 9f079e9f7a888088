//! Port allocation. A port has at most one default listener, and any number of listeners with host names.
//!
//! On ports 80 and 443 these may belong to different projects, so no project can occupy them. On other ports,
//! a default listener excludes other projects.

use std::net::IpAddr;

use metadata_store::Version;
use uuid::Uuid;

use super::{EditError, dependencies::name_or_id, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{BalancerRecord, ListenerProtocol, ListenerRecord, PortRecord},
    },
    plan::{HTTP_PORT, HTTPS_PORT, VXLAN_PORT, is_web_port},
    spec::InvalidField,
};

impl Transaction<'_, '_> {
    pub(super) fn port_key(&self, address: Option<IpAddr>, listener: &ListenerRecord, id: Uuid) -> String {
        if listener.handling.host_names.is_empty() {
            return keys::port(address, listener.protocol.transport(), listener.port);
        }
        format!("{}{}/{id}", keys::shared_port(address, listener.port), self.project)
    }

    pub(super) async fn take_port(
        &mut self,
        address: Option<IpAddr>,
        listener: &ListenerRecord,
        id: Uuid,
    ) -> Result<(), EditError> {
        let port = listener.port;
        let key = keys::port(address, listener.protocol.transport(), port);
        let holder = self.records.peek::<PortRecord>(&key).await?;
        let taken_by_other_project = EditError::PortTaken { port, address, listener: None };
        if !listener.handling.host_names.is_empty() {
            ensure_standard_protocol(listener)?;
            if !is_web_port(port) && holder.as_ref().is_some_and(|(_, holder)| holder.project != self.project)
            {
                return Err(taken_by_other_project);
            }
            if !self.records.has_version_check(&key) {
                self.records.require_unchanged(key, holder.map_or(Version::ABSENT, |(version, _)| version));
            }
        } else if self.records.writes(&key) {
            return Err(InvalidField::new("protocol_port", port, "a different port for each listener").into());
        } else if let Some((_, holder)) = holder {
            // Another project's listener is not found under this key.
            let owner_key = keys::object(Kind::Listener, self.project, holder.listener);
            let owner = self.current::<ListenerRecord>(&owner_key).await?;
            let listener = owner.map(|owner| name_or_id(&owner.name, holder.listener));
            return Err(EditError::PortTaken { port, address, listener });
        } else if listener.protocol == ListenerProtocol::Udp {
            if port == VXLAN_PORT && !self.privileges.is_operator {
                return Err(InvalidField::new(
                    "protocol_port",
                    port,
                    "a port that the nodes' tunnels do not use",
                )
                .into());
            }
        } else if !is_web_port(port) {
            let prefix = keys::shared_port(address, port);
            let project_prefix = format!("{prefix}{}/", self.project);
            let sharers = self.records.keys_under(&prefix).await?;
            if sharers.iter().any(|key| !key.starts_with(&project_prefix)) {
                return Err(taken_by_other_project);
            }
            if sharers.is_empty() {
                self.records.require_empty_prefix(prefix);
            }
        }
        let record = PortRecord { project: self.project.to_owned(), listener: id };
        Ok(self.records.create(self.port_key(address, listener, id), &record)?)
    }

    /// Reallocates the port of a listener that gets its first host name or loses its last.
    pub(super) async fn update_port(
        &mut self,
        id: Uuid,
        before: &ListenerRecord,
        after: &ListenerRecord,
    ) -> Result<(), EditError> {
        if before.handling.host_names.is_empty() == after.handling.host_names.is_empty() {
            return Ok(());
        }
        let (version, balancer) = self.object::<BalancerRecord>(Kind::Balancer, after.balancer).await?;
        self.records.require_unchanged(keys::object(Kind::Balancer, self.project, after.balancer), version);
        self.take_port(balancer.address, after, id).await?;
        self.records.delete_unchecked(self.port_key(balancer.address, before, id));
        Ok(())
    }
}

fn ensure_standard_protocol(listener: &ListenerRecord) -> Result<(), InvalidField> {
    match (listener.port, listener.protocol) {
        (HTTP_PORT, ListenerProtocol::TerminatedHttps) | (HTTPS_PORT, ListenerProtocol::Http) => {
            let accepted = "80 for HTTP, 443 for HTTPS, or another port, for a listener with host names";
            Err(InvalidField::new("protocol_port", listener.port, accepted))
        }
        _ => Ok(()),
    }
}
