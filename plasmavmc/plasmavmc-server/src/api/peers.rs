//! Passes calls on to the process of another machine, where an instance is. It is called as whoever has called this one, and decides itself
//! what that person may do. Who signs their calls to EC2's API has no token: what they may read, this process asks for by its own
//! certificate.

use std::{error::Error as _, time::Duration};

use photon_runtime::{
    ClientTls, Context, Token,
    client::{BearerToken, ClientError},
    errors::chain,
};
use plasmavmc_proto::v1::{consoles_client::ConsolesClient, transfers_client::TransfersClient};
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::interceptor::InterceptedService,
    transport::Channel,
};

use super::Api;
use crate::{editor::EditError, reconciler::Reconciler};

/// A machine that is away keeps nobody waiting for longer.
const CONNECTED_WITHIN: Duration = Duration::from_secs(3);
/// What a program has printed, and some more.
const ANSWER_BYTES_MAX: usize = 36 << 20;
/// Names the machine that a call was passed on to.
const MACHINE: &str = "plasmavmc-machine";

/// What all machines are called with.
#[derive(Debug, Clone, Default)]
pub(crate) struct Peers {
    own: ClientTls,
}

/// What a call brings along for another machine.
#[derive(Debug)]
pub(super) struct PeerCredentials {
    token: Option<Token>,
    /// It comes from another machine already, which has taken this one for the one of this name.
    passed_on_to: Option<MetadataValue<Ascii>>,
}

/// The process of another machine.
#[derive(Debug)]
pub(super) struct Peer {
    machine: String,
    credentials: ClientTls,
    pub(super) consoles: ConsolesClient<InterceptedService<Channel, BearerToken>>,
    pub(super) transfers: TransfersClient<InterceptedService<Channel, BearerToken>>,
}

impl Peers {
    pub(crate) fn new(context: &Context) -> Self {
        Self { own: context.tls.as_ref().map(|tls| tls.client()).unwrap_or_default() }
    }

    /// The process of a machine, which is called at a URL.
    pub(super) fn at(&self, machine: &str, api: &str, papers: PeerCredentials) -> Result<Peer, Status> {
        // A machine that was called by another one calls nobody else: they would never end.
        if papers.passed_on_to.is_some() {
            return Err(Status::unavailable(format!("this is not node {machine}; try again")));
        }
        let credentials = match papers.token {
            Some(token) => ClientTls { identity_pem: None, token: Some(token), ..self.own.clone() },
            None => self.own.clone(),
        };
        let away = |error: ClientError| {
            Status::unavailable(format!("node {machine} cannot be called: {}", chain(&error)))
        };
        let endpoint = credentials.endpoint(api).map_err(away)?.connect_timeout(CONNECTED_WITHIN);
        let consoles = ConsolesClient::with_interceptor(endpoint.connect_lazy(), credentials.bearer())
            .max_decoding_message_size(ANSWER_BYTES_MAX);
        let transfers = TransfersClient::with_interceptor(endpoint.connect_lazy(), credentials.bearer());
        Ok(Peer { machine: machine.to_owned(), credentials, consoles, transfers })
    }
}

/// Who answers for a node.
pub(super) enum Seat<T> {
    Here(T),
    There(Box<Peer>),
}

impl Api {
    pub(super) async fn node(
        &self,
        machine: &str,
        papers: PeerCredentials,
    ) -> Result<Seat<Reconciler>, Status> {
        if let Some(reconciler) =
            self.reconciler.as_ref().filter(|reconciler| reconciler.machine() == machine)
        {
            return Ok(Seat::Here(reconciler.clone()));
        }
        let sight = self.guests.sight().await.map_err(EditError::from)?;
        match sight.hosts.get(machine).filter(|_| sight.has(machine)) {
            Some(host) => {
                self.peers.at(machine, &host.record.api, papers).map(|peer| Seat::There(Box::new(peer)))
            }
            None => {
                Err(Status::unavailable(format!("node {machine} is down, so the instance is unreachable")))
            }
        }
    }
}

impl PeerCredentials {
    /// Those of a request.
    pub(super) fn of<T>(request: &Request<T>) -> Self {
        let passed_on_to = request.metadata().get(MACHINE).cloned();
        Self { token: token(request), passed_on_to }
    }
}

impl Peer {
    /// A request to the machine.
    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        // A machine's name is letters, digits and the like, so it is always a value.
        if let Ok(machine) = self.machine.parse() {
            request.metadata_mut().insert(MACHINE, machine);
        }
        request
    }

    /// What the caller is told when the machine does not do it.
    pub(super) fn refusal(&self, status: &Status) -> Status {
        match status.source() {
            // Nobody there has said this.
            Some(_) => {
                let why = self.credentials.explain(status);
                Status::unavailable(format!("node {} does not answer: {why}", self.machine))
            }
            None => Status::new(status.code(), status.message()),
        }
    }
}

/// The token of whoever calls, if they have one.
fn token<T>(request: &Request<T>) -> Option<Token> {
    let credential = request.metadata().get("authorization")?.to_str().ok()?;
    let (scheme, token) = credential.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.parse().ok()).flatten()
}
