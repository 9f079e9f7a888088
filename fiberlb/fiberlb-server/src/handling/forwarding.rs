//! Replaces forwarding headers, and finds the client behind trusted proxies. Pure.

use std::net::{IpAddr, SocketAddr};

use fiberlb_http::Request;

use super::{Handling, HeadEdits, rewrite::is_same_header};

const FORWARDED_NAME_PREFIX: &str = "X-Forwarded-";
const FORWARDED_FOR: &str = "X-Forwarded-For";
const PREFIX: &str = "X-Forwarded-Prefix";
const REAL_IP: &str = "X-Real-IP";
/// Other headers from which frameworks take the client's address.
const CLIENT_ADDRESS_HEADERS: [&str; 6] =
    ["Forwarded", REAL_IP, "Client-IP", "X-Client-IP", "True-Client-IP", "CF-Connecting-IP"];

pub(super) fn is_forwarding_header(name: &[u8]) -> bool {
    name.get(..FORWARDED_NAME_PREFIX.len()).is_some_and(|start| is_same_header(start, FORWARDED_NAME_PREFIX))
        || CLIENT_ADDRESS_HEADERS.iter().any(|other| is_same_header(name, other))
}

fn values<'a>(request: &Request<'a>, header: &str) -> Vec<&'a [u8]> {
    let headers =
        request.headers().filter(|(name, value)| name.eq_ignore_ascii_case(header) && !value.is_empty());
    headers.map(|(_, value)| value).collect()
}

fn parse_hop(hop: &[u8]) -> Option<SocketAddr> {
    let text = str::from_utf8(hop.trim_ascii()).ok()?;
    text.parse().map(|ip| SocketAddr::new(ip, 0)).or_else(|_| text.parse()).ok()
}

impl Handling {
    pub(super) fn is_trusted(&self, address: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|cidr| cidr.contains(address))
    }

    /// Whether a trusted proxy has received the request over HTTPS.
    pub(crate) fn is_forwarded_https(&self, peer: IpAddr, request: &Request<'_>) -> bool {
        let last_scheme = || values(request, "X-Forwarded-Proto").pop()?.rsplit(|byte| *byte == b',').next();
        self.is_trusted(peer)
            && last_scheme().is_some_and(|scheme| scheme.trim_ascii().eq_ignore_ascii_case(b"https"))
    }

    /// The last hop that is not a trusted proxy. Earlier entries of `X-Forwarded-For` are that client's own
    /// claims.
    pub(crate) fn client(&self, peer: SocketAddr, request: &Request<'_>) -> SocketAddr {
        let mut client = peer;
        if self.is_trusted(peer.ip()) {
            let hops = values(request, FORWARDED_FOR)
                .into_iter()
                .flat_map(|value| value.split(|byte| *byte == b','));
            for hop in hops.rev().map_while(parse_hop) {
                client = hop;
                if !self.is_trusted(hop.ip()) {
                    break;
                }
            }
        }
        client
    }
}

impl HeadEdits<'_> {
    /// Emits all forwarding headers of a request. `prefix` is the part of the path that was stripped.
    pub(super) fn forwarding_headers(
        &self,
        request: &Request<'_>,
        prefix: &str,
        mut emit: impl FnMut(&str, &[u8]),
    ) {
        let peer = self.peer.ip().to_canonical().to_string();
        let is_trusted = self.handling.is_trusted(self.peer.ip());
        let inherited = |name| if is_trusted { values(request, name) } else { Vec::new() };
        if is_trusted {
            for (name, value) in request.headers() {
                // The proxy may have let a client's `X_Forwarded_Host` through.
                let is_canonical = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
                let is_rebuilt =
                    [FORWARDED_FOR, PREFIX, REAL_IP].iter().any(|other| name.eq_ignore_ascii_case(other));
                if is_forwarding_header(name.as_bytes()) && is_canonical && !is_rebuilt && !value.is_empty() {
                    emit(name, value);
                }
            }
            let mut hops = inherited(FORWARDED_FOR);
            hops.push(peer.as_bytes());
            emit(FORWARDED_FOR, &hops.join(&b", "[..]));
            let client = self.handling.client(self.peer, request).ip().to_canonical();
            emit(REAL_IP, client.to_string().as_bytes());
        } else {
            emit(FORWARDED_FOR, peer.as_bytes());
            emit(REAL_IP, peer.as_bytes());
        }
        let mut port = itoa::Buffer::new();
        for (name, value) in [
            ("X-Forwarded-Proto", if self.is_tls { "https" } else { "http" }),
            ("X-Forwarded-Port", port.format(self.port)),
            ("X-Forwarded-Host", request.host),
        ] {
            if !value.is_empty() && inherited(name).is_empty() {
                emit(name, value.as_bytes());
            }
        }
        let prefix = [inherited(PREFIX).pop().unwrap_or_default(), prefix.as_bytes()].concat();
        if !prefix.is_empty() {
            emit(PREFIX, &prefix);
        }
    }
}
