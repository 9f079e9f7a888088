//! Posts events to one receiver, at addresses that were resolved and admitted beforehand.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, LazyLock},
    task::{Context, Poll},
    time::Duration,
};

use futures::future::BoxFuture;
use http::{
    HeaderValue, Request, Uri,
    header::{AUTHORIZATION, CONTENT_TYPE, InvalidHeaderValue, USER_AGENT},
};
use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use photon_runtime::{BoxError, https};
use rustls::{ClientConfig, RootCertStore};
use tokio::{net::TcpStream, time::timeout};

use super::{DeliveryError, message};
use crate::{clock, metadata::webhooks::WebhookSecrets};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Shorter than the keep-alive time of common servers, so that no request meets a closing connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// A longer response body is not read, which closes the connection.
const DRAINED_BYTES_MAX: usize = 64 << 10;

static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| Arc::new(https::system_roots()));

/// Builds the TLS settings that trust the CAs in `ca_pem`, or the system's if it is empty.
pub(crate) fn tls_config(ca_pem: &str) -> Result<Arc<ClientConfig>, BoxError> {
    let roots = https::parse_roots(ca_pem.as_bytes())?;
    let roots = match (ca_pem.is_empty(), roots.is_empty()) {
        (true, _) => Arc::clone(&SYSTEM_ROOTS),
        (false, true) => return Err("expected a certificate in PEM format".into()),
        (false, false) => Arc::new(roots),
    };
    Ok(Arc::new(https::client_config(roots)?))
}

/// The `Authorization` header for a token. As in MinIO, one with a space names its own scheme.
pub(crate) fn authorization(token: &str) -> Result<HeaderValue, InvalidHeaderValue> {
    let scheme = if token.contains(' ') { "" } else { "Bearer " };
    HeaderValue::try_from(format!("{scheme}{token}").into_bytes())
}

/// Connects to the first of fixed addresses that accepts, whatever the URL's host resolves to by now.
#[derive(Clone)]
struct Connector(Arc<[SocketAddr]>);

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _url: Uri) -> Self::Future {
        let addresses = Arc::clone(&self.0);
        Box::pin(async move {
            let mut last_error = io::Error::other("the host has no address");
            for address in addresses.iter() {
                match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
                    Ok(Ok(stream)) => return stream.set_nodelay(true).map(|()| TokioIo::new(stream)),
                    Ok(Err(error)) => last_error = error,
                    Err(_elapsed) => last_error = io::ErrorKind::TimedOut.into(),
                }
            }
            Err(last_error)
        })
    }
}

/// An HTTP client for one webhook. It follows no redirects and uses no proxy.
pub(super) struct Sender {
    client: Client<HttpsConnector<Connector>, s3s::Body>,
    secrets: WebhookSecrets,
}

impl Sender {
    pub(super) fn new(secrets: WebhookSecrets, addresses: Vec<SocketAddr>, tls: Arc<ClientConfig>) -> Self {
        let connector = HttpsConnector::from((Connector(addresses.into()), tls));
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        Self { client: builder.build(connector), secrets }
    }

    /// Posts one event. `id` is the same for each attempt.
    pub(super) async fn send(&self, id: &str, body: String) -> Result<(), DeliveryError> {
        let request = self.request(id, body).map_err(|error| DeliveryError::Settings(error.to_string()))?;
        let response = timeout(RESPONSE_TIMEOUT, https::send(&self.client, request)?).await;
        let response = response.map_err(|_elapsed| DeliveryError::Timeout(RESPONSE_TIMEOUT.as_secs()))?;
        let response = response.map_err(DeliveryError::Transport)?;
        let status = response.status();
        // Reading the body lets the connection be reused.
        let mut body = s3s::Body::from(response.into_body());
        drop(timeout(IDLE_TIMEOUT, body.store_all_limited(DRAINED_BYTES_MAX)).await);
        match status.as_u16() {
            200..300 => Ok(()),
            300..400 => Err(DeliveryError::Redirect(status)),
            _ => Err(DeliveryError::Status(status)),
        }
    }

    fn request(&self, id: &str, body: String) -> Result<Request<s3s::Body>, http::Error> {
        let WebhookSecrets { url, token, signing_key } = &self.secrets;
        let unix_s = clock::unix_s();
        let mut request = Request::post(url)
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, "LightningSTOR")
            .header("webhook-id", id)
            .header("webhook-timestamp", unix_s);
        if !token.is_empty() {
            request = request.header(AUTHORIZATION, authorization(token)?);
        }
        if !signing_key.is_empty() {
            request = request.header("webhook-signature", message::signature(signing_key, id, unix_s, &body));
        }
        request.body(body.into())
    }
}
