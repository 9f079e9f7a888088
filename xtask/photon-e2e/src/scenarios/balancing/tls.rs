//! HTTPS tested with curl and OpenSSL: SNI, replacing a certificate while a client is connected, and mutual
//! TLS with clients and members.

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

use super::{NAME, Run, STATUS_TIMEOUT, print_note, start_members};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    process::output,
    wait::wait_for,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: a.example\r\n\r\n";

/// A persistent connection through `openssl s_client`.
struct Client {
    requests: ChildStdin,
    responses: BufReader<ChildStdout>,
    /// Killed on drop.
    _process: Child,
}

impl Client {
    /// Connects to `a.example`, trusting only `certificate`.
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
        let requests = process.stdin.take().context("openssl has no stdin")?;
        let responses = BufReader::new(process.stdout.take().context("openssl has no stdout")?);
        Ok(Self { requests, responses, _process: process })
    }

    /// Sends a request and checks that `member` responds.
    async fn request(&mut self, member: &str) -> Result<()> {
        self.requests.write_all(REQUEST).await?;
        self.requests.flush().await?;
        let read_response = async {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                ensure!(self.responses.read_line(&mut head).await? > 0, "the connection was closed: {head}");
            }
            ensure!(head.starts_with("HTTP/1.1 200 "), "{head}");
            let mut name = vec![0; member.len()];
            self.responses.read_exact(&mut name).await?;
            ensure!(name == member.as_bytes(), "{} has answered", String::from_utf8_lossy(&name));
            Ok(())
        };
        timeout(REQUEST_TIMEOUT, read_response).await.context("a request timed out")?
    }
}

