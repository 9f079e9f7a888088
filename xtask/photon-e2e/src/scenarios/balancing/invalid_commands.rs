//! Invalid commands must fail with exactly one error and change nothing.

use std::{
    fs,
    net::{Ipv4Addr, TcpListener},
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use super::{NAME, Run, clients::request_member_name, create, print_note, start_members};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    s3::Connection,
    wait::wait_for,
};

/// A node retries a failed bind every few seconds.
const SERVE_TIMEOUT: Duration = Duration::from_secs(15);
/// From a documentation range, so no node has this address.
const FOREIGN_ADDRESS: &str = "192.0.2.77";
const LISTS: [&[&str]; 4] = [&["list"], &["listener", "list"], &["pool", "list"], &["certificate", "list"]];

/// Lists the load balancers, listeners, pools and certificates.
fn list_resources(cloud: &Cloud) -> Result<Vec<String>> {
    LISTS
        .iter()
        .map(|subcommand| cloud.photon(&[&["--output", "json", "lb"], *subcommand].concat()))
        .collect()
}

/// Issues a certificate and returns the paths of the certificate and its key.
fn issue(cloud: &Cloud, dir: &Path, node: &str) -> Result<(String, String)> {
    let pki = dir.join("shown").display().to_string();
    if !Path::new(&pki).exists() {
        cloud.photon(&["pki", "init", "--dir", &pki, "--cluster", NAME])?;
    }
    let subject_flags = ["--service", "fiberlb", "--node", node, "--address", "127.0.0.1"];
    cloud.photon(&[&["pki", "issue", "--dir", &pki], &subject_flags[..]].concat())?;
    Ok((format!("{pki}/fiberlb-{node}.crt"), format!("{pki}/fiberlb-{node}.key")))
}

/// Includes a port and an address that only the node can detect as unusable.
pub(in crate::scenarios) async fn invalid_load_balancers_are_rejected_without_changes(
    run: Run,
) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let members = start_members(&run.dir, &["one"]).await?;
    let listener_port = create(&cloud, &members)?.to_string();
    let (certificate, key) = issue(&cloud, &run.dir, "1")?;
    let (_, other_key) = issue(&cloud, &run.dir, "2")?;
    let invalid_pem = run.dir.join("text.pem").display().to_string();
    fs::write(&invalid_pem, "no certificate\n")?;
    let [free, taken] = ports::free(2)?[..] else { anyhow::bail!("there are no free ports") };
    let occupant = TcpListener::bind((Ipv4Addr::LOCALHOST, taken))?;
    let free = free.to_string();
    let taken = taken.to_string();

    let create_args = |port, extra: &[_]| {
        [&["create", "shop", "--member", &members[0].address, "--listen", port], extra].concat()
    };
    let cases = [
        (create_args(&free, &["--certificate", &invalid_pem, "--key", &key]), "a file without a certificate"),
        (
            create_args(&free, &["--certificate", &certificate, "--key", &other_key]),
            "a key that does not match",
        ),
        (create_args(&listener_port, &[]), "is taken on all nodes by listener"),
        (create_args(&taken, &[]), "is taken by another program"),
        (create_args(&taken, &["--certificate", &certificate, "--key", &key]), "is taken by another program"),
        (vec!["listener", "create", NAME, &taken, "--pool", NAME], "is taken by another program"),
        (create_args(&free, &["--address", FOREIGN_ADDRESS]), "is not an address of this node"),
        (vec!["pool", "delete", NAME, "--yes"], "is in use by listener"),
    ];
    let before = list_resources(&cloud)?;
    for (args, cause) in &cases {
        let command = args.join(" ");
        let result = cloud.photon(&[&["lb"], &args[..]].concat());
        let error = format!("{:#}", result.err().with_context(|| format!("{command} is not refused"))?);
        let messages: Vec<_> = error.split("error: ").skip(1).collect();
        ensure!(
            messages.len() == 1 && messages[0].contains(cause),
            "{command} does not name the cause once: {error}"
        );
        ensure!(list_resources(&cloud)? == before, "{command} has changed something");
        print_note(messages[0].trim().lines().last().unwrap_or_default().trim());
    }

    // With `--no-wait`, the listener is created and binds the port once it is free.
    cloud.photon(&["lb", "listener", "create", NAME, &taken, "--pool", NAME, "--no-wait"])?;
    let reports_conflict =
        async || cloud.photon(&["lb", "show", NAME]).ok()?.contains("is taken").then_some(());
    wait_for("the node to report the port conflict", SERVE_TIMEOUT, reports_conflict).await?;
    drop(occupant);
    let probe = async || {
        let mut connection = Connection::open(&format!("127.0.0.1:{taken}")).await.ok()?;
        request_member_name(&mut connection).await.ok()
    };
    wait_for("an answer at a port that is free again", SERVE_TIMEOUT, probe).await.map(drop)
}
