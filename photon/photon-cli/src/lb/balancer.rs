//! `photon lb create`, `list`, `update` and `delete`.

use std::net::IpAddr;

use anyhow::Result;
use clap::{Args, builder::NonEmptyStringValueParser};
use fiberlb_proto::v1::{
    CreateLoadBalancerRequest, DeleteLoadBalancerRequest, ListLoadBalancersRequest, LoadBalancer,
    LoadBalancerSpec, PoolSpec, SessionPersistence, UpdateLoadBalancerRequest,
};
use photon_runtime::{
    advice::Reason,
    operator::NonInteractive,
    output::{Row, remark},
};
use serde::Serialize;
use tonic::{Code, Response, Status};

use super::{
    NotApplied, Session,
    change::{Change, NameArgs, State, Wait, WriteOptions},
    check::CheckArgs,
    check_response,
    client_options::{WebOptions, persistence},
    collect_pages,
    https::Identity,
    listener,
    parse::{self, Port},
    pool::Algorithm,
    rows::BalancerRow,
    show,
    target::{self, Target},
    tls::PoolTlsArgs,
    transport::{self, BackendProtocol, ProxyProtocolArgs},
};
use crate::{outcome::report, question::confirm};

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
    /// Backend server, as IP:PORT or HOST:PORT, or guests: instance:NAME:PORT, port:NAME:PORT,
    /// group:NAME:PORT, ADDRESS:PORT@SUBNET. Repeatable or comma-separated. Or bucket:NAME for static files.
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
    /// Name in a `photon dns` zone; its records track the load balancer's addresses. Only operators can use
    /// another project's zone.
    #[arg(long, value_name = "NAME")]
    dns_name: Option<String>,
    /// Replace the A, AAAA and CNAME records that the DNS name has, without a gap.
    #[arg(long, requires = "dns_name")]
    replace_dns_records: bool,
    /// Backend protocol. Default: udp for UDP ports, tcp if all other ports are TCP, otherwise http.
    #[arg(long, value_enum, ignore_case = true)]
    protocol: Option<BackendProtocol>,
    /// Balancing algorithm. Default: round-robin; source-ip-port for UDP.
    #[arg(long, value_enum, ignore_case = true)]
    algorithm: Option<Algorithm>,
    /// Session persistence: by FiberLB cookie (cookie), combined with an application cookie
    /// (app-cookie:JSESSIONID), or by client address (source-ip). Default: none.
    #[arg(long, value_name = "MODE", value_parser = persistence)]
    persistence: Option<SessionPersistence>,
    /// Log each HTTP request or TCP connection; see `photon lb logs`.
    #[arg(long)]
    access_log: bool,
    #[command(flatten)]
    web: WebOptions,
    #[command(flatten)]
    proxy_protocol: ProxyProtocolArgs,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten, next_help_heading = "Health checks")]
    check: CheckArgs,
    #[command(flatten, next_help_heading = "TLS with members")]
    tls: PoolTlsArgs,
}

/// Changes to a load balancer.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Load balancer name or ID.
    balancer: String,
    /// Name in a `photon dns` zone; its records track the load balancer's addresses. An empty string clears
    /// it. Only operators can use another project's zone.
    #[arg(long, value_name = "NAME")]
    dns_name: Option<String>,
    /// Replace the A, AAAA and CNAME records that the DNS name has, without a gap.
    #[arg(long, requires = "dns_name")]
    replace_dns_records: bool,
    #[command(flatten)]
    change: Change,
}

/// Arguments of `photon lb delete`.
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
    write_options: WriteOptions,
}

/// A row of `photon lb list`: a load balancer and its listener ports.
#[derive(Debug, Serialize)]
struct BalancerListRow {
    #[serde(flatten)]
    balancer: BalancerRow,
    protocol_ports: Vec<u32>,
}

impl Row for BalancerListRow {
    const COLUMNS: &'static [&'static str] =
        &["LOAD BALANCER", "PROJECT", "ADDRESS", "PORTS", "STATE", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        let mut cells = self.balancer.cells();
        let ports = self.protocol_ports.iter().map(ToString::to_string);
        cells.insert(3, ports.collect::<Vec<_>>().join(", "));
        cells
    }
}

