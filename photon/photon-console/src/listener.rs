//! Accepts browser connections. Unlike the runtime's listener, it supports WebSocket upgrades and
//! certificates from any CA.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use axum::{
    Router,
    response::{IntoResponse as _, Redirect, Response},
};
use http::{HeaderMap, Request, StatusCode, header::HOST, uri::Authority};
use hyper::{
    body::Incoming,
    server::conn::http1,
    service::{Service as _, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use photon_runtime::https::crypto_provider;
use photon_runtime::{BoxError, Budget, BudgetPermit, StartError, Tasks, TlsConfig};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

use crate::ConsoleConfig;

const CONNECTIONS_MAX: usize = 512;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The first byte of a TLS connection (RFC 8446 §5.1).
const TLS_HANDSHAKE: u8 = 22;

/// The browser's address, in the extensions of every request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientAddress(pub(crate) IpAddr);

/// Paths of the certificate and key, which are read for each connection to pick up renewals.
pub(crate) struct Identity {
    cert: PathBuf,
    key: PathBuf,
}

impl Identity {
    pub(crate) fn new(console: &ConsoleConfig, node_tls: &TlsConfig) -> Result<Self, StartError> {
        let files = console
            .cert
            .clone()
            .zip(console.key.clone())
            .or_else(|| node_tls.cert.clone().zip(node_tls.key.clone()));
        let (cert, key) = files.ok_or_else(|| StartError::new("console.tls_listen needs a certificate"))?;
        Ok(Self { cert, key })
    }

    fn read_files(&self) -> Option<[Vec<u8>; 2]> {
        Some([std::fs::read(&self.cert).ok()?, std::fs::read(&self.key).ok()?])
    }

    fn load(&self) -> Result<TlsAcceptor, StartError> {
        let read = || -> Result<_, BoxError> {
            let chain = CertificateDer::pem_file_iter(&self.cert)?.collect::<Result<_, _>>()?;
            Ok(ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_single_cert(chain, PrivateKeyDer::from_pem_file(&self.key)?)?)
        };
        let cert = self.cert.display();
        let key = self.key.display();
        let config =
            read().map_err(|error| StartError::new(format!("cannot use {cert} with {key}: {error}")))?;
        Ok(Arc::new(config).into())
    }
}

pub(crate) async fn start(
    address: SocketAddr,
    identity: Option<Identity>,
    router: Router,
    tasks: &Tasks,
) -> Result<(), StartError> {
    let mut tls = identity.as_ref().map(Identity::load).transpose()?;
    let listener = TcpListener::bind(address).await;
    let listener =
        listener.map_err(|error| StartError::new(format!("cannot listen at {address}: {error}")))?;
    let shutdown = tasks.shutdown();
    tasks.spawn("console", async move {
        let mut connections = JoinSet::new();
        let mut loaded_files = None;
let mut current_tls = || {
let identity = identity.as_ref()?;
let files = identity.read_files();
// Keep the previous certificate if loading fails, e.g. while the files are being replaced.
if files != loaded_files && let Ok(acceptor) = identity.load() {
tls = Some(acceptor);
loaded_files = files;
}
tls.clone()
};
        let clients = Budget::default();
        loop {
            tokio::select! {
                () = shutdown.cancelled() => break,
                Some(ended) = connections.join_next() => tracing::debug!(?ended, "console connection ended"),
                accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((stream, peer)) => match clients.try_acquire_share(peer.ip(), CONNECTIONS_MAX) {
                        Some(permit) => {
                            connections.spawn(handle_connection(stream, current_tls(), router.clone(), permit));
                        }
                        None => tracing::debug!(%peer, "too many console connections from one address"),
                    },
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a console connection");
                        sleep(ACCEPT_BACKOFF).await;
                    }
                },
            }
        }
    });
    Ok(())
}

async fn handle_connection(
    stream: TcpStream,
    tls: Option<TlsAcceptor>,
    router: Router,
    _permit: BudgetPermit<IpAddr>,
) -> Result<(), BoxError> {
    stream.set_nodelay(true)?;
    let client = ClientAddress(stream.peer_addr()?.ip().to_canonical());
    let Some(tls) = tls else { return serve(stream, client, router).await };
    let mut first_byte = [0];
    timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut first_byte)).await??;
    match first_byte {
        [TLS_HANDSHAKE] => {
            serve(timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await??, client, router).await
        }
        _ => serve(stream, client, Router::new().fallback(redirect_to_https)).await,
    }
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    client: ClientAddress,
    router: Router,
) -> Result<(), BoxError> {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(client);
        router.call(request)
    });
    Ok(http.serve_connection(TokioIo::new(stream), service).with_upgrades().await?)
}

/// Browsers assume HTTP for an address that is typed with a port.
async fn redirect_to_https(headers: HeaderMap) -> Response {
    match headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok()) {
        Some(host) => Redirect::temporary(&format!("https://{host}/")).into_response(),
        None => StatusCode::BAD_REQUEST.into_response(),
    }
}
