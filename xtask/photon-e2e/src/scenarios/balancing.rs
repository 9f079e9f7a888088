//! Load balancer scenarios: members and nodes change behind one address without affecting clients.

mod acme;
mod addresses;
mod bgp;
mod changes;
mod clients;
mod failures;
mod flows;
mod framing;
mod guide;
mod hitless;
mod http2;
mod idle;
mod invalid_commands;
mod long_lived;
mod octavia;
mod old_kernel;
mod outages;
mod packets;
mod projects;
mod public_site;
mod rules;
mod scale;
mod slow;
mod streams;
mod takeover;
mod tls;
mod websockets;

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use tokio::net::TcpStream;

pub(super) use self::{
    acme::acme_certificate_is_issued_and_renewed_under_load,
    addresses::address_fails_over_within_a_second,
    bgp::bgp_router_spreads_clients_over_nodes,
    changes::no_request_fails_while_members_change_200_times,
    clients::Clients,
    failures::failed_members_are_detected_without_losing_requests,
    flows::flows_keep_their_members_when_another_is_removed,
    framing::forwarded_requests_have_unambiguous_framing,
    guide::load_balancer_guide_commands_work,
    hitless::{
        database_outage_and_process_replacement_are_hitless, thousand_changes_in_a_minute_are_hitless,
    },
    http2::http2_and_grpc_are_proxied,
    idle::{idle_connections_take_16_kib_each, idle_http2_connections_take_24_kib_each},
    invalid_commands::invalid_load_balancers_are_rejected_without_changes,
    octavia::{octavia_cookbook_commands_work, octavia_tempest_tests_pass},
    old_kernel::oldest_kernel_accepts_the_balancing_program,
    outages::load_is_balanced_while_the_database_and_the_api_restart,
    packets::kernel_balances_packets_without_the_process,
    projects::load_balancers_belong_to_their_project,
    public_site::{
        acme_dns_01_validates_private_and_aliased_names,
        acme_http_01_passes_redirects_rules_and_shared_ports,
        basic_auth_and_body_limits_hold_under_a_password_flood, bucket_is_served_as_a_site,
        forward_auth_cannot_be_bypassed, forwarded_port_refuses_or_reports_a_listener,
        host_names_logs_and_reloads_work_on_two_nodes, project_file_changes_a_site_in_place,
        public_site_has_a_wildcard_certificate_rewrites_and_an_access_log, site_options_change_under_load,
        site_stays_up_through_ordinary_changes, virtual_ips_follow_cards_joins_and_ranges,
    },
    rules::policies_route_requests_and_sessions_persist,
    scale::ten_thousand_members_are_applied_within_a_second,
    slow::slow_clients_use_bounded_memory_and_do_not_block_others,
    streams::tcp_and_udp_are_forwarded_unchanged,
    takeover::{
        balancer_takeover_is_hitless, balancer_takeover_is_hitless_with_embedded_store, takeovers,
        wait_for_clean_exit,
    },
    tls::certificates_are_selected_by_sni_and_rotated_live,
    websockets::{
        autobahn_large_and_compressed_verdicts_match, autobahn_verdicts_match_through_load_balancer,
    },
};
use super::{Run, print_note};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::{Process, output},
    wait::wait_for,
};

/// The name of the load balancer and of its pool.
pub(super) const NAME: &str = "web";
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// The time allowed for a member's health to be detected and reported by the node.
const STATUS_TIMEOUT: Duration = Duration::from_secs(15);

/// A backend process that responds with its name.
pub(super) struct Member {
    name: &'static str,
    /// Address and port.
    pub(super) address: String,
    log: PathBuf,
    process: Process,
}

impl Member {
    /// Starts a member and waits until it accepts connections at `address`.
    pub(super) async fn start(dir: &Path, name: &'static str, address: String) -> Result<Self> {
        let log = dir.join(format!("{name}.log"));
        let process = spawn_member(&address, name, &log)?;
        let is_listening = async || TcpStream::connect(&address).await.ok().map(drop);
        wait_for("a member to listen", START_TIMEOUT, is_listening)
            .await
            .with_context(|| process.log_tail())?;
        Ok(Self { name, address, log, process })
    }

