//! Runs the files in `examples/`. The OpenTofu examples are in `systems` and `owners`.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use super::{Run, one_cloud::build_image, scripts::script, suites::run_in_dir};
use crate::{
    cloud::{binary, is_ready},
    dns::lookup,
    ports,
    process::Process,
    wait::wait_for,
};

const TIMEOUT: Duration = Duration::from_secs(30);
const CA: &str = ".flashdns/pki/ca.crt";
const TOKEN: &str = ".flashdns/pki/admin.token";

pub(super) async fn standalone_example_serves_a_zone(run: Run) -> Result<()> {
    let server = Standalone::start(&run.dir).await?;
    let context =
        format!("context set dns --flashdns-endpoint {} --ca {CA} --token-file {TOKEN}", server.url);
    for line in [&context, "dns zone create example.org", "dns record create example.org www A 192.0.2.7"] {
        let mut photon = Command::new(binary("photon")?);
        photon.args(line.split(' ')).env("PHOTON_CONFIG", run.dir.join("contexts.toml"));
        run_in_dir(&run.dir, &mut photon)?;
    }
    server.wait_for_address("192.0.2.7").await
}

pub(super) async fn http_api_example_publishes_a_record(run: Run) -> Result<()> {
    let server = Standalone::start(&run.dir).await?;
    let publish = |address| {
        let mut python = Command::new(example("http-api/publish_record.py"));
        python.args(["--endpoint", &server.url, "--ca", CA, "--token-file", TOKEN]);
        run_in_dir(&run.dir, python.args(["example.org", "www", address]).env("no_proxy", "127.0.0.1"))
    };
    for address in ["192.0.2.7", "192.0.2.8"] {
        publish(address)?;
        server.wait_for_address(address).await?;
    }
    let error = publish("no-address").err().context("an invalid address was accepted")?;
    ensure!(error.to_string().contains("error: invalid_argument: "), "{error}");
    Ok(())
}

pub(super) async fn shop_example_takes_an_order(run: Run) -> Result<()> {
    build_image(&run)?;
    script(run, "one_cloud/example.sh").await
}

fn example(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples").join(path)
}

/// The server of `examples/standalone`, on free ports.
struct Standalone {
    _process: Process,
    url: String,
    dns_port: u16,
}

impl Standalone {
    async fn start(dir: &Path) -> Result<Self> {
        let flashdns = binary("flashdns")?;
        let programs = flashdns.parent().context("the binary has no directory")?;
        run_in_dir(dir, Command::new(example("standalone/init.sh")).env("PATH", programs))?;

        let ports = ports::free(3)?;
        let arguments = [
            "serve".to_owned(),
            format!("--config={}", example("standalone/flashdns.toml").display()),
            format!("--set=server.listen=127.0.0.1:{}", ports[0]),
            format!("--set=server.admin_listen=127.0.0.1:{}", ports[1]),
            format!("--set=dns.listen=[\"127.0.0.1:{}\"]", ports[2]),
        ];
        // The example's paths are relative. Each scenario has its own process.
        env::set_current_dir(dir)?;
        let process = Process::start(&flashdns.to_string_lossy(), &arguments, &dir.join("flashdns.log"))?;
        let ready = async || is_ready(ports[1]).await.then_some(());
        wait_for("FlashDNS", TIMEOUT, ready).await.with_context(|| process.log_tail())?;
        Ok(Self { _process: process, url: format!("https://127.0.0.1:{}", ports[0]), dns_port: ports[2] })
    }

    async fn wait_for_address(&self, address: &str) -> Result<()> {
        let is_served = async || (lookup(self.dns_port, "www.example.org.").ok()? == [address]).then_some(());
        wait_for("the record", TIMEOUT, is_served).await
    }
}
