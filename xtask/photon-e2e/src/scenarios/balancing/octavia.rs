//! Manages load balancers with the unmodified OpenStack clients.

mod tempest;

use std::{net::TcpListener, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};

pub(in crate::scenarios) use self::tempest::octavia_tempest_tests_pass;
use super::{
    super::{Run, openstack::Client, print_note, suites::run_in_dir},
    Clients,
    rules::{responding_members, status_and_location, sticky_member},
    start_members,
    streams::{ensure_dns_answers, start_dns_server},
    tls::{curl, issue},
};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::output,
    wait::wait_for,
};

const CLIENT_PACKAGES: [&str; 3] =
    ["python-openstackclient==10.5.0", "python-octaviaclient==3.15.0", "python-barbicanclient==7.6.0"];
const HOSTS: [&str; 2] = ["a.example", "b.example"];
const ONLINE_TIMEOUT: Duration = Duration::from_secs(30);
/// Nodes report their statistics every ten seconds.
const STATS_TIMEOUT: Duration = Duration::from_secs(30);

/// Issues a certificate for `host`, stores it with its key as a PKCS#12 secret, and returns the secret's
/// reference.
fn store_certificate(client: &Client, dir: &Path, host: &str) -> Result<String> {
    issue(dir, host, host)?;
    let pack = format!("pkcs12 -export -inkey {host}.key -in {host}.crt -passout pass: -out {host}.p12");
    run_in_dir(dir, Command::new("openssl").args(pack.split(' ')))?;
    let payload = run_in_dir(dir, Command::new("openssl").args(["base64", "-in", &format!("{host}.p12")]))?;
    #[rustfmt::skip]
    let secret = client.call(&[
        "secret", "store", "--name", host, "-t", "application/octet-stream", "-e", "base64",
        "--payload", &payload, "-f", "value", "-c", "Secret href",
    ])?;
    Ok(secret.trim().to_owned())
}

/// Adds an HTTPS listener and checks that it selects the certificate by SNI.
fn terminate_tls(client: &Client, dir: &Path) -> Result<()> {
    let first = store_certificate(client, dir, HOSTS[0])?;
    let second = store_certificate(client, dir, HOSTS[1])?;
    let port = ports::free(1)?[0];
    client.run(&format!(
        "loadbalancer listener create --name listener2 --protocol TERMINATED_HTTPS --protocol-port {port} \
         --default-pool pool1 --default-tls-container-ref {first} --sni-container-refs {first} {second} \
         --wait lb1"
    ))?;
    for host in HOSTS {
        let body = curl(port, host, &dir.join(format!("{host}.crt")), &[])?;
        ensure!(["one", "two"].contains(&body.as_str()), "{host}: {body}");
    }
    Ok(())
}

/// Adds a listener that redirects every request to the same path over HTTPS.
fn check_redirect(client: &Client) -> Result<()> {
    let port = ports::free(1)?[0];
    for args in [
        &format!("listener create --name listener3 --protocol HTTP --protocol-port {port} --wait lb1"),
        "l7policy create --name policy1 --action REDIRECT_PREFIX --redirect-prefix https://a.example/ \
         --wait listener3",
        "l7rule create --type PATH --compare-type STARTS_WITH --value / --wait policy1",
    ] {
        client.run(&format!("loadbalancer {args}"))?;
    }
    let redirect_result = status_and_location(port, "/cart?item=1")?;
    ensure!(redirect_result == "302 https://a.example/cart?item=1", "{redirect_result}");
    Ok(())
}

/// Checks that a listener on a port used by another program is rejected.
fn check_port_conflict(client: &Client) -> Result<()> {
    let occupant = TcpListener::bind("127.0.0.1:0")?;
    let port = occupant.local_addr()?.port();
    let create =
        format!("loadbalancer listener create --name taken --protocol HTTP --protocol-port {port} lb1");
    let error = format!("{:#}", client.run(&create).err().context("a taken port is accepted")?);
    ensure!(error.contains("is taken by another program") && error.contains("409"), "{error}");
    let listeners = client.run("loadbalancer listener list")?;
    ensure!(!listeners.contains("taken"), "the rejected listener still exists: {listeners}");
    Ok(())
}

/// Checks that cookie persistence keeps a client on one member.
fn check_session_persistence(client: &Client, dir: &Path, port: u16) -> Result<()> {
    let jar = dir.join("browser.cookies");
    let responders = responding_members(port, &jar)?;
    ensure!(responders.len() == 2, "without persistence, only {responders:?} has answered");
    client.run("loadbalancer pool set --session-persistence type=HTTP_COOKIE --wait pool1")?;
    sticky_member(port, &jar).map(drop)
}

