//! ACME against Caddy's CA: initial issuance, a rejected order, and renewal under load.
//!
//! The CA validates hosts on port 443, so the scenario runs in isolated namespaces with its own `/etc/hosts`.
//! Certificates are valid for at least 12 hours, so the renewal is requested instead of awaited. The rest of
//! the renewal path is the same.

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

use super::{Run, print_note, start_members, tls::curl};
use crate::{
    cloud::{Backend, Cloud, Layout},
    isolated::Isolated,
    ports,
    process::{Process, output},
    wait::wait_for,
};

/// Resolves the shop's names to FiberLB, and `gone.example` to an unused address.
const HOSTS: &str =
    "127.0.0.1 localhost ca.example\n10.0.0.1 shop.example www.shop.example\n10.0.0.2 gone.example\n";
const START_TIMEOUT: Duration = Duration::from_secs(20);
const CLIENTS: usize = 4;

/// A running CA, which is stopped on drop.
struct Ca {
    directory: String,
    root: PathBuf,
    _process: Process,
}

impl Ca {
    async fn start(dir: &Path) -> Result<Self> {
        let port = ports::free(1)?[0];
        let config = dir.join("Caddyfile");
        let site = format!("https://ca.example:{port} {{\n\ttls internal\n\tacme_server\n}}\n");
        let options = "{\n\tadmin off\n\tauto_https disable_redirects\n\tskip_install_trust\n}\n";
        fs::write(&config, format!("{options}{site}"))?;
        let data = dir.join("ca");
        let config = config.display().to_string();
        let variables = ["HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"];
        let variables = variables.map(|name| format!("{name}={}", data.display()));
        let args = ["caddy", "run", "--adapter", "caddyfile", "--config", &config];
        let args: Vec<&str> = variables.iter().map(String::as_str).chain(args).collect();
        let process = Process::start("env", &args, &dir.join("ca.log"))?;

        let root = data.join("caddy/pki/authorities/local/root.crt");
        let directory = format!("https://ca.example:{port}/acme/local/directory");
        let fetch = || {
            output(Command::new("curl").args(["--silent", "--fail", "--cacert"]).arg(&root).arg(&directory))
        };
        let is_ready = async || fetch().ok().map(drop);
        let result = wait_for("the CA to answer", START_TIMEOUT, is_ready).await;
        result.with_context(|| process.log_tail())?;
        Ok(Self { directory, root, _process: process })
    }

    /// Configures FiberLB to use this CA.
    fn configure(&self, cloud: &Cloud) -> Result<()> {
        let section = format!(
            "\n[acme]\ndirectory = {:?}\nca = {:?}\ncontact = \"ops@shop.example\"\n",
            self.directory,
            self.root.display().to_string()
        );
        Ok(File::options().append(true).open(cloud.balancer_config(0))?.write_all(section.as_bytes())?)
    }
}

pub(in crate::scenarios) async fn acme_certificate_is_issued_and_renewed_under_load(run: Run) -> Result<()> {
    Isolated::start(move || issue_and_renew(run.dir)).outcome().await
}

async fn issue_and_renew(dir: PathBuf) -> Result<()> {
    let hosts = dir.join("hosts");
    fs::write(&hosts, HOSTS)?;
    output(Command::new("mount").arg("--bind").arg(&hosts).arg("/etc/hosts"))?;
    output(Command::new("ip").args(["address", "add", "10.0.0.1", "dev", "lo"]))?;
    let ca = Ca::start(&dir).await?;
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let mut cloud = Cloud::prepare(&dir, layout)?;
    ca.configure(&cloud)?;
    cloud.start_node(0)?;
    cloud.ready().await?;
    let members = start_members(&dir, &["one"]).await?;
    let ensure_rejected = |args: &[&str], expected: &str| -> Result<()> {
        let error =
            cloud.photon(args).err().with_context(|| format!("photon unexpectedly accepted {args:?}"))?;
        ensure!(format!("{error:#}").contains(expected), "{args:?}: {error:#}");
        Ok(())
    };

    let create = ["lb", "certificate", "create"];
    ensure_rejected(
        &[&create[..], &["early", "--acme", "shop.example"]].concat(),
        "the project has no HTTPS listener",
    )?;
    ensure_rejected(
        &[&create[..], &["all", "--acme", "*.shop.example"]].concat(),
        "DNS-01 challenges need the setting dns_api",
    )?;
    #[rustfmt::skip]
    cloud.photon(&[
        "lb", "create", "shop", "--listen", "443", "--member", &members[0].address,
        "--acme", "Shop.Example,www.shop.example",
    ])?;
    for host in ["shop.example", "www.shop.example"] {
        ensure!(curl(443, host, &ca.root, &[])? == "one", "unexpected response for {host}");
    }
    ensure_rejected(
        &[&create[..], &["gone", "--acme", "gone.example"]].concat(),
        "the CA rejected gone.example: ",
    )?;
    let listing = cloud.photon(&["lb", "certificate", "list"])?;
    ensure!(listing.contains("next attempt: "), "the next attempt is not shown: {listing}");

    let before = fingerprint(&cloud)?;
    let renew = || cloud.photon(&["lb", "certificate", "update", "shop", "--acme", "shop.example"]);
    let response_count = with_client_load(&ca.root, renew)?;
    ensure!(fingerprint(&cloud)? != before, "the certificate is still the same");
    ensure!(curl(443, "shop.example", &ca.root, &[])? == "one", "the new certificate is not served");
    ensure!(curl(443, "www.shop.example", &ca.root, &[]).is_err(), "the removed host is still served");
    print_note(&format!("{response_count} clients were answered while their certificate was renewed"));
    Ok(())
}

/// The fingerprint of the load balancer's certificate.
fn fingerprint(cloud: &Cloud) -> Result<String> {
    let certificate = cloud.photon(&["--output", "json", "lb", "certificate", "show", "shop"])?;
    let certificate: Value = serde_json::from_str(&certificate)?;
    Ok(certificate["fingerprint"].as_str().context("a certificate has no fingerprint")?.to_owned())
}

/// Runs `work` while clients connect continuously, and returns the number of responses. Any failed request is
/// an error.
fn with_client_load(root: &Path, work: impl FnOnce() -> Result<String>) -> Result<usize> {
    let is_done = AtomicBool::new(false);
    let run_client = || -> Result<usize> {
        let mut response_count = 0;
        while !is_done.load(Ordering::Relaxed) || response_count == 0 {
            ensure!(curl(443, "shop.example", root, &[])? == "one", "unexpected response");
            response_count += 1;
        }
        Ok(response_count)
    };
    thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|_client| scope.spawn(run_client)).collect();
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        let mut response_count = 0;
        for client in clients {
            response_count += client.join().map_err(|_panic| anyhow!("a client panicked"))??;
        }
        result.map(|_output| response_count)
    })
}
