//! Load balancers by OpenStack's clients, which nobody has changed for us.

mod tempest;

use std::{net::TcpListener, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};

pub(in crate::scenarios) use self::tempest::tests_of_octavia_pass;
use super::{
    super::{Run, openstack::Client, say, suites::done},
    Clients, members,
    rules::{answers, only, outcome},
    streams::{name_server, names_are_answered},
    tls::{curl, issue},
};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::output,
    wait::wait_for,
};

const CLIENTS: [&str; 3] =
    ["python-openstackclient==10.5.0", "python-octaviaclient==3.15.0", "python-barbicanclient==7.6.0"];
const HOSTS: [&str; 2] = ["a.example", "b.example"];
const ONLINE_AT_MOST: Duration = Duration::from_secs(30);
/// Machines tell every ten seconds what they have counted.
const COUNTED_AT_MOST: Duration = Duration::from_secs(30);

/// Stores a new certificate for a host, with its key, as a file of PKCS#12; returns the secret's reference.
fn store(client: &Client, folder: &Path, host: &str) -> Result<String> {
    issue(folder, host, host)?;
    let pack = format!("pkcs12 -export -inkey {host}.key -in {host}.crt -passout pass: -out {host}.p12");
    done(folder, Command::new("openssl").args(pack.split(' ')))?;
    let payload = done(folder, Command::new("openssl").args(["base64", "-in", &format!("{host}.p12")]))?;
    #[rustfmt::skip]
    let secret = client.call(&[
        "secret", "store", "--name", host, "-t", "application/octet-stream", "-e", "base64",
        "--payload", &payload, "-f", "value", "-c", "Secret href",
    ])?;
    Ok(secret.trim().to_owned())
}

/// Has the pool answer by HTTPS as well, with the certificate of the host that a client names.
fn terminate_tls(client: &Client, folder: &Path) -> Result<()> {
    let (first, second) = (store(client, folder, HOSTS[0])?, store(client, folder, HOSTS[1])?);
    let port = ports::free(1)?[0];
    client.run(&format!(
        "loadbalancer listener create --name listener2 --protocol TERMINATED_HTTPS --protocol-port {port} \
         --default-pool pool1 --default-tls-container-ref {first} --sni-container-refs {first} {second} \
         --wait lb1"
    ))?;
    for host in HOSTS {
        let answer = curl(port, host, &folder.join(format!("{host}.crt")), &[])?;
        ensure!(["one", "two"].contains(&answer.as_str()), "{host}: {answer}");
    }
    Ok(())
}

/// Sends whoever comes to another port to the same path by HTTPS.
fn redirect(client: &Client) -> Result<()> {
    let port = ports::free(1)?[0];
    for words in [
        &format!("listener create --name listener3 --protocol HTTP --protocol-port {port} --wait lb1"),
        "l7policy create --name policy1 --action REDIRECT_PREFIX --redirect-prefix https://a.example/ \
         --wait listener3",
        "l7rule create --type PATH --compare-type STARTS_WITH --value / --wait policy1",
    ] {
        client.run(&format!("loadbalancer {words}"))?;
    }
    let moved = outcome(port, "/cart?item=1")?;
    ensure!(moved == "302 https://a.example/cart?item=1", "{moved}");
    Ok(())
}

/// Asks for a port that another program has.
fn refuse_taken_port(client: &Client) -> Result<()> {
    let other = TcpListener::bind("127.0.0.1:0")?;
    let port = other.local_addr()?.port();
    let create =
        format!("loadbalancer listener create --name taken --protocol HTTP --protocol-port {port} lb1");
    let error = format!("{:#}", client.run(&create).err().context("a taken port is accepted")?);
    ensure!(error.contains("is taken by another program") && error.contains("409"), "{error}");
    let listeners = client.run("loadbalancer listener list")?;
    ensure!(!listeners.contains("taken"), "the listener has stayed: {listeners}");
    Ok(())
}

/// Has a browser come back to its member.
fn persist(client: &Client, folder: &Path, port: u16) -> Result<()> {
    let jar = folder.join("browser.cookies");
    let seen = answers(port, &jar)?;
    ensure!(seen.len() == 2, "without persistence, only {seen:?} has answered");
    client.run("loadbalancer pool set --session-persistence type=HTTP_COOKIE --wait pool1")?;
    only(port, &jar).map(drop)
}

