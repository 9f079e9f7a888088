//! `photon lb create`, `list`, `update` and `delete`: load balancers as wholes.

use std::net::IpAddr;

use anyhow::Result;
use clap::{Args, builder::NonEmptyStringValueParser};
use fiberlb_proto::v1::{
    CreateLoadBalancerRequest, DeleteLoadBalancerRequest, ListLoadBalancersRequest, LoadBalancer,
    LoadBalancerSpec, PoolSpec, SessionPersistence, UpdateLoadBalancerRequest,
};
use photon_runtime::{
    operator::{Alone, confirm},
    output::Row,
};
use serde::Serialize;
use tonic::Code;

use super::{
    Session, Unserved, all, answer,
    change::{Change, Naming, State, Terms, Wait},
    check::CheckArgs,
    clients::{WebOptions, persistence},
    https::Identity,
    listener,
    parse::{self, Port},
    pool::Algorithm,
    rows::BalancerRow,
    show,
    streams::{self, Introduction, Speech},
    target::{self, Target},
    tls::Members,
};
use crate::outcome::report;

/// Specification of a load balancer.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Name of the load balancer and its pool.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Port to listen on, e.g. 80. Repeatable or comma-separated.
    #[arg(
        long,
        value_name = "PORT[/http|/https|/tcp|/udp]",
        value_parser = parse::port,
        value_delimiter = ',',
        required = true
    )]
    listen: Vec<Port>,
    #[command(flatten)]
    identity: Identity,
    /// Backend server, as IP:PORT or HOST:PORT, or guests: instance:NAME:PORT, port:NAME:PORT, group:NAME:PORT, ADDRESS:PORT@SUBNET.
    /// Repeatable or comma-separated.
    #[arg(long = "member", value_name = "ADDRESS:PORT", value_parser = Target::parse, value_delimiter = ',')]
    members: Vec<Target>,
    /// Listen only on this address. Default: all addresses of every node.
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Allocate a virtual IP from this pool; it fails over between nodes.
    #[arg(long, value_name = "NAME", conflicts_with = "address")]
    address_pool: Option<String>,
    /// Allocate an address in this `photon net` subnet, reachable by its guests: --address, or any free one.
    #[arg(long, value_name = "SUBNET", conflicts_with = "address_pool")]
    subnet: Option<String>,
    /// Name in a `photon dns` zone; its records track the load balancer's addresses. Operators only.
    #[arg(long, value_name = "NAME")]
    dns_name: Option<String>,
    /// Backend protocol. Default: udp for UDP ports, tcp if all other ports are TCP, otherwise http.
    #[arg(long, value_enum, ignore_case = true)]
    protocol: Option<Speech>,
    /// Balancing algorithm. Default: round-robin; source-ip-port for UDP.
    #[arg(long, value_enum, ignore_case = true)]
    algorithm: Option<Algorithm>,
    /// Session persistence: by FiberLB cookie (cookie), combined with an application cookie (app-cookie:JSESSIONID), or by client address
    /// (source-ip). Default: none.
    #[arg(long, value_name = "HOW", value_parser = persistence)]
    persistence: Option<SessionPersistence>,
    /// Log each HTTP request or TCP connection; see `photon lb logs`.
    #[arg(long)]
    access_log: bool,
    #[command(flatten)]
    web: WebOptions,
    #[command(flatten)]
    introduction: Introduction,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten, next_help_heading = "Health checks")]
    check: CheckArgs,
    #[command(flatten, next_help_heading = "TLS with members")]
    tls: Members,
}

/// Changes to a load balancer.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Load balancer name or ID.
    balancer: String,
    /// Name in a `photon dns` zone; its records track the load balancer's addresses. An empty string clears it. Operators only.
    #[arg(long, value_name = "NAME")]
    dns_name: Option<String>,
    #[command(flatten)]
    change: Change,
}

/// Which load balancer goes, and with what.
#[derive(Debug, Args)]
pub(super) struct Delete {
    /// Load balancer name or ID.
    balancer: String,
    /// Delete its listeners, pools and members as well.
    #[arg(long, short = 'r', alias = "recursive")]
    cascade: bool,
    /// Skip confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    terms: Terms,
}