impl Create {
    /// Builds one spec for the load balancer and all its parts. Listeners are named `NAME-PORT`, so that
    /// later commands can refer to them.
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
            proxy_protocol,
            tls,
            ..
        } = self;
        let mut listeners: Vec<_> =
            listen.iter().map(|port| transport::listener_spec(*port, &name, &listen)).collect();
        let certificate = identity.apply(&name, &listen, &mut listeners)?;
        // UDP has no access log. If all ports are UDP, pass the option on so that the server rejects it.
        let is_all_udp = listen.iter().all(|port| port.is_udp());
        for (port, listener) in listen.iter().zip(&mut listeners) {
            self.web.apply(listener);
            listener.access_log = self.access_log.then_some(is_all_udp || !port.is_udp());
        }
        let pool = PoolSpec {
            name: Some(name.clone()),
            lb_algorithm: Algorithm::to_proto(algorithm),
            fail_open: check.fail_open,
            close_on_down: check.close_on_down,
            health_monitor: Some(check.spec()),
            session_persistence: persistence,
            proxy_protocol: proxy_protocol.to_proto(),
            tls: tls.spec(),
            ..target::pool(&members)
        };
        Ok(LoadBalancerSpec {
            listeners,
            pools: transport::pool_specs(pool, protocol, &listen),
            certificates: certificate.into_iter().collect(),
            vip_address: address.map(|address| address.to_string()),
            address_pool: address_pool.unwrap_or_default(),
            vip_subnet: self.subnet.unwrap_or_default(),
            dns_name: self.dns_name,
            replace_dns_records: self.replace_dns_records,
            name: Some(name),
            ..LoadBalancerSpec::default()
        })
    }
}

/// Creates a load balancer and prints its status. Fails with [`NotApplied`] if some node does not serve it.
pub(super) async fn create(args: Create, session: &Session) -> Result<()> {
    let ports: Vec<String> = args.listen.iter().map(ToString::to_string).collect();
    parse::ensure_unique(&ports)?;
    target::ensure_compatible(&args.members)?;
    if args.replace_dns_records || args.members.iter().any(|member| member.bucket().is_some()) {
        session.ensure_knows_site_settings("a bucket as a member, or replacing DNS records").await?;
    }
    let wait = Wait { no_wait: args.wait.no_wait };
    args.web.ensure_supported(session).await?;
    args.identity.challenge.ensure_supported(session).await?;
    let uses_acme = args.identity.uses_acme();
    submit(args.spec()?, uses_acme, wait, session).await
}

/// Creates a load balancer, and goes on as [`finish_creation`].
pub(super) async fn submit(
    spec: LoadBalancerSpec,
    uses_acme: bool,
    wait: Wait,
    session: &Session,
) -> Result<()> {
    let name = spec.name().to_owned();
    let request =
        CreateLoadBalancerRequest { project: session.project(), spec: Some(spec), no_wait: wait.no_wait };
    let response = session.client.load_balancers().create_load_balancer(session.request(request)).await;
    finish_creation(&name, response, uses_acme, wait, session).await
}

/// Waits for a new load balancer's listeners and, if `uses_acme`, for its certificate. Prints its status.
pub(super) async fn finish_creation(
    name: &str,
    response: Result<Response<LoadBalancer>, Status>,
    uses_acme: bool,
    wait: Wait,
    session: &Session,
) -> Result<()> {
    let has_certificate = response.as_ref().is_err_and(|status| Reason::CertificateExists.explains(status));
    let hint = if has_certificate { "; to use the existing certificate: --certificate NAME" } else { "" };
    let balancer = check_response(response, || format!("load balancer {name} was not created{hint}"))?;
    report_warnings(&balancer);
    if wait.no_wait {
        return show::run(&balancer.id, session).await;
    }
    session.wait_until_applied(balancer.version, &wait).await?;
    let issue_result = if uses_acme { session.wait_until_issued(name, "").await?.1 } else { Ok(()) };
    let overview = session.status_after_first_checks(&balancer.id).await?;
    overview.print(session.output)?;
    match overview.unserved_reason() {
        Some(reason) => Err(NotApplied(format!("load balancer {name} was created, but {reason}")).into()),
        None => issue_result,
    }
}

/// Prints the side effects of a change.
pub(super) fn report_warnings(balancer: &LoadBalancer) {
    for warning in &balancer.warnings {
        remark(&format!("warning: {warning}"));
    }
}

