//! HTTPS as curl and openssl see it: several hosts behind one port, a certificate that is replaced while a client is connected, and
//! clients and members that prove who they are.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, ChildStdin, ChildStdout},
    time::timeout,
};

use super::{NAME, Run, TOLD_AT_MOST, members, say};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::output,
    wait::wait_for,
};

const ANSWERED_AT_MOST: Duration = Duration::from_secs(10);
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: a.example\r\n\r\n";

/// A connection of `openssl s_client`.
struct Client {
    requests: ChildStdin,
    answers: BufReader<ChildStdout>,
    /// Ends with the value.
    _process: Child,
}

impl Client {
    /// Connects to `a.example`, whose certificate has to be this one.
    fn start(port: u16, certificate: &Path) -> Result<Self> {
        let connect = format!("127.0.0.1:{port}");
        let mut process = tokio::process::Command::new("openssl")
            .args([
                "s_client",
                "-quiet",
                "-verify_return_error",
                "-servername",
                "a.example",
                "-connect",
                &connect,
            ])
            .arg("-CAfile")
            .arg(certificate)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        let requests = process.stdin.take().context("openssl takes nothing")?;
        let answers = BufReader::new(process.stdout.take().context("openssl says nothing")?);
        Ok(Self { requests, answers, _process: process })
    }

    /// Sends a request, and waits for the head of its answer and the name of the member behind it.
    async fn ask(&mut self, member: &str) -> Result<()> {
        self.requests.write_all(REQUEST).await?;
        self.requests.flush().await?;
        let answered = async {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                ensure!(self.answers.read_line(&mut head).await? > 0, "the connection has ended: {head}");
            }
            ensure!(head.starts_with("HTTP/1.1 200 "), "{head}");
            let mut name = vec![0; member.len()];
            self.answers.read_exact(&mut name).await?;
            ensure!(name == member.as_bytes(), "{} has answered", String::from_utf8_lossy(&name));
            Ok(())
        };
        timeout(ANSWERED_AT_MOST, answered).await.context("a request has no answer in time")?
    }
}

/// Makes a certificate for a host, and its key, with openssl.
pub(super) fn issue(folder: &Path, file: &str, host: &str) -> Result<()> {
    let path = |extension: &str| folder.join(format!("{file}.{extension}"));
    let (subject, names) = (format!("/CN={host}"), format!("subjectAltName=DNS:{host}"));
    output(
        Command::new("openssl")
            .args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2"])
            .args(["-subj", &subject, "-addext", &names])
            .arg("-out")
            .arg(path("crt"))
            .arg("-keyout")
            .arg(path("key")),
    )
    .map(drop)
}

/// What curl gets from a host, if that shows a certificate that this file vouches for.
pub(super) fn curl(port: u16, host: &str, certificate: &Path, more: &[&str]) -> Result<String> {
    let (resolve, url) = (format!("{host}:{port}:127.0.0.1"), format!("https://{host}:{port}/"));
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--max-time", "10", "--resolve", &resolve]);
    output(curl.arg("--cacert").arg(certificate).args(more).arg(url))
}

/// Has a client's certificate signed by another one that [`issue`] has made.
fn sign(folder: &Path, file: &str, ca: &str) -> Result<()> {
    let path = |file: &str, extension: &str| folder.join(format!("{file}.{extension}"));
    let (request, extensions) = (path(file, "csr"), path(file, "ext"));
    // Without any, older versions of openssl make a certificate that says nothing of what it is for.
    fs::write(&extensions, "basicConstraints=CA:FALSE\n")?;
    output(
        Command::new("openssl")
            .args(["req", "-newkey", "rsa:2048", "-nodes", "-subj", &format!("/CN={file}")])
            .arg("-keyout")
            .arg(path(file, "key"))
            .arg("-out")
            .arg(&request),
    )?;
    output(
        Command::new("openssl")
            .args(["x509", "-req", "-days", "2", "-CAcreateserial", "-in"])
            .arg(&request)
            .arg("-CA")
            .arg(path(ca, "crt"))
            .arg("-CAkey")
            .arg(path(ca, "key"))
            .arg("-extfile")
            .arg(&extensions)
            .arg("-out")
            .arg(path(file, "crt")),
    )
    .map(drop)
}

/// Has a listener that shows the certificate `renewed` let in ada alone, whom a CA knows.
fn clients_prove_who_they_are(cloud: &Cloud, folder: &Path, port: u16) -> Result<()> {
    issue(folder, "people", "people.example")?;
    sign(folder, "ada", "people")?;
    sign(folder, "eve", "people")?;
    let text = |file: &str| folder.join(file).display().to_string();
    cloud.photon(&["lb", "certificate", "create", "people", "--ca", &text("people.crt")])?;
    let listener = format!("{NAME}-{port}");
    let update = ["lb", "listener", "update", &listener, "--client-ca", "people"];
    cloud.photon(&[&update[..], &["--client-authentication", "mandatory"]].concat())?;
    cloud.photon(&["lb", "policy", "create", NAME, "--if", "subject CN != ada", "--reject"])?;

    let ask = |more: &[&str]| curl(port, "a.example", &folder.join("renewed.crt"), more);
    let of =
        |name: &str| ask(&["--cert", &text(&format!("{name}.crt")), "--key", &text(&format!("{name}.key"))]);
    ensure!(ask(&[]).is_err(), "a client without a certificate has got in");
    ensure!(of("ada")? == "one", "ada has another answer");
    let refused = of("eve").err().context("eve has got an answer")?;
    ensure!(format!("{refused:#}").contains("error: 403"), "{refused:#}");
    Ok(())
}

