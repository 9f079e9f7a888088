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

use super::tcp_probe::knock;

const PATH: &str = "/grpc.health.v1.Health/Check";
/// A message without anything in it, which is the question for the server as a whole.
const QUESTION: &[u8] = &[0; 5];

/// Asks for the server as a whole.
pub(super) async fn ask(address: SocketAddr) -> io::Result<Result<(), String>> {
    // What keeps a connection from being made is told more clearly without HTTP/2.
    knock(address, None).await?;
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(io::Error::other)?;
    let channel = endpoint.connect().await.map_err(io::Error::other)?;
    let answered = HealthClient::new(channel).check(HealthCheckRequest::default()).await;
    Ok(match answered.map(|answer| answer.into_inner().status()) {
        Ok(ServingStatus::Serving) => Ok(()),
        Ok(status) => Err(format!("health status {}", status.as_str_name())),
        Err(status) => Err(format!("gRPC status {:?}: {}", status.code(), status.message())),
    })
}

/// The same over a connection that the library would not make: with the pool's TLS, or into a subnet.
pub(super) async fn ask_over(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    scheme: &str,
    address: SocketAddr,
) -> io::Result<Result<(), String>> {
    let (requests, connection) = handshake(stream).await.map_err(io::Error::other)?;
    let mut asked = pin!(asked(requests, scheme, address));
    tokio::select! {
        answered = &mut asked => answered,
        // The answer may have come with the end.
        _ = connection => asked.await,
    }
}

async fn asked(
    requests: SendRequest<Bytes>,
    scheme: &str,
    address: SocketAddr,
) -> io::Result<Result<(), String>> {
    let request = Request::post(format!("{scheme}://{address}{PATH}"));
    let request = request.header("content-type", "application/grpc").header("te", "trailers");
    let request = request.body(()).map_err(io::Error::other)?;
    let mut requests = requests.ready().await.map_err(io::Error::other)?;
    let (answer, mut question) = requests.send_request(request, false).map_err(io::Error::other)?;
    question.send_data(Bytes::from_static(QUESTION), true).map_err(io::Error::other)?;
    let (head, mut body) = answer.await.map_err(io::Error::other)?.into_parts();
    let mut data = Vec::new();
    // No answer is longer than a window.
    while let Some(part) = body.data().await {
        data.extend_from_slice(&part.map_err(io::Error::other)?);
    }
    let trailers = body.trailers().await.map_err(io::Error::other)?;
    let code = trailers.as_ref().unwrap_or(&head.headers).get("grpc-status");
    Ok(match (head.status, code.map(|code| code.as_bytes()), data.get(QUESTION.len()..)) {
        (StatusCode::OK, Some(b"0"), Some([8, 1])) => Ok(()),
        (StatusCode::OK, Some(b"0"), Some([8, status])) => {
            let status = ServingStatus::try_from(i32::from(*status)).unwrap_or_default();
            Err(format!("health status {}", status.as_str_name()))
        }
        (StatusCode::OK, Some(code), _) => Err(format!("gRPC status {}", String::from_utf8_lossy(code))),
        (status, ..) => Err(format!("HTTP status {}", status.as_u16())),
    })
}
