//! The `NodeAccess` service: the operator's policy, and FiberLB's reports of its listeners and members.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use metadata_store::{Commit, MetadataStore as _, Record, Scan, Write, encode};
use photon_addresses::link::is_routable;
use photon_records::{declarations::dry_run, read, scan_all};
use photon_runtime::{Action, Resource};
use prismnet_proto::v1::{self, node_access_server::NodeAccess};
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{Api, Caller};
use crate::{
    editor::{ACCESS_ENTRIES_MAX, EditError, UpdateAccess},
    metadata::{
        isolation::{AccessRecord, BalancersRecord, Exception},
        keys::{self, Kind},
        records::RemoteRecord,
    },
    spec::{self, InvalidField, quoted, validate_len},
};

/// The destination that stands for all addresses of all nodes.
const NODES: &str = "nodes";
const REPORT_ENTRIES_MAX: usize = 65_536;
const NODE_BYTES_MAX: usize = 255;
const UPLINK_INTERFACES_MAX: usize = 16;
/// `IFNAMSIZ` without the terminating NUL.
const INTERFACE_BYTES_MAX: usize = 15;
/// How long a deletion waits for FiberLB to report that the last member is gone.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Api {
    /// Refuses to delete a subnet, or its network, while load balancers have members at its addresses.
    ///
    /// No commit spans both services. A member that is created at the same moment reaches nothing, because
    /// the hosts' port stays in its network.
    pub(super) async fn ensure_no_members(
        &self,
        kind: Kind,
        project: &str,
        id: Uuid,
    ) -> Result<(), EditError> {
        if self.editor.owning_project(id).await?.as_deref() != Some(project) {
            return Ok(());
        }
        let subnets = if kind == Kind::Network { self.editor.subnet_ids(id).await? } else { vec![id] };
        let scan = Scan::under(keys::balancers(""));
        let deadline = Instant::now() + REPORT_TIMEOUT;
        loop {
            let reports: Vec<BalancersRecord> = scan_all(self.editor.store(), &scan, Record::decode).await?;
            let newest = reports.into_iter().max_by_key(|report| report.version).unwrap_or_default();
            if !subnets.iter().any(|subnet| newest.subnets.contains(subnet))
                || dry_run::skips("whether a load balancer still has members in the subnet")
            {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(EditError::InUse {
                    kind,
                    by: "a load balancer's member".to_owned(),
                    user: String::new(),
                });
            }
            sleep(REPORT_POLL_INTERVAL).await;
        }
    }

    /// Marks the results whose address and port lead to the caller's own listeners. Webhooks may use those.
    pub(super) async fn mark_own_listeners(
        &self,
        caller: &Caller,
        queries: &[v1::MemberQuery],
        members: &mut [v1::ResolvedMember],
    ) -> Result<(), EditError> {
        if !queries.iter().any(|query| listener_destination(query).is_some()) {
            return Ok(());
        }
        let (_, mut state) = self.editor.access().await?;
        let scan = Scan::under(keys::balancers(""));
        let reports: Vec<(String, BalancersRecord)> =
            scan_all(self.editor.store(), &scan, |report| Ok((report.key.clone(), report.decode()?))).await?;
        state.balancers = reports.into_iter().collect();
        for (query, member) in queries.iter().zip(members) {
            member.is_own_listener = listener_destination(query)
                .is_some_and(|destination| state.is_own_listener(caller.project(), destination));
        }
        Ok(())
    }

    async fn access_policy(&self) -> Result<Response<v1::AccessPolicy>, Status> {
        let (version, state) = self.editor.access().await.map_err(EditError::from)?;
        let exceptions = state.policy.exceptions.iter().map(|exception| v1::AccessException {
            destination: exception.destination.map_or_else(|| NODES.to_owned(), |prefix| prefix.to_string()),
            protocol: exception.protocol.map(u32::from),
            port_range_min: exception.first_port.map(u32::from),
            port_range_max: exception.last_port.map(u32::from),
            project: exception.project.as_ref().map(|id| self.projects.name(id)).unwrap_or_default(),
        });
        let uplinks = state.hosts.iter().filter_map(|(key, host)| {
            let node = key.strip_prefix(keys::HOSTS)?;
            let reported = &host.links.as_ref()?.exposure.uplinks;
            let interfaces = state.policy.uplinks.get(node).unwrap_or(reported);
            let uplink =
                v1::NodeUplink { node: node.to_owned(), interfaces: interfaces.iter().cloned().collect() };
            (!interfaces.is_empty()).then_some(uplink)
        });
        Ok(Response::new(v1::AccessPolicy {
            storage_closed: state.policy.closes_storage,
            storage_servers: state.storage_servers().iter().map(ToString::to_string).collect(),
            uplinks: uplinks.collect(),
            closed: state.policy.is_closed,
            exceptions: exceptions.collect(),
            blocked_prefixes: state.policy.blocked.iter().map(ToString::to_string).collect(),
            node_networks: state.node_networks().iter().map(ToString::to_string).collect(),
            version: version.0,
        }))
    }

    async fn access_entries(
        &self,
        caller: &Caller,
        exceptions: &[v1::AccessException],
        blocked: &[String],
        is_removal: bool,
    ) -> Result<AccessRecord, Status> {
        let mut entries = AccessRecord::default();
        for prefix in
            validate_len("blocked_prefixes", blocked, ACCESS_ENTRIES_MAX).map_err(EditError::from)?
        {
            let prefix = spec::parse_prefix("blocked_prefixes", prefix).map_err(EditError::from)?;
            entries.blocked.insert(prefix.trunc());
        }
        for request in validate_len("exceptions", exceptions, ACCESS_ENTRIES_MAX).map_err(EditError::from)? {
            let project = match request.project.as_str() {
                "" => None,
                // The project may have been deleted.
                id if is_removal && Uuid::try_parse(id).is_ok() => Some(id.to_owned()),
                name => Some(self.projects.resolve(caller, name).await?),
            };
            entries.exceptions.insert(parse_exception(request, project).map_err(EditError::from)?);
        }
        Ok(entries)
    }
}