/// Puts a server of names behind a port of UDP.
async fn pass_datagrams(client: &Client, folder: &Path) -> Result<()> {
    let free = ports::free(2)?;
    let (port, served) = (free[0], free[1]);
    let _server = name_server(folder, served).await?;
    for words in [
        &format!("listener create --name listener4 --protocol UDP --protocol-port {port} --wait lb1"),
        "pool create --name pool2 --lb-algorithm ROUND_ROBIN --listener listener4 --protocol UDP --wait",
        "healthmonitor create --delay 3 --max-retries 2 --timeout 2 --type UDP-CONNECT --wait pool2",
        &format!(
            "member create --subnet-id machines --address 127.0.0.1 --protocol-port {served} --wait pool2"
        ),
    ] {
        client.run(&format!("loadbalancer {words}"))?;
    }
    names_are_answered(port)
}

/// Waits until `openstack` tells of what has passed; so do `photon` and, at a listener of its own, the load balancer.
async fn count(cloud: &Cloud, client: &Client) -> Result<()> {
    let port = ports::free(1)?[0];
    let listener = "loadbalancer listener create --name metrics --protocol PROMETHEUS";
    client.run(&format!("{listener} --protocol-port {port} --wait lb1"))?;
    let is_counted = async || {
        let stats = client.ask("loadbalancer stats show lb1").ok()?;
        (stats["total_connections"].as_u64() > Some(0)).then_some(())
    };
    wait_for("what has passed to be told", COUNTED_AT_MOST, is_counted).await?;
    let url = format!("http://127.0.0.1:{port}/metrics");
    let metrics = output(Command::new("curl").args(["--silent", "--show-error", "--fail", &url]))?;
    let has_passed =
        |line: &str| line.starts_with("octavia_listener_connections_total{") && !line.ends_with(" 0");
    ensure!(metrics.lines().any(has_passed), "the load balancer shows nothing that has passed: {metrics}");
    let shown = cloud.photon(&["lb", "stats", "lb1"])?;
    ensure!(shown.contains("listener1"), "{shown}");
    Ok(())
}

/// The load balancers of Octavia's cookbook, step by step, with clients that ask all the while.
pub(in crate::scenarios) async fn octavias_cookbook_works_as_it_is_typed(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.folder, layout).await?;
    let (members, port) = (members(&run.folder, &["one", "two"]).await?, ports::free(1)?[0]);
    let client = Client::new(&cloud, cloud.octavia_endpoint(), &CLIENTS, &run.folder)?;
    for words in [
        "create --name lb1 --vip-subnet-id machines --wait",
        &format!("listener create --name listener1 --protocol HTTP --protocol-port {port} --wait lb1"),
        "pool create --name pool1 --lb-algorithm ROUND_ROBIN --listener listener1 --protocol HTTP --wait",
        "healthmonitor create --delay 1 --max-retries 1 --timeout 2 --type HTTP --url-path / --wait pool1",
    ] {
        client.run(&format!("loadbalancer {words}"))?;
    }
    for member in &members {
        let (address, port) = member.address.rsplit_once(':').context("a member has no port")?;
        let place = format!("--subnet-id machines --address {address} --protocol-port {port}");
        client.run(&format!("loadbalancer member create {place} --wait pool1"))?;
    }
    let online = async || {
        let shown = client.ask("loadbalancer show lb1").ok()?;
        (shown["operating_status"] == "ONLINE" && shown["provisioning_status"] == "ACTIVE").then_some(())
    };
    wait_for("the load balancer to be online", ONLINE_AT_MOST, online).await?;
    let mut clients = Clients::start(port);
    clients.until_answered_by(&["one", "two"]).await?;
    terminate_tls(&client, &run.folder).context("HTTPS")?;
    redirect(&client).context("a redirect")?;
    refuse_taken_port(&client)?;
    persist(&client, &run.folder, port).context("persistence")?;
    pass_datagrams(&client, &run.folder).await.context("UDP")?;

    let listed = client.ask("loadbalancer member list pool1")?;
    let first = listed[0]["id"].as_str().context("there is no member")?;
    client.run(&format!("loadbalancer member set --weight 0 --wait pool1 {first}"))?;
    let status = client.run("loadbalancer status show lb1")?;
    ensure!(status.contains("DRAINING"), "{status}");
    let answered = clients.end().await?;
    count(&cloud, &client).await?;
    client.run("loadbalancer delete --cascade --wait lb1")?;
    let left = client.ask("loadbalancer list")?;
    ensure!(left.as_array().is_some_and(Vec::is_empty), "the load balancer is still there");
    say(&format!("{answered} requests were answered while openstack changed the pool"));
    Ok(())
}
