//! Load balancing as its users have it: servers that come and go behind one address, and clients that notice nothing of it.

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
mod long_lived;
mod many;
mod octavia;
mod outages;
mod packets;
mod projects;
mod public_site;
mod refusals;
mod rules;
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
    acme::certificate_comes_from_a_ca_and_is_renewed_under_its_clients,
    addresses::address_of_a_dead_machine_is_served_within_a_second,
    bgp::routers_spread_clients_over_machines,
    changes::no_request_fails_while_members_change_200_times,
    clients::Clients,
    failures::members_that_fail_are_found_in_time_and_no_request_is_lost,
    flows::flows_stay_with_their_members_when_another_one_is_removed,
    framing::members_get_nothing_that_two_servers_read_differently,
    guide::guide_to_load_balancers_works_as_it_is_typed,
    hitless::{
        no_client_notices_a_minute_without_the_database_and_new_processes,
        no_client_notices_a_thousand_changes_in_a_minute,
    },
    http2::clients_and_servers_speak_http2_and_grpc,
    idle::{idle_connections_of_http2_take_24_kib_each, idle_connections_take_16_kib_each},
    many::ten_thousand_members_are_in_force_within_a_second,
    octavia::{octavias_cookbook_works_as_it_is_typed, tests_of_octavia_pass},
    outages::load_is_balanced_while_the_database_and_the_api_restart,
    packets::kernel_balances_packets_without_the_process,
    projects::load_balancers_belong_to_their_project,
    public_site::{
        host_names_logs_and_reloads_work_on_two_nodes,
        public_site_has_a_wildcard_certificate_rewrites_and_an_access_log,
    },
    refusals::wrong_load_balancers_are_refused_and_change_nothing,
    rules::requests_go_by_rules_and_clients_back_to_their_server,
    slow::slow_clients_take_little_memory_and_nothing_from_others,
    streams::streams_and_datagrams_pass_as_they_are,
    takeover::{
        no_client_notices_that_the_program_is_replaced,
        no_client_notices_that_the_program_is_replaced_with_its_records, takeovers, until_ended,
    },
    tls::hosts_have_certificates_that_change_under_their_clients,
    websockets::{
        cases_of_autobahn_end_the_same_through_a_load_balancer,
        large_and_compressed_messages_of_autobahn_end_the_same,
    },
};
use super::{Run, say};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::{Process, output},
    wait::wait_for,
};

/// What the load balancer and its pool are called.
pub(super) const NAME: &str = "web";
const STARTED_AT_MOST: Duration = Duration::from_secs(10);
/// How long it may take until a member is known to be up or down, with the time until its machine has told.
const TOLD_AT_MOST: Duration = Duration::from_secs(15);

/// A server that answers with its name.
pub(super) struct Member {
    name: &'static str,
    /// Address and port.
    pub(super) address: String,
    log: PathBuf,
    process: Process,
}

impl Member {
    /// Starts it at an address, and waits until it can be reached there.
    ///
    /// # Errors
    /// When it does not start.
    pub(super) async fn start(folder: &Path, name: &'static str, address: String) -> Result<Self> {
        let log = folder.join(format!("{name}.log"));
        let process = process(&address, name, &log)?;
        let reached = async || TcpStream::connect(&address).await.ok().map(drop);
        wait_for("a member to listen", STARTED_AT_MOST, reached)
            .await
            .with_context(|| process.last_words())?;
        Ok(Self { name, address, log, process })
    }

    fn start_again(&mut self) -> Result<()> {
        self.process = process(&self.address, self.name, &self.log)?;
        Ok(())
    }
}

fn process(address: &str, name: &str, log: &Path) -> Result<Process> {
    let own = std::env::current_exe()?.display().to_string();
    Process::start(&own, &["http-member", address, name], log)
}

/// Starts servers on loopback.
///
/// # Errors
/// When one does not start.
pub(super) async fn members(folder: &Path, names: &[&'static str]) -> Result<Vec<Member>> {
    let mut members = Vec::new();
    for (&name, port) in names.iter().zip(ports::free(names.len())?) {
        members.push(Member::start(folder, name, format!("127.0.0.1:{port}")).await?);
    }
    Ok(members)
}

/// Creates a load balancer with these members, and waits until it serves; returns its port.
///
/// # Errors
/// When it does not, or not all members are up.
pub(super) fn create(cloud: &Cloud, members: &[Member]) -> Result<u16> {
    let port = ports::free(1)?[0];
    let listen = port.to_string();
    #[rustfmt::skip]
    let mut words = vec![
        "lb", "create", NAME, "--listen", &listen,
        "--check-interval-ms", "200", "--check-rise", "1", "--check-fall", "2",
    ];
    words.extend(members.iter().flat_map(|member| ["--member", member.address.as_str()]));
    let shown = cloud.photon(&words)?;
    for member in members {
        ensure!(says(&shown, &member.address, "yes", "up"), "{} is not up: {shown}", member.name);
    }
    Ok(port)
}

/// Whether a line about this address has these words.
fn says(shown: &str, address: &str, traffic: &str, why: &str) -> bool {
    let mut lines = shown.lines().filter(|line| line.starts_with(address));
    lines.any(|line| line.contains(&format!(" {traffic} ")) && line.contains(why))
}

/// Waits until `photon lb show` says this of a member.
async fn until_told(cloud: &Cloud, member: &Member, traffic: &str, why: &str) -> Result<()> {
    let show = || cloud.photon(&["lb", "show", NAME]);
    let is_told = async || says(&show().ok()?, &member.address, traffic, why).then_some(());
    let told = wait_for("photon lb show to say how a member is", TOLD_AT_MOST, is_told).await;
    told.with_context(|| format!("{} is not {why:?}, but {:?}", member.name, show()))
}

/// With the records in FiberLB's own process.
pub(super) async fn member_that_dies_gets_no_requests_until_it_is_back(run: Run) -> Result<()> {
    member_dies(run, Backend::Embedded).await
}

/// With the records in a database.
pub(super) async fn member_that_dies_gets_no_requests_until_it_is_back_over_flaredb(run: Run) -> Result<()> {
    member_dies(run, Backend::Flaredb).await
}

/// Clients ask all the while, and each of their requests is answered.
async fn member_dies(run: Run, backend: Backend) -> Result<()> {
    let layout = Layout { backend, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.folder, layout).await?;
    let mut members = members(&run.folder, &["one", "two"]).await?;
    let port = create(&cloud, &members)?;
    let url = format!("http://127.0.0.1:{port}/");
    let seen = output(Command::new("curl").args(["--silent", "--show-error", "--include", &url]))?;
    ensure!(
        seen.to_lowercase().contains("x-client: 127.0.0.1\r\n"),
        "the member does not know who asks: {seen}"
    );

    let mut clients = Clients::start(port);
    clients.until_answered_by(&["one", "two"]).await?;
    members[1].process.kill_9()?;
    until_told(&cloud, &members[1], "no", "down").await?;
    clients.until_answered_by(&["one"]).await?;
    members[1].start_again()?;
    until_told(&cloud, &members[1], "yes", "up").await?;
    clients.until_answered_by(&["one", "two"]).await?;
    let answers = clients.end().await?;
    cloud.photon(&["lb", "delete", NAME, "--cascade"])?;
    let refused = output(Command::new("curl").args(["--silent", "--max-time", "5", &url]));
    ensure!(refused.is_err(), "a load balancer that is deleted answers {refused:?}");
    say(&format!("{answers} requests were answered while a member died and came back, none was lost"));
    Ok(())
}