/// Checks a UDP listener with a DNS server as its member.
async fn check_udp(client: &Client, dir: &Path) -> Result<()> {
    let free = ports::free(2)?;
    let port = free[0];
    let member_port = free[1];
    let _server = start_dns_server(dir, member_port).await?;
    for args in [
        &format!("listener create --name listener4 --protocol UDP --protocol-port {port} --wait lb1"),
        "pool create --name pool2 --lb-algorithm ROUND_ROBIN --listener listener4 --protocol UDP --wait",
        "healthmonitor create --delay 3 --max-retries 2 --timeout 2 --type UDP-CONNECT --wait pool2",
        &format!(
            "member create --subnet-id machines --address 127.0.0.1 --protocol-port {member_port} --wait pool2"
        ),
    ] {
        client.run(&format!("loadbalancer {args}"))?;
    }
    ensure_dns_answers(port)
}

/// Checks traffic statistics in `openstack`, on a Prometheus listener and in `photon`.
async fn check_statistics(cloud: &Cloud, client: &Client) -> Result<()> {
    let port = ports::free(1)?[0];
    let listener = "loadbalancer listener create --name metrics --protocol PROMETHEUS";
    client.run(&format!("{listener} --protocol-port {port} --wait lb1"))?;
    let has_stats = async || {
        let stats = client.run_json("loadbalancer stats show lb1").ok()?;
        (stats["total_connections"].as_u64() > Some(0)).then_some(())
    };
    wait_for("statistics to be reported", STATS_TIMEOUT, has_stats).await?;
    let url = format!("http://127.0.0.1:{port}/metrics");
    let metrics = output(Command::new("curl").args(["--silent", "--show-error", "--fail", &url]))?;
    let has_connections =
        |line: &str| line.starts_with("octavia_listener_connections_total{") && !line.ends_with(" 0");
    ensure!(metrics.lines().any(has_connections), "the metrics show no connections: {metrics}");
    let details = cloud.photon(&["lb", "stats", "lb1"])?;
    ensure!(details.contains("listener1"), "{details}");
    Ok(())
}

/// Follows Octavia's cookbook step by step, under continuous load.
pub(in crate::scenarios) async fn octavia_cookbook_commands_work(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let members = start_members(&run.dir, &["one", "two"]).await?;
    let port = ports::free(1)?[0];
    let client = Client::new(&cloud, cloud.octavia_endpoint(), &CLIENT_PACKAGES, &run.dir)?;
    for args in [
        "create --name lb1 --vip-subnet-id machines --wait",
        &format!("listener create --name listener1 --protocol HTTP --protocol-port {port} --wait lb1"),
        "pool create --name pool1 --lb-algorithm ROUND_ROBIN --listener listener1 --protocol HTTP --wait",
        "healthmonitor create --delay 1 --max-retries 1 --timeout 2 --type HTTP --url-path / --wait pool1",
    ] {
        client.run(&format!("loadbalancer {args}"))?;
    }
    for member in &members {
        let (address, port) = member.address.rsplit_once(':').context("a member has no port")?;
        let member_flags = format!("--subnet-id machines --address {address} --protocol-port {port}");
        client.run(&format!("loadbalancer member create {member_flags} --wait pool1"))?;
    }
    let is_online = async || {
        let details = client.run_json("loadbalancer show lb1").ok()?;
        (details["operating_status"] == "ONLINE" && details["provisioning_status"] == "ACTIVE").then_some(())
    };
    wait_for("the load balancer to be online", ONLINE_TIMEOUT, is_online).await?;
    let mut clients = Clients::start(port);
    clients.wait_for_responses_from(&["one", "two"]).await?;
    terminate_tls(&client, &run.dir).context("HTTPS")?;
    check_redirect(&client).context("a redirect")?;
    check_port_conflict(&client)?;
    check_session_persistence(&client, &run.dir, port).context("persistence")?;
    check_udp(&client, &run.dir).await.context("UDP")?;

    let member_list = client.run_json("loadbalancer member list pool1")?;
    let first = member_list[0]["id"].as_str().context("there is no member")?;
    client.run(&format!("loadbalancer member set --weight 0 --wait pool1 {first}"))?;
    let status = client.run("loadbalancer status show lb1")?;
    ensure!(status.contains("DRAINING"), "{status}");
    let response_count = clients.stop().await?;
    check_statistics(&cloud, &client).await?;
    client.run("loadbalancer delete --cascade --wait lb1")?;
    let remaining = client.run_json("loadbalancer list")?;
    ensure!(remaining.as_array().is_some_and(Vec::is_empty), "the load balancer is still there");
    print_note(&format!("{response_count} requests were answered while openstack changed the pool"));
    Ok(())
}
