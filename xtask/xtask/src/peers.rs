//! Fetches the newest etcd, HAProxy, nginx, Knot, NSD, BIND, OVN and libvirt for the benchmarks.
//!
//! They come from Debian unstable and run with its libraries, so the host's packages stay as they are.

use std::{env, fs, iter, process::Command};

use anyhow::{Context as _, Result};
use xtask::{cache, process};

/// The benchmarks that use these peers.
pub(crate) const BENCHMARKS: [&str; 6] = ["flaredb", "chainfire", "dns", "fiberlb", "prismnet", "plasmavmc"];

/// Makes `command` find these peers instead of the host's. Downloads them on first use.
pub(crate) fn prefer(command: &mut Command) -> Result<()> {
    let dir = cache::suite("debian-sid-peers", |dir| {
        fs::write(dir.join("wrapper.sh"), include_str!("peers/wrapper.sh"))?;
        let mut fetch = Command::new("bash");
        process::output(fetch.args(["-c", include_str!("peers/fetch.sh")]).current_dir(dir)).map(drop)
    })
    .context("cannot fetch the peers from Debian unstable; --host-peers uses the installed ones")?;
    let host_path = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths(iter::once(dir.join("bin")).chain(env::split_paths(&host_path)))?;
    command.env("PATH", path);
    command.env("PEERS_DIR", &dir);
    command.env("NGINX_STREAM_MODULE", dir.join("libexec/ngx_stream_module.so"));
    Ok(())
}
