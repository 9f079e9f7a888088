//! A scale test with a project's maximum numbers of listeners and members on one node.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fiberlb_proto::v1::{
    CreateListenerRequest, CreateLoadBalancerRequest, CreatePoolRequest, HealthMonitorSpec,
    HealthMonitorType, ListenerSpec, LoadBalancerSpec, MemberSpec, PoolSpec, UpdateLoadBalancerRequest,
    listeners_client::ListenersClient, load_balancers_client::LoadBalancersClient, pools_client::PoolsClient,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use photon_runtime::client::BearerToken;
use tokio::time::sleep;
use tonic::transport::Channel;

use super::{Member, NAME, Run, clients::request_member_name, print_note};
use crate::{
    budget,
    cloud::{Cloud, Layout},
    ports,
    process::{cpu_s, resident_bytes_max},
    s3::Connection,
    wait::wait_for,
};

/// Process indexes in the cloud.
const DATABASE: usize = 0;
const API: usize = 1;
const NODE: usize = 2;
const LISTENERS: usize = 1_000;
/// Members per listener.
const MEMBERS: usize = 10;
const APPLY_BUDGET: Duration = Duration::from_secs(1);
const BYTES_MAX: u64 = 300 << 20;
const CORE_PERCENT_MAX: f64 = 10.0;
/// Four rounds of health checks at the 5 s interval.
const MEASUREMENT_PERIOD: Duration = Duration::from_secs(20);
const SERVE_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of ports probed concurrently.
const CONCURRENCY: usize = 32;

/// Creates a listener and its pool. Every member gets a distinct address.
async fn create(api: (Channel, BearerToken), number: usize, port: u16, member_port: u16) -> Result<()> {
    let (channel, token) = api;
    let member = |member: usize| {
        let host = number * MEMBERS + member;
        MemberSpec {
            address: Some(format!("127.10.{}.{}", host / 250, 1 + host % 250)),
            protocol_port: Some(member_port.into()),
            ..MemberSpec::default()
        }
    };
    let monitor = HealthMonitorSpec { r#type: HealthMonitorType::Tcp.into(), ..HealthMonitorSpec::default() };
    let pool = PoolSpec {
        name: Some(format!("pool-{port}")),
        health_monitor: Some(monitor),
        members: (0..MEMBERS).map(member).collect(),
        ..PoolSpec::default()
    };
    let load_balancer = NAME.to_owned();
    let spec = Some(pool);
    let request = CreatePoolRequest { load_balancer, spec, ..Default::default() };
    PoolsClient::with_interceptor(channel.clone(), token.clone()).create_pool(request).await?;
    let listener = ListenerSpec {
        protocol_port: Some(port.into()),
        default_pool: Some(format!("pool-{port}")),
        ..ListenerSpec::default()
    };
    let load_balancer = NAME.to_owned();
    let spec = Some(listener);
    let request = CreateListenerRequest { load_balancer, spec, no_wait: true, ..Default::default() };
    ListenersClient::with_interceptor(channel, token).create_listener(request).await?;
    Ok(())
}

async fn wait_until_serving(port: u16) -> Result<()> {
    let probe = async || {
        let mut connection = Connection::open(&format!("127.0.0.1:{port}")).await.ok()?;
        request_member_name(&mut connection).await.ok()
    };
    wait_for("a port to be served", SERVE_TIMEOUT, probe).await.map(drop)
}

/// Enables all listeners with one change, then measures the cost of health checks.
pub(in crate::scenarios) async fn ten_thousand_members_are_applied_within_a_second(run: Run) -> Result<()> {
    let layout = Layout { dns: false, balancers: 2, ..Layout::default() };
    let mut cloud = Cloud::prepare(&run.dir, layout)?;
    // A separate API process keeps its usage out of the node's figures.
    cloud.make_balancer_api_only(0)?;
    for process in [DATABASE, API, NODE] {
        cloud.start_node(process)?;
    }
    cloud.ready().await?;
    let ports = ports::free(LISTENERS)?;
    let member_port = ports::free(1)?[0];
    let _server = Member::start(&run.dir, "many", format!("0.0.0.0:{member_port}")).await?;

    let api = cloud.balancer_api()?;
    let mut balancers = LoadBalancersClient::with_interceptor(api.0.clone(), api.1.clone());
    let name = Some(NAME.to_owned());
    let is_on = Some(false);
    let spec = Some(LoadBalancerSpec { name, admin_state_up: is_on, ..LoadBalancerSpec::default() });
    let request = CreateLoadBalancerRequest { spec, ..Default::default() };
    balancers.create_load_balancer(request).await?;
    let creating = stream::iter(ports.iter().enumerate())
        .map(|(number, port)| create(api.clone(), number, *port, member_port))
        .buffer_unordered(4);
    creating.try_collect::<Vec<()>>().await.context("cannot create all listeners")?;

    let spec = Some(LoadBalancerSpec { admin_state_up: Some(true), ..LoadBalancerSpec::default() });
    let load_balancer = NAME.to_owned();
    let request = UpdateLoadBalancerRequest { load_balancer, spec, ..Default::default() };
    balancers.update_load_balancer(request).await?;
    let changed_at = Instant::now();
    let probes = stream::iter(ports).map(wait_until_serving).buffer_unordered(CONCURRENCY);
    probes.try_collect::<Vec<()>>().await?;
    let apply_time = changed_at.elapsed();

    let member_count = (LISTENERS * MEMBERS) as u64;
    let are_up = async || (cloud.members_in_state(NODE, "up").await.ok()? == member_count).then_some(());
    wait_for("all members to be up", SERVE_TIMEOUT, are_up).await?;
    let node = cloud.processes().last().context("no process is running")?;
    let before = cpu_s([node.pid()])?;
    sleep(MEASUREMENT_PERIOD).await;
    let core_percent = (cpu_s([node.pid()])? - before) * 100.0 / MEASUREMENT_PERIOD.as_secs_f64();
    let bytes = resident_bytes_max(node)?;
    print_note(&format!(
        "{member_count} members behind {LISTENERS} listeners: applied after {} ms, {} MiB, {core_percent:.1} % of a core",
        apply_time.as_millis(),
        bytes >> 20
    ));
    budget::time("applying all members", apply_time, APPLY_BUDGET)?;
    ensure!(bytes <= BYTES_MAX, "the node uses {} MiB", bytes >> 20);
    budget::check(core_percent <= CORE_PERCENT_MAX, &format!("checks take {core_percent:.1} % of a core"))?;
    Ok(())
}