    fn restart(&mut self) -> Result<()> {
        self.process = spawn_member(&self.address, self.name, &self.log)?;
        Ok(())
    }
}

fn spawn_member(address: &str, name: &str, log: &Path) -> Result<Process> {
    let current_exe = std::env::current_exe()?.display().to_string();
    Process::start(&current_exe, &["http-member", address, name], log)
}

/// Starts one member per name on loopback.
pub(super) async fn start_members(dir: &Path, names: &[&'static str]) -> Result<Vec<Member>> {
    let mut members = Vec::new();
    for (&name, port) in names.iter().zip(ports::free(names.len())?) {
        members.push(Member::start(dir, name, format!("127.0.0.1:{port}")).await?);
    }
    Ok(members)
}

/// Creates a load balancer, checks that all members are up, and returns its port.
pub(super) fn create(cloud: &Cloud, members: &[Member]) -> Result<u16> {
    let port = ports::free(1)?[0];
    let listen = port.to_string();
    #[rustfmt::skip]
    let mut args = vec![
        "lb", "create", NAME, "--listen", &listen,
        "--check-interval-ms", "200", "--check-rise", "1", "--check-fall", "2",
    ];
    args.extend(members.iter().flat_map(|member| ["--member", member.address.as_str()]));
    let status = cloud.photon(&args)?;
    for member in members {
        ensure!(shows_member(&status, &member.address, "yes", "up"), "{} is not up: {status}", member.name);
    }
    Ok(port)
}

/// Whether the CLI's status table has a row for `address` with these traffic and state columns.
fn shows_member(status: &str, address: &str, traffic: &str, state: &str) -> bool {
    let mut lines = status.lines().filter(|line| line.starts_with(address));
    lines.any(|line| line.contains(&format!(" {traffic} ")) && line.contains(state))
}

/// Waits until `photon lb show` reports the given status for a member.
async fn wait_for_member_status(cloud: &Cloud, member: &Member, traffic: &str, state: &str) -> Result<()> {
    let show = || cloud.photon(&["lb", "show", NAME]);
    let has_status = async || shows_member(&show().ok()?, &member.address, traffic, state).then_some(());
    let result = wait_for("photon lb show to report the member's status", STATUS_TIMEOUT, has_status).await;
    result.with_context(|| format!("{} is not {state:?}, but {:?}", member.name, show()))
}

/// Uses the embedded metadata store.
pub(super) async fn dead_member_is_skipped_until_it_recovers(run: Run) -> Result<()> {
    kill_and_restart_member(run, Backend::Embedded).await
}

/// Uses FlareDB as the metadata store.
pub(super) async fn dead_member_is_skipped_until_it_recovers_over_flaredb(run: Run) -> Result<()> {
    kill_and_restart_member(run, Backend::Flaredb).await
}

/// Kills and restarts a member under load. Every request must succeed.
async fn kill_and_restart_member(run: Run, backend: Backend) -> Result<()> {
    let layout = Layout { backend, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let mut members = start_members(&run.dir, &["one", "two"]).await?;
    let port = create(&cloud, &members)?;
    let url = format!("http://127.0.0.1:{port}/");
    let response = output(Command::new("curl").args(["--silent", "--show-error", "--include", &url]))?;
    ensure!(
        response.to_lowercase().contains("x-client: 127.0.0.1\r\n"),
        "the member did not receive the client's address: {response}"
    );

    let mut clients = Clients::start(port);
    clients.wait_for_responses_from(&["one", "two"]).await?;
    members[1].process.kill_9()?;
    wait_for_member_status(&cloud, &members[1], "no", "down").await?;
    clients.wait_for_responses_from(&["one"]).await?;
    members[1].restart()?;
    wait_for_member_status(&cloud, &members[1], "yes", "up").await?;
    clients.wait_for_responses_from(&["one", "two"]).await?;
    let response_count = clients.stop().await?;
    cloud.photon(&["lb", "delete", NAME, "--cascade"])?;
    let result = output(Command::new("curl").args(["--silent", "--max-time", "5", &url]));
    ensure!(result.is_err(), "a load balancer that is deleted answers {result:?}");
    print_note(&format!(
        "{response_count} requests were answered while a member died and came back, none was lost"
    ));
    Ok(())
}
