//! API handlers for usage figures. They query the nodes, and turn a node that fails into a warning.

use std::collections::BTreeMap;

use futures::future::join_all;
use photon_runtime::{Action, Resource, advice::invalid_field};
use photon_usage::{Archive, History, Window, unix_s};
use plasmavmc_proto::v1::{
    self, GetInstanceUsageRequest, GetNodeUsageRequest, ListInstanceUsageRequest, ListInstanceUsageResponse,
    ListNodeUsageRequest, ListNodeUsageResponse, MergeHistoryRequest, MergeHistoryResponse,
    ReadHistoryRequest, ReadHistoryResponse, ReadSamplesRequest, ReadSamplesResponse, UsageHistory,
    UsagePoint, usage_peers_client::UsagePeersClient, usage_peers_server::UsagePeers, usage_server::Usage,
};
use tonic::{Request, Response, Status, transport::Channel};
use uuid::Uuid;

use super::{Api, Caller};
use crate::{
    editor::{EditError, Stored},
    metadata::{NAMESPACE, keys::Kind, records::InstanceRecord},
    reconciler::Reconciler,
    status::Observation,
    usage::{NodeUsage, figures, parse_range, peers},
};

/// Where a node's figures come from.
enum Source<'a> {
    Local(&'a NodeUsage),
    Remote(UsagePeersClient<Channel>),
}

#[tonic::async_trait]
impl Usage for Api {
    async fn list_instance_usage(
        &self,
        request: Request<ListInstanceUsageRequest>,
    ) -> Result<Response<ListInstanceUsageResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let project_id = self.projects.scope(&caller, &request.get_ref().project).await?;
        let query = ReadSamplesRequest { includes_instances: true, project_id, node: String::new() };
        let (responses, warnings) = self.collect_samples(&query).await?;
        // Both nodes may report an instance that is just moving.
        let instances = responses.into_values().flat_map(|response| response.instances);
        let instances: BTreeMap<_, _> = instances.map(|instance| (instance.id.clone(), instance)).collect();
        Ok(Response::new(ListInstanceUsageResponse {
            instances: instances.into_values().collect(),
            warnings,
        }))
    }

    async fn get_instance_usage(
        &self,
        request: Request<GetInstanceUsageRequest>,
    ) -> Result<Response<UsageHistory>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetInstanceUsageRequest { project, instance, range } = request.into_inner();
        let instance: Stored<InstanceRecord> =
            self.get(&caller, &project, (Kind::Instance, &instance)).await?;
        let observation = self.guests.observe().await.map_err(EditError::from)?;
        let owner = &instance.record.machine;
        let query = HistoryQuery::new(instance.id, range)?;
        let mut history = History::new(query.window);
        let mut warnings = Vec::new();
        match self.read_history_of(owner, &observation, query).await {
            Ok(slots) => history.merge(&slots),
            Err(status) => {
                warnings
                    .push(format!("{}, so figures may be missing", peers::describe_failure(owner, &status)));
                // The node of a replica, or the instance's previous node, may have a copy.
                let others = observation.hosts.keys().filter(|node| *node != owner);
                let copies =
                    join_all(others.map(|node| self.read_history_of(node, &observation, query))).await;
                copies.iter().flatten().for_each(|slots| history.merge(slots));
            }
        }
        Ok(Response::new(to_proto(&history, warnings)))
    }

    async fn list_node_usage(
        &self,
        request: Request<ListNodeUsageRequest>,
    ) -> Result<Response<ListNodeUsageResponse>, Status> {
        Caller::admit_operator(&request, Action::Read)?;
        let (responses, warnings) = self.collect_samples(&ReadSamplesRequest::default()).await?;
        let nodes =
            responses.into_iter().map(|(name, response)| v1::NodeUsage { name, figures: response.node });
        Ok(Response::new(ListNodeUsageResponse { nodes: nodes.collect(), warnings }))
    }

    async fn get_node_usage(
        &self,
        request: Request<GetNodeUsageRequest>,
    ) -> Result<Response<UsageHistory>, Status> {
        Caller::admit_operator(&request, Action::Read)?;
        let GetNodeUsageRequest { node, range } = request.into_inner();
        if node.is_empty() {
            return Err(invalid_field("node", "expected the name of a node"));
        }
        let query = HistoryQuery::new(Archive::NODE, range)?;
        let observation = self.guests.observe().await.map_err(EditError::from)?;
        if !observation.hosts.contains_key(&node) {
            return Err(EditError::NodeNotFound { node }.into());
        }
        let mut history = History::new(query.window);
        let mut warnings = Vec::new();
        match self.read_history_of(&node, &observation, query).await {
            Ok(slots) => history.merge(&slots),
            Err(status) => warnings.push(missing_figures(&node, &status)),
        }
        Ok(Response::new(to_proto(&history, warnings)))
    }
}