/// Returns the address and port of a query that asks for the owner of a listener.
fn listener_destination(query: &v1::MemberQuery) -> Option<SocketAddr> {
    let is_bare = query.port.is_empty() && query.subnet.is_empty() && query.protocol == 0;
    let port = u16::try_from(query.protocol_port).ok().filter(|port| is_bare && *port != 0)?;
    Some(SocketAddr::new(query.address.parse().ok()?, port))
}

fn parse_uplink(uplink: &v1::NodeUplink) -> Result<(String, BTreeSet<String>), InvalidField> {
    let field = "uplink.interfaces";
    let interfaces = validate_len(field, &uplink.interfaces, UPLINK_INTERFACES_MAX)?;
    if interfaces.is_empty() {
        return Err(InvalidField::new(field, "none", "at least one interface"));
    }
    for name in interfaces {
        let is_forbidden =
            |letter: char| letter.is_whitespace() || letter.is_control() || "/:".contains(letter);
        if !(1..=INTERFACE_BYTES_MAX).contains(&name.len()) || name.contains(is_forbidden) {
            return Err(InvalidField::new(field, quoted(name), "the name of an interface, such as eth0"));
        }
    }
    Ok((uplink.node.clone(), interfaces.iter().cloned().collect()))
}

fn parse_exception(
    request: &v1::AccessException,
    project: Option<String>,
) -> Result<Exception, InvalidField> {
    let destination = match request.destination.as_str() {
        NODES => None,
        prefix => Some(spec::parse_prefix("destination", prefix)?.trunc()),
    };
    let v1::AccessException { protocol, port_range_min, port_range_max, .. } = *request;
    let mut rule = v1::RuleSpec { protocol, port_range_min, port_range_max, ..v1::RuleSpec::default() };
    if protocol == Some(58) {
        rule.set_ethertype(v1::EtherType::Ipv6);
    }
    let rule = spec::rule(&rule, destination.map_or(RemoteRecord::Anybody, RemoteRecord::Prefix))?;
    Ok(Exception {
        destination,
        protocol: rule.protocol,
        first_port: rule.first_port,
        last_port: rule.last_port,
        project,
    })
}

fn parse_balancers_report(report: &v1::ReportBalancersRequest) -> Result<BalancersRecord, InvalidField> {
    if report.node.is_empty() || report.node.len() > NODE_BYTES_MAX || report.node.contains('/') {
        return Err(InvalidField::new("node", quoted(&report.node), "a node's name"));
    }
    let parse = |text: &str| -> Result<IpAddr, InvalidField> {
        text.parse().map_err(|_error| InvalidField::new("address", quoted(text), "an IP address"))
    };
    let mut record = BalancersRecord { version: report.version, ..BalancersRecord::default() };
    for address in validate_len("addresses", &report.addresses, REPORT_ENTRIES_MAX)? {
        record.addresses.insert(parse(address)?);
    }
    for listener in validate_len("listeners", &report.listeners, REPORT_ENTRIES_MAX)? {
        let service = u8::try_from(listener.protocol).ok().zip(u16::try_from(listener.port).ok());
        let service = service
            .ok_or_else(|| InvalidField::new("listeners", listener.port, "an IP protocol and a port"))?;
        match listener.address.as_str() {
            "" => record.wildcard.insert(service),
            address => record.listeners.entry(parse(address)?).or_default().insert(service),
        };
        if let (6, port) = service
            && !listener.project_id.is_empty()
        {
            let address = match listener.address.as_str() {
                "" => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
                address => parse(address)?,
            };
            record.owners.insert(SocketAddr::new(address, port), listener.project_id.clone());
        }
    }
    for id in validate_len("subnet_ids", &report.subnet_ids, REPORT_ENTRIES_MAX)? {
        let id = id.parse().map_err(|_error| InvalidField::new("subnet_ids", quoted(id), "an ID"))?;
        record.subnets.insert(id);
    }
    record.addresses.retain(|address| is_routable(*address) && *address != prismnet_proto::hosts::NAT_HOST);
    record.listeners.retain(|address, _| is_routable(*address));
    record.owners.retain(|socket, _| is_routable(socket.ip()));
    Ok(record)
}

