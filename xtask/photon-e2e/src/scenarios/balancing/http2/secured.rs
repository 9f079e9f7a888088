//! What RFC 9113 demands of TLS under HTTP/2, as OpenSSL's client sees it.

use std::{
    io::Write as _,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};

use super::super::tls::issue;
use crate::{cloud::Cloud, ports};

/// All that `openssl s_client` says when this is typed into it.
fn talk(port: &str, options: &str, typed: &str) -> Result<String> {
    let mut client = Command::new("openssl");
    client.args(["s_client", "-connect", &format!("127.0.0.1:{port}")]).args(options.split(' '));
    let mut client = client.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    client.stdin.take().context("openssl takes nothing")?.write_all(typed.as_bytes())?;
    let said = client.wait_with_output()?;
    Ok(String::from_utf8_lossy(&[said.stdout, said.stderr].concat()).into_owned())
}

/// Tries a new load balancer for HTTPS in front of a member.
pub(super) fn keeps_to_rfc_9113(cloud: &Cloud, folder: &Path, member: &str) -> Result<()> {
    issue(folder, "secured", "a.example")?;
    let port = ports::free(1)?[0].to_string();
    let [certificate, key] =
        ["secured.crt", "secured.key"].map(|file| folder.join(file).display().to_string());
    #[rustfmt::skip]
    cloud.photon(&[
        "lb", "create", "secured", "--listen", &port, "--member", member,
        "--certificate", &certificate, "--key", &key,
    ])?;
    let required = "-alpn h2 -tls1_2 -cipher ECDHE-RSA-AES128-GCM-SHA256 -groups P-256";
    for (section, options, typed, expected) in [
        ("3.2", "-alpn h2c,http/1.1", "", "ALPN protocol: http/1.1"),
        ("9.2", "-alpn h2 -tls1_1 -cipher DEFAULT@SECLEVEL=0", "", "SSL alert number"),
        ("9.2.1", "-alpn h2 -tls1_2 -comp", "", "Compression: NONE"),
        // The first frame of HTTP/2 would come in between, and the client would give up by itself.
        ("9.2.1", "-tls1_2", "R\n", "no renegotiation"),
        ("9.2.2", required, "", "ALPN protocol: h2"),
    ] {
        let said = talk(&port, options, typed)?;
        ensure!(said.contains(expected), "§{section}: with {options}, {expected:?} is missing in {said}");
    }
    cloud.photon(&["lb", "delete", "secured", "--cascade"]).map(drop)
}
