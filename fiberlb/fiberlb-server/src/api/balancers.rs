//! gRPC handlers for load balancers.

use fiberlb_proto::v1::{
    CreateLoadBalancerRequest, CreateSiteRequest, DeleteLoadBalancerRequest, DeleteLoadBalancerResponse,
    GetLoadBalancerRequest, GetLoadBalancerStatsRequest, GetLoadBalancerStatsResponse,
    GetLoadBalancerStatusRequest, GetLoadBalancerStatusResponse, ListLoadBalancersRequest,
    ListLoadBalancersResponse, ListenerStatus, LoadBalancer, MachineProgress, Member, MemberStatus,
    PoolProtocol, PoolStatus, UpdateLoadBalancerRequest, UpdateSiteRequest,
    load_balancers_server::LoadBalancers,
};
use futures::future::join_all;
use metadata_store::{Entity, Scan, Version};
use photon_records::{scan_keys, unix_ms};
use photon_runtime::Action;
use prismnet_proto::v1::MemberQuery;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::{
    Api, Caller, Listed, ResourceRef, certificates::ZeroizingSpec, dns_names::requested_names, require_spec,
    wire,
};
use crate::{
    assessment::describe_problems,
    editor::{CreateBalancer, CreatedBalancer, DeleteBalancer, EditError, Stored, UpdateBalancer},
    metadata::{
        keys::{self, Kind},
        records::{BalancerRecord, ListenerRecord, NodeRecord, PoolRecord},
    },
    status::{NodeRecords, PoolTree, Tree},
};

const EXPLAIN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

impl Api {
    pub(super) fn balancer_to_proto(&self, stored: Stored<BalancerRecord>) -> LoadBalancer {
        let project_name = self.projects.name(&stored.project);
        wire::balancer(stored, project_name)
    }

    /// Waits until a new load balancer is bound and its DNS names are served, unless `no_wait` is set.
    pub(super) async fn finish_creation(
        &self,
        caller: &Caller,
        resource: ResourceRef,
        created: CreatedBalancer,
        version: Version,
        no_wait: bool,
    ) -> Result<LoadBalancer, Status> {
        if !no_wait {
            self.verify_or_roll_back_balancer(caller, &resource, &created, version).await?;
            self.wait_for_dns_names(&created.record).await;
        }
        let ResourceRef { project, id } = resource;
        Ok(self.balancer_to_proto(Stored { project, id, version, record: created.record }))
    }

    /// Appends to each member's findings the reason, if any, why its network blocks traffic to it.
    async fn explain_blocked_members(&self, project: &str, pools: &mut [PoolStatus]) -> Result<(), Status> {
        let mut queries = Vec::new();
        let mut findings = Vec::new();
        for PoolStatus { pool, members } in pools {
            let protocol =
                if pool.as_ref().is_some_and(|pool| pool.protocol() == PoolProtocol::Udp) { 17 } else { 6 };
            for status in members {
                if let Some(Member { subnet_id: subnet, port_id: port, address, protocol_port, .. }) =
                    status.member.clone()
                    && !subnet.is_empty()
                {
                    queries.push(MemberQuery { port, subnet, address, protocol, protocol_port });
                    findings.push(&mut status.findings);
                }
            }
        }
        let resolutions = self.editor.cloud.resolve(project, &queries).await?;
        for (resolution, findings) in resolutions.into_iter().zip(findings) {
            let reason = resolution.error + &resolution.blocked_by;
            let fix =
                resolution.fix.map(|fix| fiberlb_proto::v1::Fix { kind: fix.kind, arguments: fix.arguments });
            for finding in findings.iter_mut().filter(|_| !reason.is_empty()) {
                finding.message = format!("{}; {reason}", finding.message);
                finding.fix.clone_from(&fix);
            }
        }
        Ok(())
    }