#[tonic::async_trait]
impl NodeAccess for Api {
    async fn get_access_policy(
        &self,
        request: Request<v1::GetAccessPolicyRequest>,
    ) -> Result<Response<v1::AccessPolicy>, Status> {
        Caller::admit_operator(&request, Action::Read)?;
        self.access_policy().await
    }

    async fn update_access_policy(
        &self,
        request: Request<v1::UpdateAccessPolicyRequest>,
    ) -> Result<Response<v1::AccessPolicy>, Status> {
        let caller = Caller::admit_operator(&request, Action::Admin)?;
        let request = request.into_inner();
        let change = UpdateAccess {
            is_closed: request.closed,
            closes_storage: request.storage_closed,
            uplink: request.uplink.as_ref().map(parse_uplink).transpose().map_err(EditError::from)?,
            add: self
                .access_entries(&caller, &request.add_exceptions, &request.add_blocked_prefixes, false)
                .await?,
            remove: self
                .access_entries(&caller, &request.remove_exceptions, &request.remove_blocked_prefixes, true)
                .await?,
        };
        // Once there is a policy, a node that is down must not keep the operator from changing it.
        let stored =
            read::<AccessRecord>(self.editor.store(), keys::ACCESS).await.map_err(EditError::from)?;
        if stored.is_none() {
            self.isolation.require("a policy for node access").await?;
        }
        let (_, policy) = stored.unwrap_or_default();
        if change.closes_storage == Some(true) && !policy.closes_storage {
            self.lan_networks.require("closing storage servers").await?;
        }
        if change.uplink.is_some() && policy.uplinks.is_empty() {
            self.lan_networks.require("setting an uplink").await?;
        }
        self.editor.edit(caller.project(), &caller.author(), &change).await?;
        self.access_policy().await
    }

    async fn report_balancers(
        &self,
        request: Request<v1::ReportBalancersRequest>,
    ) -> Result<Response<v1::ReportBalancersResponse>, Status> {
        Caller::admit_to(&request, Action::Write, &Resource::Namespace("fiberlb"))?;
        let record = parse_balancers_report(request.get_ref()).map_err(EditError::from)?;
        let key = keys::balancers(&request.get_ref().node);
        let store = self.editor.store();
        let stored = read::<BalancersRecord>(store, &key).await.map_err(EditError::from)?;
        if stored.is_none_or(|(_, stored)| stored != record) {
            let writes = vec![Write::Put { key, value: encode(&record).map_err(EditError::from)? }];
            store.commit(Commit { writes, ..Commit::default() }).await.map_err(EditError::from)?;
        }
        let forwards = self.forwards_of(&request.get_ref().node).await?;
        Ok(Response::new(v1::ReportBalancersResponse { forwards }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uplink_needs_valid_interface_names() {
        let parse = |names: &[&str]| {
            let interfaces = names.iter().map(|name| (*name).to_owned()).collect();
            parse_uplink(&v1::NodeUplink { node: "n1".to_owned(), interfaces })
        };
        assert_eq!(parse(&["eth0", "bond0.7", "eth0"]).unwrap().1.len(), 2);
        assert!(parse(&[]).is_err());
        for name in ["", "a b", "a\nb", "a/b", "sixteen-bytes-ab"] {
            assert!(parse(&[name]).is_err(), "{name:?}");
        }
    }

    #[test]
    fn report_keeps_the_owners_of_tcp_ports() {
        let listener = |protocol, port, project: &str| v1::BoundListener {
            address: String::new(),
            protocol,
            port,
            project_id: project.to_owned(),
        };
        let listeners = vec![listener(6, 8080, "shop"), listener(17, 8080, "bank"), listener(6, 443, "")];
        let report = v1::ReportBalancersRequest { node: "n1".to_owned(), listeners, ..Default::default() };
        let record = parse_balancers_report(&report).unwrap();
        let owners: Vec<_> =
            record.owners.iter().map(|(socket, owner)| format!("{socket} {owner}")).collect();
        assert_eq!(owners, ["[::]:8080 shop"]);
        let stored = encode(&record).unwrap();
        assert_eq!(metadata_store::decode::<BalancersRecord>("key", &stored).unwrap(), record);
    }
}