/// A load balancer, and where it listens.
#[derive(Debug, Serialize)]
struct Listed {
    #[serde(flatten)]
    balancer: BalancerRow,
    protocol_ports: Vec<u32>,
}

impl Row for Listed {
    const COLUMNS: &'static [&'static str] =
        &["LOAD BALANCER", "PROJECT", "ADDRESS", "PORTS", "STATE", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        let (mut cells, ports) = (self.balancer.cells(), self.protocol_ports.iter().map(ToString::to_string));
        cells.insert(3, ports.collect::<Vec<_>>().join(", "));
        cells
    }
}

impl Create {
    /// All in one request. Listeners are named after the load balancer and their ports, so that commands can name them.
    fn spec(self) -> Result<LoadBalancerSpec> {
        let Self {
            name,
            listen,
            identity,
            members,
            address,
            address_pool,
            protocol,
            algorithm,
            persistence,
            check,
            introduction,
            tls,
            ..
        } = self;
        let mut listeners: Vec<_> =
            listen.iter().map(|port| streams::listener(*port, &name, &listen)).collect();
        let certificate = identity.apply(&name, &listen, &mut listeners)?;
        // UDP has no access log. With UDP ports alone, the server says so.
        let is_all_udp = listen.iter().all(|port| port.is_udp());
        for (port, listener) in listen.iter().zip(&mut listeners) {
            self.web.apply(listener);
            listener.access_log = self.access_log.then_some(is_all_udp || !port.is_udp());
        }
        let pool = PoolSpec {
            name: Some(name.clone()),
            lb_algorithm: Algorithm::number(algorithm),
            fail_open: check.fail_open,
            close_on_down: check.close_on_down,
            health_monitor: Some(check.spec()),
            session_persistence: persistence,
            proxy_protocol: introduction.number(),
            tls: tls.spec(),
            ..target::pool(&members)
        };
        Ok(LoadBalancerSpec {
            listeners,
            pools: streams::pools(pool, protocol, &listen),
            certificates: certificate.into_iter().collect(),
            vip_address: address.map(|address| address.to_string()),
            address_pool: address_pool.unwrap_or_default(),
            vip_subnet: self.subnet.unwrap_or_default(),
            dns_name: self.dns_name,
            name: Some(name),
            ..LoadBalancerSpec::default()
        })
    }
}

/// Creates a load balancer and shows what the machines make of it.
///
/// # Errors
/// The call's status, or [`Unserved`] when clients do not reach it everywhere.
pub(super) async fn create(wanted: Create, session: &Session) -> Result<()> {
    let ports: Vec<String> = wanted.listen.iter().map(ToString::to_string).collect();
    parse::once(&ports)?;
    parse::once(&wanted.members)?;
    let wait = Wait { no_wait: wanted.wait.no_wait };
    wanted.web.ensure_supported(session).await?;
    let is_ordered = wanted.identity.is_ordered();
    submit(wanted.spec()?, is_ordered, wait, session).await
}

/// Has FiberLB create a load balancer, and waits for its listeners and for a certificate that `is_ordered`.
pub(super) async fn submit(
    spec: LoadBalancerSpec,
    is_ordered: bool,
    wait: Wait,
    session: &Session,
) -> Result<()> {
    let (name, project, spec) = (spec.name().to_owned(), session.project(), Some(spec));
    let request = CreateLoadBalancerRequest { project, spec, no_wait: wait.no_wait };
    let created = session.client.load_balancers().create_load_balancer(session.request(request)).await;
    let has_certificate = created.as_ref().is_err_and(|status| {
        status.code() == Code::AlreadyExists && status.message().contains("has a certificate")
    });
    let next = if has_certificate { "; to use the existing certificate: --certificate NAME" } else { "" };
    let created = answer(created, || format!("load balancer {name} was not created{next}"))?;
    if wait.no_wait {
        return show::run(&created.id, session).await;
    }
    session.until_served(created.version, &wait).await?;
    let issued = if is_ordered { session.until_issued(&name, "").await?.1 } else { Ok(()) };
    let shown = session.first_status(&created.id).await?;
    shown.print(session.output)?;
    match shown.refusal() {
        Some(why) => Err(Unserved(format!("load balancer {name} was created, but {why}")).into()),
        None => issued,
    }
}