/// Creates a self-signed certificate and key for `host`.
pub(super) fn issue(dir: &Path, file: &str, host: &str) -> Result<()> {
    let path = |extension: &str| dir.join(format!("{file}.{extension}"));
    let subject = format!("/CN={host}");
    let names = format!("subjectAltName=DNS:{host}");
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

/// Requests `/` from `host` over HTTPS, trusting only `certificate`.
pub(super) fn curl(port: u16, host: &str, certificate: &Path, extra_args: &[&str]) -> Result<String> {
    let resolve = format!("{host}:{port}:127.0.0.1");
    let url = format!("https://{host}:{port}/");
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--max-time", "10", "--resolve", &resolve]);
    output(curl.arg("--cacert").arg(certificate).args(extra_args).arg(url))
}

/// Creates a client certificate signed by `ca`, which must come from [`issue`].
fn sign(dir: &Path, file: &str, ca: &str) -> Result<()> {
    let path = |file: &str, extension: &str| dir.join(format!("{file}.{extension}"));
    let request = path(file, "csr");
    let extensions = path(file, "ext");
    // Without extensions, older OpenSSL versions do not mark the certificate as a leaf.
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

/// Requires client certificates on the listener, and checks that only ada is admitted. The listener must be
/// serving the `renewed` certificate.
fn check_client_authentication(cloud: &Cloud, dir: &Path, port: u16) -> Result<()> {
    issue(dir, "people", "people.example")?;
    sign(dir, "ada", "people")?;
    sign(dir, "eve", "people")?;
    let path_arg = |file: &str| dir.join(file).display().to_string();
    cloud.photon(&["lb", "certificate", "create", "people", "--ca", &path_arg("people.crt")])?;
    let listener = format!("{NAME}-{port}");
    let update = ["lb", "listener", "update", &listener, "--client-ca", "people"];
    cloud.photon(&[&update[..], &["--client-authentication", "mandatory"]].concat())?;
    cloud.photon(&["lb", "policy", "create", NAME, "--if", "subject CN != ada", "--reject"])?;

    let request = |extra_args: &[&str]| curl(port, "a.example", &dir.join("renewed.crt"), extra_args);
    let request_as = |name: &str| {
        request(&["--cert", &path_arg(&format!("{name}.crt")), "--key", &path_arg(&format!("{name}.key"))])
    };
    ensure!(request(&[]).is_err(), "a client without a certificate was admitted");
    ensure!(request_as("ada")? == "one", "unexpected response for ada");
    let error = request_as("eve").err().context("eve was admitted")?;
    ensure!(format!("{error:#}").contains("error: 403"), "{error:#}");
    Ok(())
}

/// Checks TLS to members, with a second load balancer that connects to this one as ada.
async fn check_member_tls(cloud: &Cloud, dir: &Path, port: u16) -> Result<()> {
    let path_arg = |file: &str| dir.join(file).display().to_string();
    let listen = ports::free(1)?[0].to_string();
    let member = format!("127.0.0.1:{port}");
    cloud.photon(&["lb", "certificate", "create", "servers", "--ca", &path_arg("renewed.crt")])?;
    let certificate = path_arg("ada.crt");
    let key = path_arg("ada.key");
    cloud.photon(&["lb", "certificate", "create", "ada", "--certificate", &certificate, "--key", &key])?;
    #[rustfmt::skip]
    cloud.photon(&[
        "lb", "create", "front", "--listen", &listen, "--member", &member,
        "--tls-ca", "servers", "--tls-server-name", "a.example", "--tls-certificate", "ada",
        "--check-interval-ms", "200", "--check-fall", "1",
    ])?;
    let url = format!("http://127.0.0.1:{listen}/");
    let body =
        output(Command::new("curl").args(["--silent", "--show-error", "--fail", "--max-time", "10", &url]))?;
    ensure!(body == "one", "{body}");

    cloud.photon(&["lb", "pool", "update", "front", "--tls-server-name", "b.example"])?;
    let show = || cloud.photon(&["lb", "show", "front"]);
    let expected = "its certificate is not for b.example";
    let is_reported = async || show().ok()?.contains(expected).then_some(());
    let result =
        wait_for("photon lb show to report the certificate error", STATUS_TIMEOUT, is_reported).await;
    result.with_context(|| format!("{:?}", show()))?;
    cloud.photon(&["lb", "delete", "front", "--cascade"]).map(drop)
}

/// Covers a certificate's life cycle, from importing OpenSSL's files to deleting it.
pub(in crate::scenarios) async fn certificates_are_selected_by_sni_and_rotated_live(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let members = start_members(&run.dir, &["one"]).await?;
    for (file, host) in [("a", "a.example"), ("renewed", "a.example"), ("b", "*.b.example")] {
        issue(&run.dir, file, host)?;
    }
    let path = |file: &str| run.dir.join(file);
    let path_arg = |file: &str| path(file).display().to_string();
    let port = ports::free(1)?[0];
    let listen = port.to_string();
    let listener = format!("{NAME}-{port}");
    let ensure_rejected = |args: &[&str], expected: &str| -> Result<()> {
        let error =
            cloud.photon(args).err().with_context(|| format!("photon unexpectedly accepted {args:?}"))?;
        ensure!(format!("{error:#}").contains(expected), "{args:?}: {error:#}");
        Ok(())
    };

    let certificate = path_arg("a.crt");
    let key = path_arg("a.key");
    let other_key = path_arg("b.key");
    let create =
        ["lb", "create", NAME, "--listen", &listen, "--member", &members[0].address, "--certificate"];
    ensure_rejected(
        &[&create[..], &[certificate.as_str(), "--key", &other_key]].concat(),
        "does not match the certificate",
    )?;
    cloud.photon(&[&create[..], &[certificate.as_str(), "--key", &key]].concat())?;
    for extra_args in [&["--tlsv1.3"][..], &["--tls-max", "1.2"]] {
        ensure!(
            curl(port, "a.example", &path("a.crt"), extra_args)? == "one",
            "unexpected response with {extra_args:?}"
        );
    }

    // HAProxy users keep the key and the certificate in one file.
    let bundle = [fs::read(path("b.key"))?, fs::read(path("b.crt"))?].concat();
    fs::write(path("both.pem"), bundle)?;
    cloud.photon(&["lb", "certificate", "create", "b", "--certificate", &path_arg("both.pem")])?;
    cloud.photon(&["lb", "listener", "update", &listener, "--sni-certificate", "b"])?;
    ensure!(
        curl(port, "www.b.example", &path("b.crt"), &[])? == "one",
        "unexpected response for the second host"
    );
    ensure!(
        curl(port, "a.example", &path("a.crt"), &[])? == "one",
        "unexpected response for the first host after adding the second"
    );

    let mut client = Client::start(port, &path("a.crt"))?;
    client.request("one").await?;
    let renewed = path_arg("renewed.crt");
    let key = path_arg("renewed.key");
    cloud.photon(&["lb", "certificate", "update", NAME, "--certificate", &renewed, "--key", &key])?;
    client.request("one").await?;
    ensure!(
        curl(port, "a.example", &path("renewed.crt"), &[])? == "one",
        "the new certificate is not served"
    );
    ensure!(curl(port, "a.example", &path("a.crt"), &[]).is_err(), "the old certificate is still served");

    check_client_authentication(&cloud, &run.dir, port)?;
    check_member_tls(&cloud, &run.dir, port).await?;
    ensure_rejected(&["lb", "certificate", "delete", "people"], "in use by listener ")?;
    ensure_rejected(&["lb", "certificate", "delete", "b"], "in use by listener ")?;
    cloud.photon(&["lb", "delete", NAME, "--cascade"])?;
    cloud.photon(&["lb", "certificate", "delete", "b"])?;
    let listing = cloud.photon(&["lb", "certificate", "list"])?;
    ensure!(listing.contains("a.example") && !listing.contains("b.example"), "{listing}");
    print_note("a certificate was replaced without breaking an open connection");
    Ok(())
}
