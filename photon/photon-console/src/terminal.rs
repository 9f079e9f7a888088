//! Bridges a WebSocket to an instance's serial console or VNC screen.

use std::time::Duration;

use axum::{
    extract::{Extension, Request},
    response::IntoResponse as _,
};
use futures::{SinkExt as _, StreamExt as _};
use http::{
    StatusCode,
    header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, UPGRADE},
};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use plasmavmc_proto::v1::{OpenConsoleRequest, consoles_client::ConsolesClient};
use serde::Deserialize;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Message,
        handshake::derive_accept_key,
        protocol::{CloseFrame, Role, WebSocketConfig, frame::coding::CloseCode},
    },
};
use tonic::{Status, service::interceptor::InterceptedService, transport::Channel};

use crate::{
    AppState,
    error::{Result, invalid, parse_query},
    listener::ClientAddress,
    session::Session,
    upstream::Caller,
};

const CONNECTIONS_MAX: usize = 256;
const MESSAGE_BYTES_MAX: usize = 256 << 10;
const QUEUED_MESSAGES_MAX: usize = 4;
/// RFC 6455 §5.5.
const CLOSE_REASON_BYTES_MAX: usize = 123;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Pings detect a disconnected browser and keep proxies from closing an idle connection.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// The browser sends this name and its session ID as subprotocols, because it cannot set any other WebSocket
/// header.
const PROTOCOL: &str = "photon";

type Socket = WebSocketStream<TokioIo<Upgraded>>;
type Client = ConsolesClient<InterceptedService<Channel, Caller>>;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Target {
    project: String,
    instance: String,
    screen: bool,
}

pub(crate) async fn open(
    app: AppState,
    Extension(client): Extension<ClientAddress>,
    request: Request,
) -> Result {
    let subprotocols =
        request.headers().get(SEC_WEBSOCKET_PROTOCOL).and_then(|value| value.to_str().ok()?.split_once(','));
    let (_, session_id) = subprotocols.unwrap_or_default();
    let session = app.sessions.find(session_id.trim(), client)?;
    let key = request.headers().get(SEC_WEBSOCKET_KEY).ok_or_else(|| invalid("expected a WebSocket"))?;
    let accept = derive_accept_key(key.as_bytes());
    let target = parse_query(request.uri())?;
    let permit = app.terminals.try_acquire_share(session.project(), CONNECTIONS_MAX).ok_or_else(|| {
        Status::resource_exhausted(format!(
            "the project uses its share of this node's {CONNECTIONS_MAX} consoles; close one"
        ))
    })?;
    let upgrade = hyper::upgrade::on(request);
    let shutdown = app.tasks.shutdown();
    let client = ConsolesClient::new(app.upstream.channel(&session.caller, "plasmavmc").await?);
    app.tasks.spawn("console terminal", async move {
        if let Ok(upgraded) = upgrade.await {
            shutdown.run_until_cancelled(Box::pin(serve(upgraded, client, target, session))).await;
        }
        drop(permit);
    });
    let headers = [
        (CONNECTION, "upgrade"),
        (UPGRADE, "websocket"),
        (SEC_WEBSOCKET_PROTOCOL, PROTOCOL),
        (SEC_WEBSOCKET_ACCEPT, &accept),
    ];
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}

/// Serves one WebSocket. Errors are reported in the close frame, because a page cannot read the response to a
/// failed handshake.
async fn serve(upgraded: Upgraded, client: Client, target: Target, session: Session) {
    let limits = WebSocketConfig::default()
        .max_message_size(Some(MESSAGE_BYTES_MAX))
        .max_frame_size(Some(MESSAGE_BYTES_MAX));
    let mut socket = Socket::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(limits)).await;
    let error = tokio::select! {
        result = relay(&mut socket, client, target) => result.err(),
        status = session.wait_for_end() => Some(status),
    };
    let reason = error.as_ref().map_or("", Status::message);
    let reason = reason[..reason.floor_char_boundary(CLOSE_REASON_BYTES_MAX)].into();
    timeout(CLOSE_TIMEOUT, socket.close(Some(CloseFrame { code: CloseCode::Normal, reason }))).await.ok();
}

async fn relay(socket: &mut Socket, mut client: Client, target: Target) -> std::result::Result<(), Status> {
    let Target { project, instance, screen } = target;
    let (input, input_receiver) = mpsc::channel(QUEUED_MESSAGES_MAX);
    let requests = tokio_stream::once(OpenConsoleRequest { project, instance, data: Vec::new() })
        .chain(ReceiverStream::new(input_receiver));
    let output =
        if screen { client.open_screen(requests).await } else { client.open_console(requests).await };
    let mut output = output?.into_inner();
    let (mut sink, mut source) = socket.split();
    let to_guest = async {
        while let Some(Ok(message)) = source.next().await {
            if let Message::Binary(data) = message {
                input
                    .send(OpenConsoleRequest { data: data.into(), ..OpenConsoleRequest::default() })
                    .await
                    .ok();
            }
        }
    };
    let to_browser = async {
        loop {
            let message = match timeout(PING_INTERVAL, output.next()).await {
                Ok(Some(response)) => Message::binary(response?.data),
                Ok(None) => return Ok(()),
                Err(_idle) => Message::Ping(Vec::new().into()),
            };
            if sink.send(message).await.is_err() {
                return Ok(());
            }
        }
    };
    tokio::select! {
        () = to_guest => Ok(()),
        result = to_browser => result,
    }
}
