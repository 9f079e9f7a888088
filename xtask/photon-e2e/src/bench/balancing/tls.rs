//! HTTPS load from clients that use less CPU than any of the balancers.
//!
//! `wrk` is unsuitable: it resumes sessions when the server allows it, and its OpenSSL client spends longer
//! on a full handshake than the servers do. These clients never resume and skip signature verification. They
//! offer one TLS version, cipher suite and key type, so all balancers do the same work regardless of the
//! host's `openssl.cnf`.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use nix::{
    sched::{CpuSet, sched_setaffinity},
    unistd::Pid,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    runtime::Builder,
    sync::oneshot,
    time::timeout,
};
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
        client::{
            Resumption,
            danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        },
        crypto::{
            CryptoProvider,
            ring::{cipher_suite::TLS13_AES_128_GCM_SHA256, kx_group::X25519},
        },
        pki_types::{CertificateDer, ServerName, UnixTime},
        version::TLS13,
    },
};

use super::peers::{RESPONSE_BYTES, Server};
use crate::{
    bench::{Measurement, Usage, load},
    process::{self, output},
};

const HOST: &str = "bench.test";
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: bench.test\r\n\r\n";
const LAST_REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: bench.test\r\nConnection: close\r\n\r\n";
/// Large enough for a complete response.
const BUFFER_BYTES: usize = 4 * RESPONSE_BYTES;
/// Time allowed beyond the round's duration, for the warm-up and the last request.
const GRACE_PERIOD: Duration = Duration::from_secs(11);
/// The generator's core.
const CPU: usize = 1;

/// Whether clients reuse their connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Connections {
    /// One connection for all requests.
    KeepAlive,
    /// A new connection and a full handshake for each request.
    New,
}

/// The server address and the TLS client settings.
#[derive(Clone)]
struct Target {
    server: SocketAddr,
    name: ServerName<'static>,
    tls: TlsConnector,
}

struct Client {
    target: Target,
    connections: Connections,
    stream: Option<TlsStream<TcpStream>>,
    response: Vec<u8>,
}

/// Accepts any server certificate.
#[derive(Debug)]
struct NoVerifier;

/// Writes a self-signed certificate and its P-256 key to one file, and returns the path.
pub(super) fn create_identity(dir: &Path) -> Result<PathBuf> {
    let file = dir.join("identity.pem");
    output(
        Command::new("openssl")
            .args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"])
            .args(["-days", "2", "-subj", &format!("/CN={HOST}")])
            .args(["-addext", &format!("subjectAltName=DNS:{HOST}")])
            .arg("-keyout")
            .arg(&file)
            .arg("-out")
            .arg(&file),
    )?;
    Ok(file)
}

/// Runs one round against a balancer. Any failed request is an error.
pub(super) async fn load(
    server: &Server,
    connections: Connections,
    clients: u32,
    seconds: u64,
) -> Result<Measurement> {
    let target = Target {
        server: (Ipv4Addr::LOCALHOST, server.port).into(),
        name: HOST.try_into()?,
        tls: TlsConnector::from(Arc::new(config()?)),
    };
    let clients: Vec<_> = (0..clients).map(|_number| Client::new(&target, connections)).collect();
    let pids = server.pids();
    let (sender, receiver) = oneshot::channel();
    thread::spawn(move || sender.send(run(clients, seconds, &pids)).ok());
    receiver.await.context("the client thread exited without a result")?
}

/// Pins the calling thread, which must be a dedicated one, to the generator's core and runs the clients on
/// it.
fn run(clients: Vec<Client>, seconds: u64, pids: &[u32]) -> Result<Measurement> {
    let mut cpu = CpuSet::new();
    cpu.set(CPU)?;
    sched_setaffinity(Pid::from_raw(0), &cpu)?;
    let usage = || anyhow::Ok(Usage { cpu_s: process::cpu_s(pids.iter().copied())?, ..Usage::default() });
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let time_limit = Duration::from_secs(seconds) + GRACE_PERIOD;
    let sample = runtime.block_on(async {
        let result = timeout(time_limit, load::run(clients, seconds, usage)).await;
        result.context("a request timed out")?
    })?;
    Ok(Measurement { resident_mib: None, written_bytes: None, ..sample })
}

fn config() -> Result<ClientConfig> {
    let provider = CryptoProvider {
        cipher_suites: vec![TLS13_AES_128_GCM_SHA256],
        kx_groups: vec![X25519],
        ..photon_runtime::https::crypto_provider()
    };
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(NoVerifier))
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(config)
}

impl Target {
    async fn connect(&self) -> Result<TlsStream<TcpStream>> {
        let socket = TcpStream::connect(self.server).await?;
        socket.set_nodelay(true)?;
        Ok(self.tls.connect(self.name.clone(), socket).await?)
    }
}

impl Client {
    fn new(target: &Target, connections: Connections) -> Self {
        Self { target: target.clone(), connections, stream: None, response: Vec::with_capacity(BUFFER_BYTES) }
    }

    fn is_response_complete(&self) -> bool {
        let head_bytes = self.response.windows(4).position(|end| end == b"\r\n\r\n");
        head_bytes.is_some_and(|bytes| self.response.len() == bytes + 4 + RESPONSE_BYTES)
    }
}

impl load::Client for Client {
    async fn operate(&mut self, _key: u64) -> Result<()> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.target.connect().await?,
        };
        let is_last = self.connections == Connections::New;
        stream.write_all(if is_last { LAST_REQUEST } else { REQUEST }).await?;
        stream.flush().await?;
        self.response.clear();
        while !self.is_response_complete() {
            let bytes = stream.read_buf(&mut self.response).await?;
            let is_valid = bytes > 0 && self.response.starts_with(b"HTTP/1.1 200 ");
            ensure!(is_valid, "unexpected response: {:?}", String::from_utf8_lossy(&self.response));
        }
        if is_last {
            // Wait for the balancer to close the connection. The response is complete, so an unclean close is
            // harmless.
            stream.read_buf(&mut self.response).await.ok();
        } else {
            self.stream = Some(stream);
        }
        Ok(())
    }
}

impl ServerCertVerifier for NoVerifier {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}
