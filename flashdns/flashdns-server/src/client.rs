//! The DNS client: NOTIFY, SOA and DS queries and incoming AXFR, only to servers that an operator has named.

use std::{
    fmt::Write as _,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use flashdns_core::{
    Name, Zone,
    message::{Message, Record, opcode},
    present::{FILE_BYTES_MAX, data_text, type_name},
    rtype,
    tsig::{Key, Session},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, ToSocketAddrs, UdpSocket},
    time::timeout,
};

use crate::{clock, counters::RCODE_NAMES};

const UDP_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for connecting, and for receiving each message.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(600);

/// A request and the state needed to verify its responses.
struct Exchange {
    request: Message,
    session: Option<Session>,
}

impl Exchange {
    fn new(opcode: u8, name: &Name, rtype: u16, key: Option<Key>) -> Exchange {
        Exchange {
            request: Message::request(rand::random(), opcode, name.clone(), rtype),
            session: key.map(Session::new),
        }
    }

    fn encode(&mut self) -> Vec<u8> {
        let mut wire = self.request.encode();
        if let Some(session) = &mut self.session {
            session.sign(&mut wire, clock::unix_s());
        }
        wire
    }

    fn parse_answers(&mut self, wire: &[u8]) -> Result<Vec<Record>> {
        let response = Message::parse(wire)
            .filter(|response| response.responds_to(&self.request))
            .context("malformed response")?;
        let rcode_message = || format!("the server answered {}", RCODE_NAMES[usize::from(response.rcode())]);
        if let Some(session) = &mut self.session {
            session.verify(wire, &response, clock::unix_s()).with_context(rcode_message)?;
        }
        ensure!(response.rcode() == 0, rcode_message());
        Ok(response.answers)
    }

    async fn over_udp(mut self, server: SocketAddr, sources: &[IpAddr]) -> Result<Vec<Record>> {
        let socket = connect_udp(server, sources).await?;
        socket.send(&self.encode()).await?;
        let mut wire = [0; 1500];
        let length = timeout(UDP_TIMEOUT, socket.recv(&mut wire)).await.ok().context("no response")??;
        self.parse_answers(&wire[..length])
    }

    async fn send_tcp(&mut self, server: impl ToSocketAddrs) -> Result<TcpStream> {
        let mut stream =
            timeout(TCP_TIMEOUT, TcpStream::connect(server)).await.context("could not connect")??;
        let wire = self.encode();
        let length = u16::try_from(wire.len())?.to_be_bytes();
        stream.write_all(&[&length[..], &wire].concat()).await?;
        Ok(stream)
    }

    async fn receive_tcp(&mut self, stream: &mut TcpStream) -> Result<Vec<Record>> {
        let read = async {
            let mut wire = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut wire).await.map(|_| wire)
        };
        let result = timeout(TCP_TIMEOUT, read).await.context("no response")?;
        let wire = result.context("incomplete response")?;
        self.parse_answers(&wire)
    }
}

/// Sends one NOTIFY and waits for its acknowledgement.
pub(crate) async fn notify(
    server: SocketAddr,
    sources: &[IpAddr],
    zone: &Zone,
    key: Option<Key>,
) -> Result<()> {
    let mut exchange = Exchange::new(opcode::NOTIFY, zone.name(), rtype::SOA, key);
    exchange
        .request
        .answers
        .extend(zone.rrset(zone.name(), rtype::SOA).into_iter().flat_map(Record::from_set));
    exchange.over_udp(server, sources).await.map(drop)
}

/// The serial that a server has for a zone.
pub(crate) async fn query_serial(
    server: SocketAddr,
    sources: &[IpAddr],
    zone: &Name,
    key: Option<Key>,
) -> Result<u32> {
    let answers = Exchange::new(opcode::QUERY, zone, rtype::SOA, key).over_udp(server, sources).await?;
    let soa = answers.iter().find(|record| record.rtype == rtype::SOA && record.owner == *zone);
    soa.and_then(Record::serial).context("the answer has no SOA record")
}

/// Prefers a source address that we listen on, because that is the address by which a secondary knows its
/// primary.
async fn connect_udp(server: SocketAddr, sources: &[IpAddr]) -> io::Result<UdpSocket> {
    let connect = async |source: IpAddr| {
        let socket = UdpSocket::bind((source, 0)).await?;
        socket.connect(server).await.map(|()| socket)
    };
    let default_socket =
        connect(if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() })
            .await?;
    let scope = |address: IpAddr| (address.is_ipv4(), address.is_loopback());
    let candidate = sources.iter().copied().find(|&source| scope(source) == scope(server.ip()));
    match candidate {
        Some(source) if !sources.contains(&default_socket.local_addr()?.ip()) => connect(source).await,
        _ => Ok(default_socket),
    }
}

/// The data of a zone's DS records, from a resolver or a server of the parent zone.
pub(crate) async fn query_ds(server: SocketAddr, zone: &Name) -> Result<Vec<Box<[u8]>>> {
    let mut exchange = Exchange::new(opcode::QUERY, zone, rtype::DS, None);
    exchange.request = exchange.request.recursive();
    let mut stream = exchange.send_tcp(server).await?;
    let answers = exchange.receive_tcp(&mut stream).await?.into_iter();
    Ok(answers
        .filter(|record| record.rtype == rtype::DS && record.owner == *zone)
        .map(|record| record.data)
        .collect())
}

/// Fetches a whole zone as the text of a zone file. A partial transfer is an error.
pub(crate) async fn axfr(server: &str, zone: &Name, key: Option<Key>) -> Result<String> {
    let exchange = Exchange::new(opcode::QUERY, zone, rtype::AXFR, key);
    timeout(TRANSFER_TIMEOUT, receive_zone(server, exchange))
        .await
        .context("the transfer took more than 10 minutes")?
}

async fn receive_zone(server: &str, mut exchange: Exchange) -> Result<String> {
    let mut stream = exchange.send_tcp(server).await?;
    let mut text = String::new();
    let mut serial = None;
    loop {
        for record in exchange.receive_tcp(&mut stream).await? {
            if serial.is_none() {
                serial = Some(record.serial().context("the transfer does not begin with an SOA record")?);
            } else if record.rtype == rtype::SOA {
                ensure!(record.serial() == serial, "the zone changed during the transfer");
                ensure!(
                    exchange.session.as_ref().is_none_or(Session::is_complete),
                    "the last message is not signed"
                );
                return Ok(text);
            }
            let Record { owner, rtype, class, ttl, data } = record;
            ensure!(class == rtype::CLASS_IN, "{owner} has class {class}, expected IN");
            writeln!(text, "{owner} {ttl} IN {} {}", type_name(rtype), data_text(rtype, &data))?;
            ensure!(text.len() <= FILE_BYTES_MAX, "the zone exceeds {} MiB as text", FILE_BYTES_MAX >> 20);
        }
    }
}