pub(super) async fn all_of(session: &Session) -> Result<Vec<LoadBalancer>> {
    all(async |page_token| {
        let request = ListLoadBalancersRequest { project: session.project(), page_size: 0, page_token };
        let listed = session.client.load_balancers().list_load_balancers(session.request(request)).await;
        let page = answer(listed, || "the load balancers cannot be listed".to_owned())?;
        Ok((page.load_balancers, page.next_page_token))
    })
    .await
}

/// Lists load balancers with their ports.
pub(super) async fn list(session: &Session) -> Result<()> {
    let balancers = all_of(session).await?;
    let listeners = listener::all_of(session, "").await?;
    let row = |balancer: LoadBalancer| {
        let balancer = BalancerRow::from(balancer);
        let own = listeners.iter().filter(|listener| listener.load_balancer_id == balancer.id);
        let protocol_ports = own.map(|listener| listener.protocol_port).collect();
        Listed { balancer, protocol_ports }
    };
    Ok(session.output.rows(&balancers.into_iter().map(row).collect::<Vec<_>>())?)
}

/// Changes a load balancer.
///
/// # Errors
/// As above.
pub(super) async fn update(Update { balancer, dns_name, change }: Update, session: &Session) -> Result<()> {
    let Change { naming: Naming { name, description }, state, terms } = change;
    let admin_state_up = state.map(State::admin_state_up);
    let spec =
        LoadBalancerSpec { name, description, admin_state_up, dns_name, ..LoadBalancerSpec::default() };
    let request = UpdateLoadBalancerRequest {
        project: session.project(),
        load_balancer: balancer.clone(),
        spec: Some(spec),
        expected_version: terms.if_version,
    };
    let updated = session.client.load_balancers().update_load_balancer(session.request(request)).await;
    let updated = answer(updated, || format!("load balancer {balancer} was not changed"))?;
    session.until_served(updated.version, &terms.wait).await?;
    let id = updated.id.clone();
    session.output.row(&BalancerRow::from(updated))?;
    session.ensure_read(&id, &terms.wait).await
}

/// Deletes a load balancer, and waits until no machine serves it.
///
/// # Errors
/// As above, and when the person has thought better of it.
pub(super) async fn delete(delete: Delete, session: &Session) -> Result<()> {
    let Delete { balancer, cascade, yes, terms } = delete;
    let with = if cascade { " with its listeners, pools and members" } else { "" };
    confirm(&format!("This deletes load balancer {balancer}{with}."), yes, Alone::Done)?;
    let request = DeleteLoadBalancerRequest {
        project: session.project(),
        load_balancer: balancer.clone(),
        expected_version: terms.if_version,
        cascade,
    };
    let deleted = session.client.load_balancers().delete_load_balancer(session.request(request)).await;
    let is_used = deleted.as_ref().is_err_and(|status| status.code() == Code::FailedPrecondition);
    let deleted = answer(deleted, || match is_used {
        true => {
            let next = session.command(&["delete", &balancer, "--cascade"]);
            format!("load balancer {balancer} was not deleted; to delete its listeners and pools too: {next}")
        }
        false => format!("load balancer {balancer} was not deleted"),
    })?;
    session.until_served(deleted.version, &terms.wait).await?;
    Ok(report(&format!("deleted {balancer}"))?)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Typed {
        #[command(flatten)]
        create: Create,
    }

    #[test]
    fn load_balancer_is_one_request_whose_parts_have_names() {
        let words = "create web --listen 80,8080/http --member 10.0.0.5:8080 --check http:/health";
        let spec = Typed::parse_from(words.split(' ')).create.spec().unwrap();
        let names: Vec<_> = spec.listeners.iter().filter_map(|listener| listener.name.as_deref()).collect();
        assert_eq!(names, ["web-80", "web-8080"]);
        let [pool] = &spec.pools[..] else { panic!("{spec:?}") };
        assert!(spec.listeners.iter().all(|listener| listener.default_pool == pool.name));
        assert_eq!(pool.health_monitor.as_ref().unwrap().url_path.as_deref(), Some("/health"));
        assert_eq!(pool.members[0].address.as_deref(), Some("10.0.0.5"));
    }
}
