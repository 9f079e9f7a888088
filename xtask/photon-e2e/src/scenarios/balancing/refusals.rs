//! Commands that ask for what cannot be: each ends with one error, and everything is as it was.

use std::{
    fs,
    net::{Ipv4Addr, TcpListener},
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use super::{NAME, Run, clients::answer, create, members, say};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    s3::Connection,
    wait::wait_for,
};

/// A machine tries again every few seconds to listen at a port that it could not have.
const SERVED_AT_MOST: Duration = Duration::from_secs(15);
/// Of the range for documentation, so no machine has it.
const FOREIGN: &str = "192.0.2.77";
const LISTS: [&[&str]; 4] = [&["list"], &["listener", "list"], &["pool", "list"], &["certificate", "list"]];

/// All that the API has.
fn everything(cloud: &Cloud) -> Result<Vec<String>> {
    LISTS.iter().map(|verb| cloud.photon(&[&["--output", "json", "lb"], *verb].concat())).collect()
}

/// Makes a certificate, and returns its file and that of its key.
fn issue(cloud: &Cloud, folder: &Path, node: &str) -> Result<(String, String)> {
    let pki = folder.join("shown").display().to_string();
    if !Path::new(&pki).exists() {
        cloud.photon(&["pki", "init", "--dir", &pki, "--cluster", NAME])?;
    }
    let whose = ["--service", "fiberlb", "--node", node, "--address", "127.0.0.1"];
    cloud.photon(&[&["pki", "issue", "--dir", &pki], &whose[..]].concat())?;
    Ok((format!("{pki}/fiberlb-{node}.crt"), format!("{pki}/fiberlb-{node}.key")))
}

/// Among them are a port and an address of which only the machine knows that it cannot have them.
pub(in crate::scenarios) async fn wrong_load_balancers_are_refused_and_change_nothing(
    run: Run,
) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.folder, layout).await?;
    let members = members(&run.folder, &["one"]).await?;
    let ours = create(&cloud, &members)?.to_string();
    let (certificate, key) = issue(&cloud, &run.folder, "1")?;
    let (_, other_key) = issue(&cloud, &run.folder, "2")?;
    let text = run.folder.join("text.pem").display().to_string();
    fs::write(&text, "no certificate\n")?;
    let [free, taken] = ports::free(2)?[..] else { anyhow::bail!("there are no free ports") };
    let other = TcpListener::bind((Ipv4Addr::LOCALHOST, taken))?;
    let (free, taken) = (free.to_string(), taken.to_string());

    let shop = |port, more: &[_]| {
        [&["create", "shop", "--member", &members[0].address, "--listen", port], more].concat()
    };
    let cases = [
        (shop(&free, &["--certificate", &text, "--key", &key]), "a file without a certificate"),
        (shop(&free, &["--certificate", &certificate, "--key", &other_key]), "a key that does not match"),
        (shop(&ours, &[]), "is taken on all nodes by listener"),
        (shop(&taken, &[]), "is taken by another program"),
        (shop(&taken, &["--certificate", &certificate, "--key", &key]), "is taken by another program"),
        (vec!["listener", "create", NAME, &taken, "--pool", NAME], "is taken by another program"),
        (shop(&free, &["--address", FOREIGN]), "is not an address of this node"),
        (vec!["pool", "delete", NAME, "--yes"], "is in use by listener"),
    ];
    let before = everything(&cloud)?;
    for (words, cause) in &cases {
        let typed = words.join(" ");
        let ran = cloud.photon(&[&["lb"], &words[..]].concat());
        let error = format!("{:#}", ran.err().with_context(|| format!("{typed} is not refused"))?);
        let said: Vec<_> = error.split("error: ").skip(1).collect();
        ensure!(said.len() == 1 && said[0].contains(cause), "{typed} does not name the cause once: {error}");
        ensure!(everything(&cloud)? == before, "{typed} has changed something");
        say(said[0].trim().lines().last().unwrap_or_default().trim());
    }

    // Who does not wait gets the port when it is free.
    cloud.photon(&["lb", "listener", "create", NAME, &taken, "--pool", NAME, "--no-wait"])?;
    let told = async || cloud.photon(&["lb", "show", NAME]).ok()?.contains("is taken").then_some(());
    wait_for("the machine to tell of the port", SERVED_AT_MOST, told).await?;
    drop(other);
    let answered = async || {
        let mut connection = Connection::open(&format!("127.0.0.1:{taken}")).await.ok()?;
        answer(&mut connection).await.ok()
    };
    wait_for("an answer at a port that is free again", SERVED_AT_MOST, answered).await.map(drop)
}
