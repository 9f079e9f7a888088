//! Calls the processes and nodes of a cloud. Connections are reused, and every call has a deadline.

use std::{
    collections::BTreeMap,
    mem,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use futures::future::join_all;
use parking_lot::Mutex;
use photon_checks::{MESSAGE_BYTES_MAX, v1::checks_client::ChecksClient};
use photon_join_proto::cloud::{
    Empty, Inspection, ListProblemsRequest, ListProblemsResponse, Problem, nodes_client::NodesClient,
    problems_client::ProblemsClient,
};
use photon_records::unix_ms;
use photon_runtime::{
    ClientTls,
    client::{BearerToken, ClientError, CredentialFiles},
    operator::Context,
    roster::{Roster, RosterNode},
};
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status, service::interceptor::InterceptedService, transport::Channel};

use super::{
    processes::{self, ProcessRow},
    rehearsals,
    resources::{self, Resources},
    rules::{self, Evidence},
};
use crate::{API_PORT, ROSTER, STANDALONE_NODE};

pub(crate) type AuthChannel = InterceptedService<Channel, BearerToken>;

/// A client for all processes of a cloud.
#[derive(Debug)]
pub struct Prober {
    pub(super) context: Context,
    /// Empty in a cloud without an address, and in a manually configured one.
    pub roster: Vec<RosterNode>,
    /// The only reachable control API, if the nodes are behind NAT.
    gateway: Option<String>,
    tls: ClientTls,
    timeout: Duration,
    /// Whether a refresh of the problems includes the nodes' rehearsals.
    rehearses: bool,
    /// The connections on which a call has succeeded.
    channels: Mutex<BTreeMap<String, Channel>>,
    /// The connections of the previous evaluation. Those that are not used again close with this prober.
    inherited: BTreeMap<String, Channel>,
}

/// A node's inspection report and measured clock offset.
#[derive(Debug, Clone)]
pub struct NodeFacts {
    /// The node's name.
    pub name: String,
    /// Lower and upper bound on how far the node's clock is ahead of the local one.
    pub clock_offset_ms: [i64; 2],
    /// The node's report.
    pub inspection: Inspection,
}

/// Returns the HTTPS URL of a port.
pub fn url(address: IpAddr, port: u16) -> String {
    format!("https://{}", SocketAddr::new(address, port))
}