pub(super) async fn list_all(session: &Session) -> Result<Vec<LoadBalancer>> {
    collect_pages(async |page_token| {
        let request = ListLoadBalancersRequest { project: session.project(), page_size: 0, page_token };
        let response = session.client.load_balancers().list_load_balancers(session.request(request)).await;
        let page = check_response(response, || "the load balancers cannot be listed".to_owned())?;
        Ok((page.load_balancers, page.next_page_token))
    })
    .await
}

/// Lists load balancers with their ports.
pub(super) async fn list(session: &Session) -> Result<()> {
    let balancers = list_all(session).await?;
    let listeners = listener::list_all(session, "").await?;
    let row = |balancer: LoadBalancer| {
        let balancer = BalancerRow::from(balancer);
        let own_listeners = listeners.iter().filter(|listener| listener.load_balancer_id == balancer.id);
        let protocol_ports = own_listeners.map(|listener| listener.protocol_port).collect();
        BalancerListRow { balancer, protocol_ports }
    };
    Ok(session.output.rows(&balancers.into_iter().map(row).collect::<Vec<_>>())?)
}

/// Updates a load balancer and waits until the nodes have applied the change.
pub(super) async fn update(args: Update, session: &Session) -> Result<()> {
    let Update { balancer, dns_name, replace_dns_records, change } = args;
    let Change { naming: NameArgs { name, description }, state, write_options } = change;
    let admin_state_up = state.map(State::admin_state_up);
    let spec = LoadBalancerSpec {
        name,
        description,
        admin_state_up,
        dns_name,
        replace_dns_records,
        ..LoadBalancerSpec::default()
    };
    let request = UpdateLoadBalancerRequest {
        project: session.project(),
        load_balancer: balancer.clone(),
        spec: Some(spec),
        expected_version: write_options.if_version,
    };
    session.announce("LoadBalancers/UpdateLoadBalancer", &request).await;
    let response = session.client.load_balancers().update_load_balancer(session.request(request)).await;
    let updated_balancer = check_response(response, || format!("load balancer {balancer} was not changed"))?;
    report_warnings(&updated_balancer);
    session.wait_until_applied(updated_balancer.version, &write_options.wait).await?;
    let id = updated_balancer.id.clone();
    session.output.row(&BalancerRow::from(updated_balancer))?;
    session.ensure_nodes_support(&id, &write_options.wait).await
}

/// Deletes a load balancer after confirmation, and waits until no node serves it.
pub(super) async fn delete(delete: Delete, session: &Session) -> Result<()> {
    let Delete { balancer, cascade, yes, write_options } = delete;
    let scope = if cascade { " with its listeners, pools and members" } else { "" };
    confirm(&format!("This deletes load balancer {balancer}{scope}."), yes, NonInteractive::Done)?;
    let request = DeleteLoadBalancerRequest {
        project: session.project(),
        load_balancer: balancer.clone(),
        expected_version: write_options.if_version,
        cascade,
    };
    let response = session.client.load_balancers().delete_load_balancer(session.request(request)).await;
    let is_used = response.as_ref().is_err_and(|status| status.code() == Code::FailedPrecondition);
    let response = check_response(response, || match is_used {
        true => {
            let hint = session.command(&["delete", &balancer, "--cascade"]);
            format!("load balancer {balancer} was not deleted; to delete its listeners and pools too: {hint}")
        }
        false => format!("load balancer {balancer} was not deleted"),
    })?;
    session.wait_until_applied(response.version, &write_options.wait).await?;
    Ok(report(&format!("deleted {balancer}"))?)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        create: Create,
    }

    #[test]
    fn create_builds_one_spec_with_named_parts() {
        let command_line = "create web --listen 80,8080/http --member 10.0.0.5:8080 --check http:/health";
        let spec = TestCli::parse_from(command_line.split(' ')).create.spec().unwrap();
        let names: Vec<_> = spec.listeners.iter().filter_map(|listener| listener.name.as_deref()).collect();
        assert_eq!(names, ["web-80", "web-8080"]);
        let [pool] = &spec.pools[..] else { panic!("{spec:?}") };
        assert!(spec.listeners.iter().all(|listener| listener.default_pool == pool.name));
        assert_eq!(pool.health_monitor.as_ref().unwrap().url_path.as_deref(), Some("/health"));
        assert_eq!(pool.members[0].address.as_deref(), Some("10.0.0.5"));
    }
}
