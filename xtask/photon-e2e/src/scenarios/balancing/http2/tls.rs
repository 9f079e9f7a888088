//! Checks RFC 9113's TLS requirements for HTTP/2 with OpenSSL's client.

use std::{
    io::Write as _,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};

use super::super::tls::issue;
use crate::{cloud::Cloud, ports};

/// Runs `openssl s_client` with `input` on stdin, and returns its stdout and stderr.
fn s_client(port: &str, options: &str, input: &str) -> Result<String> {
    let mut client = Command::new("openssl");
    client.args(["s_client", "-connect", &format!("127.0.0.1:{port}")]).args(options.split(' '));
    let mut client = client.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    client.stdin.take().context("openssl has no stdin")?.write_all(input.as_bytes())?;
    let output = client.wait_with_output()?;
    Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Creates a temporary HTTPS load balancer for `member` and checks its handshakes.
pub(super) fn check_rfc_9113_tls(cloud: &Cloud, dir: &Path, member: &str) -> Result<()> {
    issue(dir, "secured", "a.example")?;
    let port = ports::free(1)?[0].to_string();
    let certificate = dir.join("secured.crt").display().to_string();
    let key = dir.join("secured.key").display().to_string();
    #[rustfmt::skip]
    cloud.photon(&[
        "lb", "create", "secured", "--listen", &port, "--member", member,
        "--certificate", &certificate, "--key", &key,
    ])?;
    let required = "-alpn h2 -tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256 -groups P-256";
    for (section, options, input, expected) in [
        ("3.2", "-alpn h2c,http/1.1", "", "ALPN protocol: http/1.1"),
        ("9.2", "-alpn h2 -tls1_1 -cipher DEFAULT@SECLEVEL=0", "", "SSL alert number"),
        ("9.2.1", "-alpn h2 -tls1_2 -comp", "", "Compression: NONE"),
        // No ALPN here: the server's first HTTP/2 frame would arrive mid-handshake and make the client abort
        // first.
        ("9.2.1", "-tls1_2", "R\n", "no renegotiation"),
        ("9.2.2", required, "", "ALPN protocol: h2"),
    ] {
        let output = s_client(&port, options, input)?;
        ensure!(output.contains(expected), "§{section}: with {options}, {expected:?} is missing in {output}");
    }
    cloud.photon(&["lb", "delete", "secured", "--cascade"]).map(drop)
}