    /// Reads a load balancer with its listeners, pools and members.
    pub(crate) async fn tree(&self, project: &str, id: Uuid) -> Result<Tree, EditError> {
        let balancer = self.editor.object(Kind::Balancer, project, id).await?;
        let listeners = self.children(project, id, Kind::Listener).await?;
        let mut tree = Tree { balancer, listeners, pools: Vec::new() };
        for pool in self.children::<PoolRecord>(project, id, Kind::Pool).await? {
            let members = self.editor.members(project, pool.id).await?;
            tree.pools.push(PoolTree { pool, members });
        }
        Ok(tree)
    }

    /// Reads a load balancer's listeners or pools, ordered by ID.
    async fn children<E: Entity>(
        &self,
        project: &str,
        id: Uuid,
        kind: Kind,
    ) -> Result<Vec<Stored<E>>, EditError> {
        let uses = scan_keys(self.editor.store(), Scan::under(keys::uses_by(id, kind))).await?;
        let ids = uses.iter().filter_map(|key| keys::id_of(key));
        let reads: Vec<_> = ids.map(|id| self.editor.object(kind, project, id)).collect();
        let children = join_all(reads).await.into_iter();
        // A child may have just been deleted.
        children.filter(|child| !matches!(child, Err(EditError::NotFound { .. }))).collect()
    }
}

fn listener_status(tree: &Tree, nodes: &NodeRecords) -> Vec<ListenerStatus> {
    let status = |listener: &Stored<ListenerRecord>| ListenerStatus {
        findings: wire::findings(tree.listener_findings(listener, nodes)),
        listener: Some(wire::listener(listener.clone())),
    };
    tree.listeners.iter().map(status).collect()
}

fn pool_status(tree: &Tree, branch: &PoolTree, nodes: &NodeRecords) -> PoolStatus {
    let PoolTree { pool, members } = branch;
    let members = members.iter().map(|member| MemberStatus {
        findings: wire::findings(tree.member_findings(branch, member, nodes)),
        health: tree.member_health(branch, member, nodes).into(),
        member: Some(wire::member_from_entry(&pool.project, pool.id, member.clone())),
    });
    PoolStatus { members: members.collect(), pool: Some(wire::pool(pool.clone())) }
}

