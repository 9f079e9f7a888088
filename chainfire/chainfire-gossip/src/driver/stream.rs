//! Length-prefixed packets over TCP. A stream is closed after half a second, because a later ack would miss
//! the probe deadline.

use std::{io, time::Duration};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::{mpsc, oneshot},
};

use crate::{frame::PACKET_BYTES_MAX, outbox::Packet};

/// Maximum lifetime of a stream.
const STREAM_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of packets read from a stream: enough for a probe or ack, a challenge, and their retries.
const PACKETS_MAX: usize = 8;

/// A packet received over TCP, with a channel for the replies.
#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) packet: Vec<u8>,
    pub(super) replies: oneshot::Sender<Vec<Vec<u8>>>,
}

/// Connects to the packet's destination and sends it.
pub(super) async fn dial(packet: Packet, delivery_tx: mpsc::Sender<Delivery>) {
    match tokio::time::timeout(STREAM_TIMEOUT, TcpStream::connect(packet.to)).await {
        Ok(Ok(stream)) => serve_stream(stream, Some(packet.bytes), delivery_tx).await,
        Ok(Err(error)) => tracing::debug!(to = %packet.to, %error, "failed to connect a gossip stream"),
        Err(_elapsed) => tracing::debug!(to = %packet.to, "timed out connecting a gossip stream"),
    }
}

/// Sends `first`, then forwards incoming packets to the core until the stream closes or times out.
pub(super) async fn serve_stream(
    stream: TcpStream,
    first: Option<Vec<u8>>,
    delivery_tx: mpsc::Sender<Delivery>,
) {
    match tokio::time::timeout(STREAM_TIMEOUT, exchange_packets(stream, first, delivery_tx)).await {
        Ok(Err(error)) if error.kind() != io::ErrorKind::UnexpectedEof => {
            tracing::debug!(%error, "a gossip stream failed");
        }
        // EOF and timeout are the normal ways for a stream to end.
        _ => {}
    }
}

async fn exchange_packets(
    mut stream: TcpStream,
    first: Option<Vec<u8>>,
    delivery_tx: mpsc::Sender<Delivery>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    if let Some(packet) = first {
        write(&mut stream, &packet).await?;
    }
    for _ in 0..PACKETS_MAX {
        let packet = read(&mut stream).await?;
        let (replies, replies_rx) = oneshot::channel();
        // Neither channel closes while the node is running.
        let Ok(()) = delivery_tx.send(Delivery { packet, replies }).await else { break };
        for reply in replies_rx.await.unwrap_or_default() {
            write(&mut stream, &reply).await?;
        }
    }
    Ok(())
}

async fn read(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = usize::from(stream.read_u16().await?);
    if length > PACKET_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("packet too large: {length} bytes")));
    }
    let mut packet = vec![0; length];
    stream.read_exact(&mut packet).await?;
    Ok(packet)
}

async fn write(stream: &mut TcpStream, packet: &[u8]) -> io::Result<()> {
    let length = u16::try_from(packet.len()).map_err(io::Error::other)?;
    let framed = [&length.to_be_bytes(), packet].concat();
    stream.write_all(&framed).await
}