/// Has another load balancer send requests to this one, as ada.
async fn members_prove_who_they_are(cloud: &Cloud, folder: &Path, port: u16) -> Result<()> {
    let text = |file: &str| folder.join(file).display().to_string();
    let (listen, member) = (ports::free(1)?[0].to_string(), format!("127.0.0.1:{port}"));
    cloud.photon(&["lb", "certificate", "create", "servers", "--ca", &text("renewed.crt")])?;
    let (certificate, key) = (text("ada.crt"), text("ada.key"));
    cloud.photon(&["lb", "certificate", "create", "ada", "--certificate", &certificate, "--key", &key])?;
    #[rustfmt::skip]
    cloud.photon(&[
        "lb", "create", "front", "--listen", &listen, "--member", &member,
        "--tls-ca", "servers", "--tls-server-name", "a.example", "--tls-certificate", "ada",
        "--check-interval-ms", "200", "--check-fall", "1",
    ])?;
    let url = format!("http://127.0.0.1:{listen}/");
    let answer =
        output(Command::new("curl").args(["--silent", "--show-error", "--fail", "--max-time", "10", &url]))?;
    ensure!(answer == "one", "{answer}");

    cloud.photon(&["lb", "pool", "update", "front", "--tls-server-name", "b.example"])?;
    let show = || cloud.photon(&["lb", "show", "front"]);
    let why = "its certificate is not for b.example";
    let is_told = async || show().ok()?.contains(why).then_some(());
    let told =
        wait_for("photon lb show to say what is wrong with a certificate", TOLD_AT_MOST, is_told).await;
    told.with_context(|| format!("{:?}", show()))?;
    cloud.photon(&["lb", "delete", "front", "--cascade"]).map(drop)
}

/// From files that openssl has written to a certificate that nobody uses any more.
pub(in crate::scenarios) async fn hosts_have_certificates_that_change_under_their_clients(
    run: Run,
) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.folder, layout).await?;
    let members = members(&run.folder, &["one"]).await?;
    for (file, host) in [("a", "a.example"), ("renewed", "a.example"), ("b", "*.b.example")] {
        issue(&run.folder, file, host)?;
    }
    let path = |file: &str| run.folder.join(file);
    let text = |file: &str| path(file).display().to_string();
    let port = ports::free(1)?[0];
    let (listen, listener) = (port.to_string(), format!("{NAME}-{port}"));
    let refused = |words: &[&str], why: &str| -> Result<()> {
        let refused = cloud.photon(words).err().with_context(|| format!("photon has done {words:?}"))?;
        ensure!(format!("{refused:#}").contains(why), "{words:?}: {refused:#}");
        Ok(())
    };

    let (certificate, key, other_key) = (text("a.crt"), text("a.key"), text("b.key"));
    let create =
        ["lb", "create", NAME, "--listen", &listen, "--member", &members[0].address, "--certificate"];
    refused(
        &[&create[..], &[certificate.as_str(), "--key", &other_key]].concat(),
        "does not match the certificate",
    )?;
    cloud.photon(&[&create[..], &[certificate.as_str(), "--key", &key]].concat())?;
    for more in [&["--tlsv1.3"][..], &["--tls-max", "1.2"]] {
        ensure!(curl(port, "a.example", &path("a.crt"), more)? == "one", "{more:?} has another answer");
    }

    // HAProxy's users have both in one file.
    let both = [fs::read(path("b.key"))?, fs::read(path("b.crt"))?].concat();
    fs::write(path("both.pem"), both)?;
    cloud.photon(&["lb", "certificate", "create", "b", "--certificate", &text("both.pem")])?;
    cloud.photon(&["lb", "listener", "update", &listener, "--sni-certificate", "b"])?;
    ensure!(curl(port, "www.b.example", &path("b.crt"), &[])? == "one", "the second host has another answer");
    ensure!(
        curl(port, "a.example", &path("b.crt"), &[]).is_err(),
        "a.example shows the certificate of another"
    );

    let mut client = Client::start(port, &path("a.crt"))?;
    client.ask("one").await?;
    let (renewed, key) = (text("renewed.crt"), text("renewed.key"));
    cloud.photon(&["lb", "certificate", "update", NAME, "--certificate", &renewed, "--key", &key])?;
    client.ask("one").await?;
    ensure!(curl(port, "a.example", &path("renewed.crt"), &[])? == "one", "the new certificate is not shown");
    ensure!(curl(port, "a.example", &path("a.crt"), &[]).is_err(), "the old certificate is still shown");

    clients_prove_who_they_are(&cloud, &run.folder, port)?;
    members_prove_who_they_are(&cloud, &run.folder, port).await?;
    refused(&["lb", "certificate", "delete", "people"], "in use by listener ")?;
    refused(&["lb", "certificate", "delete", "b"], "in use by listener ")?;
    cloud.photon(&["lb", "delete", NAME, "--cascade"])?;
    cloud.photon(&["lb", "certificate", "delete", "b"])?;
    let listed = cloud.photon(&["lb", "certificate", "list"])?;
    ensure!(listed.contains("a.example") && !listed.contains("b.example"), "{listed}");
    say("a certificate was replaced; the client that was connected went on");
    Ok(())
}