#[tonic::async_trait]
impl LoadBalancers for Api {
    async fn create_load_balancer(
        &self,
        request: Request<CreateLoadBalancerRequest>,
    ) -> Result<Response<LoadBalancer>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let CreateLoadBalancerRequest { project, spec, no_wait } = request.into_inner();
        let project = self.projects.resolve(&caller, &project).await?;
        let spec = require_spec(spec)?;
        let warnings = self.dns_side_effects(&caller, &project, &spec).await;
        let change = CreateBalancer { spec: &spec };
        let result = self.editor.edit(&project, &caller.author(), &change).await;
        // Zeroize the private keys.
        spec.certificates.into_iter().map(ZeroizingSpec).for_each(drop);
        let ((id, created), version) = result?;
        let resource = ResourceRef { project, id };
        let balancer = self.finish_creation(&caller, resource, created, version, no_wait).await?;
        Ok(Response::new(LoadBalancer { warnings, ..balancer }))
    }

    async fn create_site(
        &self,
        request: Request<CreateSiteRequest>,
    ) -> Result<Response<LoadBalancer>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        Box::pin(self.add_site(&caller, request.into_inner())).await.map(Response::new)
    }

    async fn update_site(
        &self,
        request: Request<UpdateSiteRequest>,
    ) -> Result<Response<LoadBalancer>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        Box::pin(self.change_site(&caller, request.into_inner())).await.map(Response::new)
    }

    async fn get_load_balancer(
        &self,
        request: Request<GetLoadBalancerRequest>,
    ) -> Result<Response<LoadBalancer>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetLoadBalancerRequest { project, load_balancer } = request.into_inner();
        let ResourceRef { project, id } =
            self.find(&caller, &project, Kind::Balancer, &load_balancer).await?;
        let stored = self.editor.object(Kind::Balancer, &project, id).await?;
        Ok(Response::new(self.balancer_to_proto(stored)))
    }

    async fn list_load_balancers(
        &self,
        request: Request<ListLoadBalancersRequest>,
    ) -> Result<Response<ListLoadBalancersResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListLoadBalancersRequest { project, page_size, page_token } = request.into_inner();
        let page = (page_size, page_token.as_str());
        let listing = self.list(&caller, (Kind::Balancer, &project), page, |_: &BalancerRecord| true).await?;
        let Listed { items, next_page_token } = listing;
        let load_balancers = items.into_iter().map(|stored| self.balancer_to_proto(stored)).collect();
        Ok(Response::new(ListLoadBalancersResponse { load_balancers, next_page_token }))
    }

    async fn update_load_balancer(
        &self,
        request: Request<UpdateLoadBalancerRequest>,
    ) -> Result<Response<LoadBalancer>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let UpdateLoadBalancerRequest { project, load_balancer, spec, expected_version } =
            request.into_inner();
        let ResourceRef { project, id } =
            self.find(&caller, &project, Kind::Balancer, &load_balancer).await?;
        let spec = require_spec(spec)?;
        let warnings = self.dns_side_effects(&caller, &project, &spec).await;
        let sets_names = requested_names(&spec).next().is_some();
        let change = UpdateBalancer { id, spec: &spec, expected: Version(expected_version) };
        let result = self.editor.edit(&project, &caller.author(), &change).await;
        spec.certificates.into_iter().map(ZeroizingSpec).for_each(drop);
        let (record, version) = result?;
        if sets_names {
            self.wait_for_dns_names(&record).await;
        }
        let balancer = self.balancer_to_proto(Stored { project, id, version, record });
        Ok(Response::new(LoadBalancer { warnings, ..balancer }))
    }

    async fn delete_load_balancer(
        &self,
        request: Request<DeleteLoadBalancerRequest>,
    ) -> Result<Response<DeleteLoadBalancerResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteLoadBalancerRequest { project, load_balancer, expected_version, cascade } =
            request.into_inner();
        let ResourceRef { project, id } =
            self.find(&caller, &project, Kind::Balancer, &load_balancer).await?;
        let change = DeleteBalancer { id, expected: Version(expected_version), cascades: cascade };
        let version = self.delete_all(&project, &caller, &change).await?;
        Ok(Response::new(DeleteLoadBalancerResponse { version: version.0 }))
    }

    async fn get_load_balancer_status(
        &self,
        request: Request<GetLoadBalancerStatusRequest>,
    ) -> Result<Response<GetLoadBalancerStatusResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetLoadBalancerStatusRequest { project, load_balancer } = request.into_inner();
        let ResourceRef { project, id } =
            self.find(&caller, &project, Kind::Balancer, &load_balancer).await?;
        let tree = self.tree(&project, id).await?;
        let nodes = self.nodes.living().await.map_err(EditError::from)?;
        let mut pools: Vec<_> = tree.pools.iter().map(|branch| pool_status(&tree, branch, &nodes)).collect();
        let mut problems = self.uncovered_names(&tree).await?;
        if let Some(plan) = self.editor.local_plan() {
            problems.extend(describe_problems(&plan, id, &nodes, unix_ms()));
        }
        // The status must not depend on other services.
        let explain = self.explain_blocked_members(&project, &mut pools);
        let inquiries = futures::future::join(explain, self.find_broken_references(&tree, &mut problems));
        drop(tokio::time::timeout(EXPLAIN_TIMEOUT, inquiries).await);
        let progress = |(name, node): (&String, &NodeRecord)| MachineProgress {
            name: name.clone(),
            version: node.version.0,
        };
        Ok(Response::new(GetLoadBalancerStatusResponse {
            listeners: listener_status(&tree, &nodes),
            pools,
            problems,
            machines: nodes.iter().map(progress).collect(),
            load_balancer: Some(self.balancer_to_proto(tree.balancer)),
        }))
    }

    async fn get_load_balancer_stats(
        &self,
        request: Request<GetLoadBalancerStatsRequest>,
    ) -> Result<Response<GetLoadBalancerStatsResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let GetLoadBalancerStatsRequest { project, load_balancer } = request.into_inner();
        let resource = self.find(&caller, &project, Kind::Balancer, &load_balancer).await?;
        Ok(Response::new(self.stats(&resource).await?))
    }
}
