//! Proxies of others, each in front of a server that records what they take the same bytes for.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result};
use tokio::net::TcpStream;

use super::{ask, recorder::Recorder};
use crate::{
    ports,
    process::Process,
    proxies::{Speech, envoy, start_proxy},
    wait::wait_for,
};

const LISTENS_AFTER_AT_MOST: Duration = Duration::from_secs(30);

pub(super) struct Peer {
    pub(super) name: &'static str,
    address: String,
    behind: Recorder,
    _process: Process,
}

impl Peer {
    /// Starts nginx, HAProxy and Envoy.
    ///
    /// # Errors
    /// When one is not installed, or does not listen in time.
    pub(super) async fn start_all(folder: &Path) -> Result<Vec<Self>> {
        let program = envoy::fetch()?.display().to_string();
        let envoy = |port, behind_port| envoy::settings(Speech::Http, port, behind_port);
        Ok(vec![
            Self::start("nginx", "nginx", folder, nginx).await?,
            Self::start("haproxy", "haproxy", folder, haproxy).await?,
            Self::start("envoy", &program, folder, envoy).await?,
        ])
    }

    async fn start(
        name: &'static str,
        program: &str,
        folder: &Path,
        settings: fn(u16, u16) -> String,
    ) -> Result<Self> {
        let (behind, port) = (Recorder::start().await?, ports::free(1)?[0]);
        let settings = settings(port, behind.address.port());
        let process = start_proxy(program, &[], &folder.join(name), &settings)?;
        let address = format!("127.0.0.1:{port}");
        let reached = async || TcpStream::connect(&address).await.ok().map(drop);
        let listens = wait_for(name, LISTENS_AFTER_AT_MOST, reached).await;
        listens.with_context(|| process.last_words())?;
        Ok(Self { name, address, behind, _process: process })
    }

    /// The requests that these bytes are to this one, in words.
    ///
    /// # Errors
    /// When it does not end the connection.
    pub(super) async fn read(&self, bytes: &[u8]) -> Result<Vec<String>> {
        ask(&self.address, bytes).await?;
        Ok(self.behind.take().requests)
    }
}

fn nginx(port: u16, behind_port: u16) -> String {
    format!(
        "user root; daemon off; worker_processes 1; pid pid; error_log stderr crit;
events {{}}
http {{
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    server {{
        listen 127.0.0.1:{port};
        location / {{
            proxy_pass http://127.0.0.1:{behind_port}; proxy_http_version 1.1; proxy_set_header Host $http_host;
        }}
    }}
}}\n"
    )
}

fn haproxy(port: u16, behind_port: u16) -> String {
    format!(
        "defaults
    mode http
    timeout client 60s
    timeout server 60s
    timeout connect 5s
listen all
    bind 127.0.0.1:{port}
    server one 127.0.0.1:{behind_port}\n"
    )
}
