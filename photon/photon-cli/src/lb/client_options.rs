//! Options for session persistence, allowlists and rate limits.

use anyhow::{Result, ensure};
use clap::Args;
use fiberlb_proto::v1::{Cidrs, HostNames, InsertHeaders, ListHostNamesRequest, ListenerSpec};
pub(super) use photon_client::syntax::persistence::{format_persistence, persistence};
use tonic::Code;

use super::{Session, lists::replacement};

/// Host names and trusted proxies of an HTTP or HTTPS listener.
#[derive(Debug, Args)]
pub(super) struct WebOptions {
    /// Serve only this host name, e.g. shop.example or '*.shop.example', and share the port. Repeatable;
    /// replaces the list, and an empty string clears it.
    #[arg(long = "host", value_name = "NAME", value_delimiter = ',')]
    pub(super) hosts: Vec<String>,
    /// Replace the client's Forwarded, X-Forwarded-* and X-Real-IP headers with FiberLB's own. Default:
    /// false.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    pub(super) replace_forwarded_headers: Option<bool>,
    /// Accept forwarding headers only from this CIDR; implies --replace-forwarded-headers. Repeatable; an
    /// empty string clears the list.
    #[arg(long = "trusted-proxy", value_name = "CIDR", value_delimiter = ',')]
    pub(super) trusted_proxies: Vec<String>,
}

impl WebOptions {
    fn is_used(&self) -> bool {
        !self.hosts.is_empty() || self.replace_forwarded_headers.is_some() || !self.trusted_proxies.is_empty()
    }

    pub(super) fn apply(&self, spec: &mut ListenerSpec) {
        let has_proxies = self.trusted_proxies.iter().any(|cidr| !cidr.is_empty());
        spec.host_names = replacement(&self.hosts).map(|names| HostNames { names });
        spec.trusted_proxies = replacement(&self.trusted_proxies).map(|cidrs| Cidrs { cidrs });
        spec.replace_forwarded_headers =
            self.replace_forwarded_headers.or_else(|| has_proxies.then_some(true));
    }

    /// Fails if the server would silently ignore these options.
    pub(super) async fn ensure_supported(&self, session: &Session) -> Result<()> {
        if !self.is_used() {
            return Ok(());
        }
        // A server that knows host names refuses this token before it reads any of them.
        let page_token = "probe".to_owned();
        let request = session.request(ListHostNamesRequest { project: session.project(), page_token });
        let response = session.client.sharing().list_host_names(request).await;
        let is_older = response.is_err_and(|status| status.code() == Code::Unimplemented);
        ensure!(
            !is_older,
            "host names and replaced forwarding headers need a newer FiberLB; upgrade all nodes first"
        );
        Ok(())
    }
}

/// Client allowlist, rate limits and forwarded headers.
#[derive(Debug, Args)]
pub(super) struct ClientOptions {
    /// Allow only clients in this CIDR, e.g. 10.0.0.0/8. Repeatable; an empty string allows all.
    #[arg(long = "allow", value_name = "CIDR", value_delimiter = ',')]
    allowed: Vec<String>,
    /// Maximum requests per second per client on each node; 0: unlimited. Excess requests get 429.
    /// Default: 0.
    #[arg(long, value_name = "COUNT")]
    client_request_limit: Option<u32>,
    /// Maximum concurrent connections per client on each node; 0: unlimited. Excess connections get 429.
    /// Default: 0.
    #[arg(long, value_name = "COUNT")]
    client_connection_limit: Option<u32>,
    /// Send the client address to members in X-Forwarded-For. If false, the client's header is passed
    /// through, so the client must be a proxy. Default: true.
    #[arg(long, value_name = "true|false")]
    x_forwarded_for: Option<bool>,
    /// Like --x-forwarded-for, for the port the client connected to. Default: true.
    #[arg(long, value_name = "true|false")]
    x_forwarded_port: Option<bool>,
    /// Like --x-forwarded-for, for the client protocol (http or https). Default: true.
    #[arg(long, value_name = "true|false")]
    x_forwarded_proto: Option<bool>,
}

impl ClientOptions {
    /// Copies the given options into `spec`.
    pub(super) fn apply(self, spec: &mut ListenerSpec) {
        if !self.allowed.is_empty() {
            let cidrs = self.allowed.into_iter().filter(|cidr| !cidr.is_empty()).collect();
            spec.allowed_cidrs = Some(Cidrs { cidrs });
        }
        spec.client_request_limit = self.client_request_limit;
        spec.client_connection_limit = self.client_connection_limit;
        spec.insert_headers = Some(InsertHeaders {
            x_forwarded_for: self.x_forwarded_for,
            x_forwarded_port: self.x_forwarded_port,
            x_forwarded_proto: self.x_forwarded_proto,
        });
    }
}
