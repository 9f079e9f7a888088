//! Certificates that come from a real CA, Caddy's: the first one, a refusal, and the next one while clients ask.
//!
//! The CA connects to the hosts at port 443, so all of this is in a network of its own, where /etc/hosts says who they are. It signs for 12
//! hours and no less, so a renewal is not waited for but asked for; from there on it is the same.

use std::{
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use serde_json::Value;

use super::{Run, members, say, tls::curl};
use crate::{
    cloud::{Backend, Cloud, Layout},
    isolated::Isolated,
    ports,
    process::{Process, output},
    wait::wait_for,
};

/// Where FiberLB is for the CA, and where nobody is.
const HOSTS: &str =
    "127.0.0.1 localhost ca.example\n10.0.0.1 shop.example www.shop.example\n10.0.0.2 gone.example\n";
const STARTED_AT_MOST: Duration = Duration::from_secs(20);
const CLIENTS: usize = 4;

/// The CA, which ends with the value.
struct Ca {
    directory: String,
    root: PathBuf,
    _process: Process,
}

impl Ca {
    async fn start(folder: &Path) -> Result<Self> {
        let (port, config) = (ports::free(1)?[0], folder.join("Caddyfile"));
        let site = format!("https://ca.example:{port} {{\n\ttls internal\n\tacme_server\n}}\n");
        let options = "{\n\tadmin off\n\tauto_https disable_redirects\n\tskip_install_trust\n}\n";
        fs::write(&config, format!("{options}{site}"))?;
        let (data, config) = (folder.join("ca"), config.display().to_string());
        let folders = ["HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"];
        let folders = folders.map(|name| format!("{name}={}", data.display()));
        let words = ["caddy", "run", "--adapter", "caddyfile", "--config", &config];
        let words: Vec<&str> = folders.iter().map(String::as_str).chain(words).collect();
        let process = Process::start("env", &words, &folder.join("ca.log"))?;

        let root = data.join("caddy/pki/authorities/local/root.crt");
        let directory = format!("https://ca.example:{port}/acme/local/directory");
        let ask = || {
            output(Command::new("curl").args(["--silent", "--fail", "--cacert"]).arg(&root).arg(&directory))
        };
        let is_there = async || ask().ok().map(drop);
        let started = wait_for("the CA to answer", STARTED_AT_MOST, is_there).await;
        started.with_context(|| process.last_words())?;
        Ok(Self { directory, root, _process: process })
    }

    /// Has FiberLB ask this CA.
    fn configure(&self, cloud: &Cloud) -> Result<()> {
        let section = format!(
            "\n[acme]\ndirectory = {:?}\nca = {:?}\ncontact = \"ops@shop.example\"\n",
            self.directory,
            self.root.display().to_string()
        );
        Ok(File::options().append(true).open(cloud.balancer_config(0))?.write_all(section.as_bytes())?)
    }
}

pub(in crate::scenarios) async fn certificate_comes_from_a_ca_and_is_renewed_under_its_clients(
    run: Run,
) -> Result<()> {
    Isolated::start(move || order(run.folder)).outcome().await
}

async fn order(folder: PathBuf) -> Result<()> {
    let hosts = folder.join("hosts");
    fs::write(&hosts, HOSTS)?;
    output(Command::new("mount").arg("--bind").arg(&hosts).arg("/etc/hosts"))?;
    output(Command::new("ip").args(["address", "add", "10.0.0.1", "dev", "lo"]))?;
    let ca = Ca::start(&folder).await?;
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let mut cloud = Cloud::prepare(&folder, layout)?;
    ca.configure(&cloud)?;
    cloud.start_node(0)?;
    cloud.ready().await?;
    let members = members(&folder, &["one"]).await?;
    let refused = |words: &[&str], why: &str| -> Result<()> {
        let refused = cloud.photon(words).err().with_context(|| format!("photon has done {words:?}"))?;
        ensure!(format!("{refused:#}").contains(why), "{words:?}: {refused:#}");
        Ok(())
    };

    let create = ["lb", "certificate", "create"];
    refused(
        &[&create[..], &["early", "--acme", "shop.example"]].concat(),
        "the project has no HTTPS listener",
    )?;
    refused(
        &[&create[..], &["all", "--acme", "*.shop.example"]].concat(),
        "wildcard certificates need the setting dns_api",
    )?;
    #[rustfmt::skip]
    cloud.photon(&[
        "lb", "create", "shop", "--listen", "443", "--member", &members[0].address,
        "--acme", "Shop.Example,www.shop.example",
    ])?;
    for host in ["shop.example", "www.shop.example"] {
        ensure!(curl(443, host, &ca.root, &[])? == "one", "{host} has another answer");
    }
    refused(&[&create[..], &["gone", "--acme", "gone.example"]].concat(), "the CA rejected gone.example: ")?;
    let listed = cloud.photon(&["lb", "certificate", "list"])?;
    ensure!(listed.contains("next attempt: "), "nothing is said of the next attempt: {listed}");

    let before = fingerprint(&cloud)?;
    let renew = || cloud.photon(&["lb", "certificate", "update", "shop", "--acme", "shop.example"]);
    let answers = ask_during(&ca.root, renew)?;
    ensure!(fingerprint(&cloud)? != before, "the certificate is still the same");
    ensure!(curl(443, "shop.example", &ca.root, &[])? == "one", "the new certificate is not shown");
    ensure!(curl(443, "www.shop.example", &ca.root, &[]).is_err(), "a host is still there that nobody wants");
    say(&format!("{answers} clients were answered while their certificate was renewed"));
    Ok(())
}

/// What identifies the certificate that the load balancer shows.
fn fingerprint(cloud: &Cloud) -> Result<String> {
    let shown = cloud.photon(&["--output", "json", "lb", "certificate", "show", "shop"])?;
    let shown: Value = serde_json::from_str(&shown)?;
    Ok(shown["fingerprint"].as_str().context("a certificate has no fingerprint")?.to_owned())
}

/// Has clients connect all the time while something is done; returns how many were answered. None may fail.
fn ask_during(root: &Path, work: impl FnOnce() -> Result<String>) -> Result<usize> {
    let is_done = AtomicBool::new(false);
    let ask = || -> Result<usize> {
        let mut answers = 0;
        while !is_done.load(Ordering::Relaxed) || answers == 0 {
            ensure!(curl(443, "shop.example", root, &[])? == "one", "a client has another answer");
            answers += 1;
        }
        Ok(answers)
    };
    thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|_client| scope.spawn(ask)).collect();
        let worked = work();
        is_done.store(true, Ordering::Relaxed);
        let mut answers = 0;
        for client in clients {
            answers += client.join().map_err(|_panic| anyhow!("a client panicked"))??;
        }
        worked.map(|_shown| answers)
    })
}