#[tonic::async_trait]
impl UsagePeers for Api {
    async fn read_samples(
        &self,
        request: Request<ReadSamplesRequest>,
    ) -> Result<Response<ReadSamplesResponse>, Status> {
        Caller::admit_to(&request, Action::Read, &Resource::Namespace(NAMESPACE.name))?;
        self.local_usage()?.read_samples(request.get_ref()).map(Response::new)
    }

    async fn read_history(
        &self,
        request: Request<ReadHistoryRequest>,
    ) -> Result<Response<ReadHistoryResponse>, Status> {
        Caller::admit_to(&request, Action::Read, &Resource::Namespace(NAMESPACE.name))?;
        self.local_usage()?.read_history(request.get_ref()).await.map(Response::new)
    }

    async fn merge_history(
        &self,
        request: Request<MergeHistoryRequest>,
    ) -> Result<Response<MergeHistoryResponse>, Status> {
        Caller::admit_peer(&request)?;
        self.local_usage()?.merge_history(request.into_inner()).await?;
        Ok(Response::new(MergeHistoryResponse {}))
    }
}

/// Selects the same history on every node.
#[derive(Debug, Clone, Copy)]
struct HistoryQuery {
    subject: Uuid,
    /// The window's range, as a `UsageRange`.
    range: i32,
    window: Window,
}

impl HistoryQuery {
    fn new(subject: Uuid, range: i32) -> Result<Self, Status> {
        Ok(Self { subject, range, window: Window::new(parse_range(range)?, unix_s()) })
    }
}

impl Api {
    fn local_usage(&self) -> Result<&NodeUsage, Status> {
        let usage = self.reconciler.as_ref().map(Reconciler::usage);
        usage.ok_or_else(|| Status::failed_precondition("runs no instances"))
    }

    fn usage_source(&self, node: &str, observation: &Observation) -> Result<Source<'_>, Status> {
        if let Some(usage) = self.local_usage().ok().filter(|usage| usage.node_name() == node) {
            return Ok(Source::Local(usage));
        }
        let host = observation.hosts.get(node).filter(|_| observation.is_node_up(node));
        let host = host.ok_or_else(peers::node_is_down)?;
        peers::connect(&self.peers, &host.record.api).map(Source::Remote)
    }

    /// Makes one call to each node. Returns the responses by node, and a warning for each failure.
    async fn collect_samples(
        &self,
        query: &ReadSamplesRequest,
    ) -> Result<(BTreeMap<String, ReadSamplesResponse>, Vec<String>), Status> {
        let observation = self.guests.observe().await.map_err(EditError::from)?;
        let relevant =
            observation.hosts.iter().filter(|(_, host)| host.instances > 0 || !query.includes_instances);
        let nodes: Vec<&String> = relevant.map(|(node, _)| node).collect();
        let mut calls = Vec::new();
        for node in &nodes {
            let request = ReadSamplesRequest { node: (*node).clone(), ..query.clone() };
            calls.push(self.read_samples_of(request, &observation));
        }
        let results = join_all(calls).await;
        let mut responses = BTreeMap::new();
        let mut warnings = Vec::new();
        for (node, result) in nodes.into_iter().zip(results) {
            match result {
                Ok(response) => drop(responses.insert(node.clone(), response)),
                Err(status) => warnings.push(missing_figures(node, &status)),
            }
        }
        Ok((responses, warnings))
    }

    async fn read_samples_of(
        &self,
        request: ReadSamplesRequest,
        observation: &Observation,
    ) -> Result<ReadSamplesResponse, Status> {
        match self.usage_source(&request.node, observation)? {
            Source::Local(usage) => usage.read_samples(&request),
            Source::Remote(mut client) => {
                Ok(peers::with_deadline(client.read_samples(request)).await?.into_inner())
            }
        }
    }

    async fn read_history_of(
        &self,
        node: &str,
        observation: &Observation,
        query: HistoryQuery,
    ) -> Result<Vec<u8>, Status> {
        let request = ReadHistoryRequest {
            node: node.to_owned(),
            subject_id: query.subject.to_string(),
            range: query.range,
            end_unix_s: query.window.end_unix_s(),
        };
        let response = match self.usage_source(node, observation)? {
            Source::Local(usage) => peers::with_deadline(usage.read_history(&request)).await?,
            Source::Remote(mut client) => {
                peers::with_deadline(client.read_history(request)).await?.into_inner()
            }
        };
        Ok(response.slots)
    }
}

fn missing_figures(node: &str, status: &Status) -> String {
    format!("{}, so its figures are missing", peers::describe_failure(node, status))
}

fn to_proto(history: &History, warnings: Vec<String>) -> UsageHistory {
    let window = history.window();
    let points = history.points().map(|point| UsagePoint {
        unix_ms: point.unix_s * 1_000,
        mean: Some(figures(point.mean)),
        peak: Some(figures(point.peak)),
    });
    UsageHistory {
        start_unix_ms: window.start_unix_s() * 1_000,
        end_unix_ms: window.end_unix_s() * 1_000,
        step_s: window.range().step_s(),
        points: points.collect(),
        warnings,
    }
}