/// Returns a client for the checks of a service.
pub(crate) fn checks_client(channel: AuthChannel) -> ChecksClient<AuthChannel> {
    ChecksClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// Returns the response of an RPC, or `None` if the server is too old to implement it.
pub fn if_supported<T>(result: Result<Response<T>, Status>) -> Result<Option<T>, Status> {
    match result {
        Err(status) if status.code() == Code::Unimplemented => Ok(None),
        result => Ok(Some(result?.into_inner())),
    }
}

impl Prober {
    /// Reads a context's credentials, and the roster next to its CA certificate. `timeout` limits each call.
    pub fn new(context: &Context, timeout: Duration) -> Result<Self, ClientError> {
        let files = CredentialFiles {
            ca: Some(context.ca.clone()),
            identity: context.cert.clone().zip(context.key.clone()),
            token: Some(context.token_file.clone()),
        };
        Ok(Self {
            context: context.clone(),
            roster: Roster::read(&context.ca.with_file_name(ROSTER)).unwrap_or_default().machines,
            gateway: None,
            tls: ClientTls::read(&files)?,
            timeout,
            rehearses: false,
            channels: Mutex::default(),
            inherited: BTreeMap::new(),
        })
    }

    /// Relies on the voter at the URL `gateway`, because the nodes' own addresses are unreachable.
    #[must_use]
    pub fn through(self, gateway: String) -> Self {
        Self { gateway: Some(gateway), roster: Vec::new(), ..self }
    }

    /// Makes the nodes rehearse before a voter returns its problems.
    #[must_use]
    pub fn with_rehearsals(self) -> Self {
        Self { rehearses: true, ..self }
    }

    /// Takes over the working connections of `previous`, unless the certificate was renewed since.
    pub fn inherit(&mut self, previous: &Self) {
        if self.tls.identity_pem == previous.tls.identity_pem {
            self.inherited = mem::take(&mut previous.channels.lock());
        }
    }

    /// Probes every process once.
    pub async fn processes(&self) -> Vec<ProcessRow> {
        let diagnose = |channel| async move { NodesClient::new(channel).diagnose(Empty {}).await };
        if let Some(gateway) = &self.gateway
            && let Ok(diagnosis) = self.call(gateway, diagnose).await
        {
            return diagnosis.into_inner().processes.into_iter().map(ProcessRow::from).collect();
        }
        processes::probe_cloud(self, false).await
    }

    /// Runs the checks that need no control component.
    pub async fn check(&self, processes: &[ProcessRow]) -> Vec<Problem> {
        let (nodes, services) =
            tokio::join!(self.inspect_nodes(), resources::ask_services(self, processes, ""));
        let resources = Resources { services, ..Resources::default() };
        let evidence =
            Evidence { processes, roster: &self.roster, nodes: &nodes, records: None, resources: &resources };
        rules::evaluate(&evidence).into_problems()
    }

    /// The nodes of `photon up`, including the only node of a cloud without an address.
    pub(super) fn nodes(&self) -> Vec<RosterNode> {
        if self.roster.is_empty() && self.context.ca.with_file_name("photon-join-1.crt").exists() {
            let name = STANDALONE_NODE.to_owned();
            return vec![RosterNode {
                name,
                address: Ipv4Addr::LOCALHOST.into(),
                voter: true,
                keys: [].into(),
            }];
        }
        self.roster.clone()
    }

    /// The URLs of the voters' control APIs.
    pub fn voters(&self) -> Vec<String> {
        let voters = self.nodes().into_iter().filter(|node| node.voter);
        voters.map(|node| url(node.address, API_PORT)).chain(self.gateway.clone()).collect()
    }

    /// Fetches a voter's list of problems. An error is the reason for the failure.
    pub async fn problems_at(&self, voter: String, refresh: bool) -> Result<ListProblemsResponse, String> {
        let mut request = Request::new(ListProblemsRequest { refresh });
        if self.rehearses {
            request = rehearsals::requesting(request);
        }
        let list = |channel| async move { ProblemsClient::new(channel).list_problems(request).await };
        Ok(self.call(&voter, list).await?.into_inner())
    }

    /// Returns each node's facts, or the reason why they are missing.
    pub async fn inspect_nodes(&self) -> BTreeMap<String, Result<NodeFacts, String>> {
        let nodes = self.nodes();
        let results = join_all(nodes.iter().map(|node| self.inspect(node))).await;
        nodes.into_iter().map(|node| node.name).zip(results).collect()
    }

    async fn inspect(&self, node: &RosterNode) -> Result<NodeFacts, String> {
        let sent_ms = unix_ms();
        let inspect = |channel| async move { NodesClient::new(channel).inspect_node(Empty {}).await };
        let inspection = self.call(&url(node.address, API_PORT), inspect).await?.into_inner();
        let clock_offset_ms =
            [unix_ms(), sent_ms].map(|local_ms| inspection.unix_ms.cast_signed() - local_ms.cast_signed());
        Ok(NodeFacts { name: node.name.clone(), clock_offset_ms, inspection })
    }

    /// Makes a call to `endpoint`. An error is the reason for the failure.
    pub async fn call<T, F>(&self, endpoint: &str, call: impl FnOnce(AuthChannel) -> F) -> Result<T, String>
    where
        F: Future<Output = Result<T, Status>>,
    {
        self.call_within(self.timeout, endpoint, call).await
    }

    /// Like [`Self::call`], with its own time limit.
    pub(crate) async fn call_within<T, F>(
        &self,
        limit: Duration,
        endpoint: &str,
        call: impl FnOnce(AuthChannel) -> F,
    ) -> Result<T, String>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let existing = self.channels.lock().get(endpoint).or_else(|| self.inherited.get(endpoint)).cloned();
        let channel = match existing {
            Some(channel) => channel,
            None => self.tls.endpoint(endpoint).map_err(|error| error.to_string())?.connect_lazy(),
        };
        let response = Box::pin(call(InterceptedService::new(channel.clone(), self.tls.bearer())));
        let response = timeout(limit, response)
            .await
            .map_err(|_elapsed| format!("no answer within {} s", limit.as_secs()))?
            .map_err(|status| self.tls.explain(&status))?;
        self.channels.lock().insert(endpoint.to_owned(), channel);
        Ok(response)
    }
}
