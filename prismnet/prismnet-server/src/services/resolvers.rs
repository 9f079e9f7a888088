//! Asks the machine's resolvers for names that the network does not know itself.
//!
//! By this, guests reach nothing of the machine but port 53 of these resolvers.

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

/// Where the machine keeps its own.
const FILE: &str = "/etc/resolv.conf";
/// As many as the C library asks.
const ASKED_MAX: usize = 3;
/// How long each of them has. Guests ask again after 5 seconds.
const WITHIN: Duration = Duration::from_millis(1_500);
const MESSAGE_BYTES_MAX: usize = 65_535;

/// Whom to ask.
#[derive(Debug)]
pub(super) struct Resolvers {
    /// None: those in the machine's own file.
    named: Vec<IpAddr>,
    port: u16,
}

impl Resolvers {
    pub(super) fn new(named: Vec<IpAddr>) -> Self {
        Self { named, port: 53 }
    }

    /// What the first one says that has an answer; `None`: nobody says anything. With `is_whole`, an answer may be longer than a datagram.
    pub(super) async fn ask(&self, query: &[u8], is_whole: bool) -> Option<Vec<u8>> {
        let mut refusal = None;
        for resolver in self.all().await.into_iter().take(ASKED_MAX) {
            let asked = exchange((resolver, self.port).into(), query, is_whole);
            match timeout(WITHIN, asked).await {
                Ok(Ok(reply)) if !matches!(reply.header().rcode(), Rcode::SERVFAIL | Rcode::REFUSED) => {
                    return Some(reply.into_octets());
                }
                Ok(Ok(reply)) => refusal = Some(reply.into_octets()),
                Ok(Err(error)) => tracing::debug!(%resolver, %error, "a resolver cannot be asked"),
                Err(_elapsed) => tracing::debug!(%resolver, "a resolver does not answer"),
            }
        }
        refusal
    }

    async fn all(&self) -> Vec<IpAddr> {
        if self.named.is_empty() {
            // It changes when the machine gets another lease.
            return listed(&fs::read_to_string(FILE).await.unwrap_or_default());
        }
        self.named.clone()
    }
}

/// The resolvers in a file such as `/etc/resolv.conf`.
fn listed(text: &str) -> Vec<IpAddr> {
    let server = |line: &str| {
        let mut words = line.split_whitespace();
        words.next().filter(|word| *word == "nameserver")?;
        words.next()?.parse().ok()
    };
    text.lines().filter_map(server).collect()
}

pub(super) async fn exchange(
    resolver: SocketAddr,
    query: &[u8],
    is_whole: bool,
) -> io::Result<Message<Vec<u8>>> {
    let mut asked = Message::from_octets(query.to_vec()).map_err(io::Error::other)?;
    let number = asked.header().id();
    // One that the guest does not know, as little as anybody else who would like to answer.
    asked.header_mut().set_id(rand::random());
    let mut reply = by_datagrams(resolver, &asked).await?;
    if is_whole && reply.header().tc() {
        reply = by_stream(resolver, &asked).await?;
    }
    reply.header_mut().set_id(number);
    Ok(reply)
}

async fn by_datagrams(resolver: SocketAddr, asked: &Message<Vec<u8>>) -> io::Result<Message<Vec<u8>>> {
    let any: IpAddr = match resolver {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(resolver).await?;
    socket.send(asked.as_slice()).await?;
    let mut buffer = vec![0; MESSAGE_BYTES_MAX];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if let Ok(reply) = Message::from_octets(buffer[..length].to_vec())
            && reply.is_answer(asked)
        {
            return Ok(reply);
        }
    }
}

async fn by_stream(resolver: SocketAddr, asked: &Message<Vec<u8>>) -> io::Result<Message<Vec<u8>>> {
    let mut stream = TcpStream::connect(resolver).await?;
    stream.write_all(&framed(asked.as_slice())?).await?;
    let mut reply = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut reply).await?;
    let reply = Message::from_octets(reply).map_err(io::Error::other)?;
    if reply.is_answer(asked) { Ok(reply) } else { Err(io::ErrorKind::InvalidData.into()) }
}

/// A message as it is on a stream: behind its length (RFC 1035 §4.2.2).
pub(super) fn framed(message: &[u8]) -> io::Result<Vec<u8>> {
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

    fn reply(query: &[u8], is_cut: bool) -> Vec<u8> {
        let query = Message::from_octets(query).unwrap();
        let mut reply = MessageBuilder::new_vec().start_answer(&query, Rcode::NXDOMAIN).unwrap();
        reply.header_mut().set_tc(is_cut);
        reply.finish()
    }

    #[test]
    fn resolvers_are_found_in_the_machines_file() {
        let text = "# nameserver 10.0.0.1\nsearch example.org\nnameserver 10.0.0.2\nnameserver\tfd00::2 \n\
                    nameserver fe80::1%eth0\nnameservers 10.0.0.3\nnameserver";
        assert_eq!(listed(text).iter().map(ToString::to_string).collect::<Vec<_>>(), ["10.0.0.2", "fd00::2"]);
    }

    #[tokio::test]
    async fn answer_that_is_too_long_for_a_datagram_comes_by_a_stream_if_there_is_one() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let socket = UdpSocket::bind(("127.0.0.1", port)).await.unwrap();
        let resolver = async {
            let mut buffer = [0; 512];
            for _ in 0..2 {
                let (length, peer) = socket.recv_from(&mut buffer).await.unwrap();
                // Somebody else's answer comes first, and does not count.
                let mut other = reply(&buffer[..length], false);
                other[0] ^= 1;
                socket.send_to(&other, peer).await.unwrap();
                socket.send_to(&reply(&buffer[..length], true), peer).await.unwrap();
            }
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut query = vec![0; stream.read_u16().await.unwrap().into()];
            stream.read_exact(&mut query).await.unwrap();
            stream.write_all(&framed(&reply(&query, false)).unwrap()).await.unwrap();
        };
        let resolvers = Resolvers { named: vec!["127.0.0.1".parse().unwrap()], port };
        let question = question();
        let guest = async {
            let short = resolvers.ask(&question, false).await.unwrap();
            assert_eq!(short, reply(&question, true));
            assert_eq!(resolvers.ask(&question, true).await.unwrap(), reply(&question, false));
        };
        tokio::join!(resolver, guest);
    }
}
