//! Forwards queries for non-local names to the node's resolvers.
//!
//! This gives guests access only to port 53 of those resolvers.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use domain::base::{Message, iana::Rcode};
use tokio::{
    fs,
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    time::timeout,
};

const RESOLV_CONF: &str = "/etc/resolv.conf";
/// The same limit as in the C library.
const RESOLVERS_MAX: usize = 3;
/// The timeout per resolver. Guests retry after 5 seconds.
const RESOLVER_TIMEOUT: Duration = Duration::from_millis(1_500);
const MESSAGE_BYTES_MAX: usize = 65_535;

/// The upstream DNS resolvers.
#[derive(Debug)]
pub(crate) struct Resolvers {
    /// If empty, the resolvers in `/etc/resolv.conf` are used.
    configured: Vec<IpAddr>,
    port: u16,
}

impl Resolvers {
    pub(crate) fn new(configured: Vec<IpAddr>) -> Self {
        Self { configured, port: 53 }
    }

    /// Returns the first successful response, or else the last error response, or `None` if no resolver
    /// responds. With `allow_tcp`, a truncated response is retried over TCP.
    pub(crate) async fn resolve(&self, query: &[u8], allow_tcp: bool) -> Option<Vec<u8>> {
        let mut error_reply = None;
        for resolver in self.addresses().await.into_iter().take(RESOLVERS_MAX) {
            let request = exchange((resolver, self.port).into(), query, allow_tcp);
            match timeout(RESOLVER_TIMEOUT, request).await {
                Ok(Ok(reply)) if !matches!(reply.header().rcode(), Rcode::SERVFAIL | Rcode::REFUSED) => {
                    return Some(reply.into_octets());
                }
                Ok(Ok(reply)) => error_reply = Some(reply.into_octets()),
                Ok(Err(error)) => tracing::debug!(%resolver, %error, "could not query a resolver"),
                Err(_elapsed) => tracing::debug!(%resolver, "a resolver timed out"),
            }
        }
        error_reply
    }

    pub(crate) async fn addresses(&self) -> Vec<IpAddr> {
        if self.configured.is_empty() {
            // Read the file every time, because a new DHCP lease on the node can change it.
            return parse_resolv_conf(&fs::read_to_string(RESOLV_CONF).await.unwrap_or_default());
        }
        self.configured.clone()
    }
}

/// Parses the `nameserver` lines of a `resolv.conf` file.
fn parse_resolv_conf(text: &str) -> Vec<IpAddr> {
    let server = |line: &str| {
        let mut fields = line.split_whitespace();
        fields.next().filter(|field| *field == "nameserver")?;
        fields.next()?.parse().ok()
    };
    text.lines().filter_map(server).collect()
}

pub(super) async fn exchange(
    resolver: SocketAddr,
    query: &[u8],
    allow_tcp: bool,
) -> io::Result<Message<Vec<u8>>> {
    let mut request = Message::from_octets(query.to_vec()).map_err(io::Error::other)?;
    let original_id = request.header().id();
    // Use a random ID so that neither the guest nor a third party can spoof the response.
    request.header_mut().set_id(rand::random());
    let mut reply = exchange_udp(resolver, &request).await?;
    if allow_tcp && reply.header().tc() {
        reply = exchange_tcp(resolver, &request).await?;
    }
    reply.header_mut().set_id(original_id);
    Ok(reply)
}

async fn exchange_udp(resolver: SocketAddr, request: &Message<Vec<u8>>) -> io::Result<Message<Vec<u8>>> {
    let unspecified: IpAddr = match resolver {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((unspecified, 0)).await?;
    socket.connect(resolver).await?;
    socket.send(request.as_slice()).await?;
    let mut buffer = vec![0; MESSAGE_BYTES_MAX];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if let Ok(reply) = Message::from_octets(buffer[..length].to_vec())
            && reply.is_answer(request)
        {
            return Ok(reply);
        }
    }
}

async fn exchange_tcp(resolver: SocketAddr, request: &Message<Vec<u8>>) -> io::Result<Message<Vec<u8>>> {
    let mut stream = TcpStream::connect(resolver).await?;
    stream.write_all(&with_length_prefix(request.as_slice())?).await?;
    let mut reply = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut reply).await?;
    let reply = Message::from_octets(reply).map_err(io::Error::other)?;
    if reply.is_answer(request) { Ok(reply) } else { Err(io::ErrorKind::InvalidData.into()) }
}

/// Prefixes a message with its length, for TCP (RFC 1035 §4.2.2).
pub(super) fn with_length_prefix(message: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    Ok([&length.to_be_bytes(), message].concat())
}

#[cfg(test)]
mod tests {
    use domain::base::{MessageBuilder, Name, Rtype};
    use tokio::net::TcpListener;

    use super::*;

    fn question() -> Vec<u8> {
        let mut question = MessageBuilder::new_vec().question();
        question.header_mut().set_id(7);
        question.push((&"example.org".parse::<Name<Vec<u8>>>().unwrap(), Rtype::A)).unwrap();
        question.finish()
    }

    fn reply(query: &[u8], is_truncated: bool) -> Vec<u8> {
        let query = Message::from_octets(query).unwrap();
        let mut reply = MessageBuilder::new_vec().start_answer(&query, Rcode::NXDOMAIN).unwrap();
        reply.header_mut().set_tc(is_truncated);
        reply.finish()
    }

    #[test]
    fn parses_nameservers_from_resolv_conf() {
        let text = "# nameserver 10.0.0.1\nsearch example.org\nnameserver 10.0.0.2\nnameserver\tfd00::2 \n\
                    nameserver fe80::1%eth0\nnameservers 10.0.0.3\nnameserver";
        assert_eq!(
            parse_resolv_conf(text).iter().map(ToString::to_string).collect::<Vec<_>>(),
            ["10.0.0.2", "fd00::2"]
        );
    }

    #[tokio::test]
    async fn truncated_response_is_retried_over_tcp_if_allowed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let socket = UdpSocket::bind(("127.0.0.1", port)).await.unwrap();
        let resolver = async {
            let mut buffer = [0; 512];
            for _ in 0..2 {
                let (length, peer) = socket.recv_from(&mut buffer).await.unwrap();
                // A response with the wrong ID arrives first and must be ignored.
                let mut spoofed = reply(&buffer[..length], false);
                spoofed[0] ^= 1;
                socket.send_to(&spoofed, peer).await.unwrap();
                socket.send_to(&reply(&buffer[..length], true), peer).await.unwrap();
            }
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut query = vec![0; stream.read_u16().await.unwrap().into()];
            stream.read_exact(&mut query).await.unwrap();
            stream.write_all(&with_length_prefix(&reply(&query, false)).unwrap()).await.unwrap();
        };
        let resolvers = Resolvers { configured: vec!["127.0.0.1".parse().unwrap()], port };
        let question = question();
        let guest = async {
            let truncated = resolvers.resolve(&question, false).await.unwrap();
            assert_eq!(truncated, reply(&question, true));
            assert_eq!(resolvers.resolve(&question, true).await.unwrap(), reply(&question, false));
        };
        tokio::join!(resolver, guest);
    }
}
