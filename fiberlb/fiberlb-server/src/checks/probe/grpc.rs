//! The gRPC health probe (`grpc.health.v1`).

use std::{io, net::SocketAddr, pin::pin};

use bytes::Bytes;
use h2::client::{SendRequest, handshake};
use http::{Request, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::Endpoint;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use super::tcp_probe::probe;

const PATH: &str = "/grpc.health.v1.Health/Check";
/// An empty gRPC message, which requests the health of the whole server.
const EMPTY_MESSAGE: &[u8] = &[0; 5];

/// Checks the health of the whole server.
pub(super) async fn check(address: SocketAddr) -> io::Result<Result<(), String>> {
    // Try plain TCP first, because its connection errors are clearer than those from HTTP/2.
    probe(address, None).await?;
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(io::Error::other)?;
    let channel = endpoint.connect().await.map_err(io::Error::other)?;
    let result = HealthClient::new(channel).check(HealthCheckRequest::default()).await;
    Ok(match result.map(|response| response.into_inner().status()) {
        Ok(ServingStatus::Serving) => Ok(()),
        Ok(status) => Err(format!("health status {}", status.as_str_name())),
        Err(status) => Err(format!("gRPC status {:?}: {}", status.code(), status.message())),
    })
}

/// Like [`check`], over a connection that tonic cannot open: one with the pool's TLS, into a subnet, or to
/// a host name's address.
pub(super) async fn check_over(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    scheme: &str,
    authority: &str,
) -> io::Result<Result<(), String>> {
    let (sender, connection) = handshake(stream).await.map_err(io::Error::other)?;
    let mut call = pin!(call_health_rpc(sender, scheme, authority));
    tokio::select! {
        result = &mut call => result,
        // The response may have arrived just as the connection closed.
        _ = connection => call.await,
    }
}

async fn call_health_rpc(
    sender: SendRequest<Bytes>,
    scheme: &str,
    authority: &str,
) -> io::Result<Result<(), String>> {
    let request = Request::post(format!("{scheme}://{authority}{PATH}"));
    let request = request.header("content-type", "application/grpc").header("te", "trailers");
    let request = request.body(()).map_err(io::Error::other)?;
    let mut sender = sender.ready().await.map_err(io::Error::other)?;
    let (response, mut request_body) = sender.send_request(request, false).map_err(io::Error::other)?;
    request_body.send_data(Bytes::from_static(EMPTY_MESSAGE), true).map_err(io::Error::other)?;
    let (head, mut body) = response.await.map_err(io::Error::other)?.into_parts();
    let mut data = Vec::new();
    // A health response fits in the initial flow control window.
    while let Some(chunk) = body.data().await {
        data.extend_from_slice(&chunk.map_err(io::Error::other)?);
    }
    let trailers = body.trailers().await.map_err(io::Error::other)?;
    let code = trailers.as_ref().unwrap_or(&head.headers).get("grpc-status");
    Ok(match (head.status, code.map(|code| code.as_bytes()), data.get(EMPTY_MESSAGE.len()..)) {
        (StatusCode::OK, Some(b"0"), Some([8, 1])) => Ok(()),
        (StatusCode::OK, Some(b"0"), Some([8, status])) => {
            let status = ServingStatus::try_from(i32::from(*status)).unwrap_or_default();
            Err(format!("health status {}", status.as_str_name()))
        }
        (StatusCode::OK, Some(code), _) => Err(format!("gRPC status {}", String::from_utf8_lossy(code))),
        (status, ..) => Err(format!("HTTP status {}", status.as_u16())),
    })
}
