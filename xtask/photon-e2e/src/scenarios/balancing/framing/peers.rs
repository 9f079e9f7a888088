//! Third-party proxies, each with a backend that records how the proxy parsed its input.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result};
use tokio::net::TcpStream;

use super::{recorder::Recorder, send_until_closed};
use crate::{
    ports,
    process::Process,
    proxies::{FrontendProtocol, envoy, start_proxy},
    wait::wait_for,
};

const START_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Peer {
    pub(super) name: &'static str,
    address: String,
    backend: Recorder,
    _process: Process,
}

impl Peer {
    /// Starts nginx, HAProxy and Envoy.
    pub(super) async fn start_all(dir: &Path) -> Result<Vec<Self>> {
        let program = envoy::fetch()?.display().to_string();
        let envoy = |port, backend_port| envoy::settings(FrontendProtocol::Http, port, backend_port);
        Ok(vec![
            Self::start("nginx", "nginx", dir, nginx).await?,
            Self::start("haproxy", "haproxy", dir, haproxy).await?,
            Self::start("envoy", &program, dir, envoy).await?,
        ])
    }

    async fn start(
        name: &'static str,
        program: &str,
        dir: &Path,
        settings: fn(u16, u16) -> String,
    ) -> Result<Self> {
        let backend = Recorder::start().await?;
        let port = ports::free(1)?[0];
        let settings = settings(port, backend.address.port());
        let process = start_proxy(program, &[], &dir.join(name), &settings)?;
        let address = format!("127.0.0.1:{port}");
        let is_listening = async || TcpStream::connect(&address).await.ok().map(drop);
        let result = wait_for(name, START_TIMEOUT, is_listening).await;
        result.with_context(|| process.log_tail())?;
        Ok(Self { name, address, backend, _process: process })
    }

    /// Sends `bytes` to the proxy and returns a summary of each request that it forwards.
    pub(super) async fn parse(&self, bytes: &[u8]) -> Result<Vec<String>> {
        send_until_closed(&self.address, bytes).await?;
        Ok(self.backend.take().requests)
    }
}

fn nginx(port: u16, backend_port: u16) -> String {
    format!(
        "user root; daemon off; worker_processes 1; pid pid; error_log stderr crit;
events {{}}
http {{
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    server {{
        listen 127.0.0.1:{port};
        location / {{
            proxy_pass http://127.0.0.1:{backend_port}; proxy_http_version 1.1; proxy_set_header Host $http_host;
        }}
    }}
}}\n"
    )
}

fn haproxy(port: u16, backend_port: u16) -> String {
    format!(
        "defaults
    mode http
    timeout client 60s
    timeout server 60s
    timeout connect 5s
listen all
    bind 127.0.0.1:{port}
    server one 127.0.0.1:{backend_port}\n"
    )
}
