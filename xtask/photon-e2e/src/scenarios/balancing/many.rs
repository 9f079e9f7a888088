//! As many listeners and members as a project may have, all on one machine.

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

use super::{Member, NAME, Run, clients::answer, say};
use crate::{
    budget,
    cloud::{Cloud, Layout},
    ports,
    process::{cpu_s, resident_bytes_max},
    s3::Connection,
    wait::wait_for,
};

/// In the order in which the cloud has its processes.
const DATABASE: usize = 0;
const API: usize = 1;
const MACHINE: usize = 2;
const LISTENERS: usize = 1_000;
/// Behind each listener.
const MEMBERS: usize = 10;
const IN_FORCE_WITHIN: Duration = Duration::from_secs(1);
const BYTES_MAX: u64 = 300 << 20;
const CORE_PERCENT_MAX: f64 = 10.0;
/// Four rounds of checks, which come every 5 s.
const MEASURED: Duration = Duration::from_secs(20);
const SERVED_AT_MOST: Duration = Duration::from_secs(30);
/// Clients that ask at the same time, each at another port.
const AT_ONCE: usize = 32;

/// Creates a listener and its pool, whose members have addresses of their own.
async fn create(api: (Channel, BearerToken), number: usize, port: u16, served: u16) -> Result<()> {
    let (channel, token) = api;
    let member = |member: usize| {
        let host = number * MEMBERS + member;
        MemberSpec {
            address: Some(format!("127.10.{}.{}", host / 250, 1 + host % 250)),
            protocol_port: Some(served.into()),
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
    let (load_balancer, spec) = (NAME.to_owned(), Some(pool));
    let request = CreatePoolRequest { load_balancer, spec, ..Default::default() };
    PoolsClient::with_interceptor(channel.clone(), token.clone()).create_pool(request).await?;
    let listener = ListenerSpec {
        protocol_port: Some(port.into()),
        default_pool: Some(format!("pool-{port}")),
        ..ListenerSpec::default()
    };
    let (load_balancer, spec) = (NAME.to_owned(), Some(listener));
    let request = CreateListenerRequest { load_balancer, spec, no_wait: true, ..Default::default() };
    ListenersClient::with_interceptor(channel, token).create_listener(request).await?;
    Ok(())
}

/// Waits until a port is served.
async fn until_answered(port: u16) -> Result<()> {
    let answered = async || {
        let mut connection = Connection::open(&format!("127.0.0.1:{port}")).await.ok()?;
        answer(&mut connection).await.ok()
    };
    wait_for("a port to be served", SERVED_AT_MOST, answered).await.map(drop)
}

/// One change has all of them served, and after it they are checked.
pub(in crate::scenarios) async fn ten_thousand_members_are_in_force_within_a_second(run: Run) -> Result<()> {
    let layout = Layout { dns: false, balancers: 2, ..Layout::default() };
    let mut cloud = Cloud::prepare(&run.folder, layout)?;
    // So the figures are those of the machine alone.
    cloud.without_machine(0)?;
    for process in [DATABASE, API, MACHINE] {
        cloud.start_node(process)?;
    }
    cloud.ready().await?;
    let (ports, served) = (ports::free(LISTENERS)?, ports::free(1)?[0]);
    let _server = Member::start(&run.folder, "many", format!("0.0.0.0:{served}")).await?;

    let api = cloud.balancer_api()?;
    let mut balancers = LoadBalancersClient::with_interceptor(api.0.clone(), api.1.clone());
    let (name, is_on) = (Some(NAME.to_owned()), Some(false));
    let spec = Some(LoadBalancerSpec { name, admin_state_up: is_on, ..LoadBalancerSpec::default() });
    let request = CreateLoadBalancerRequest { spec, ..Default::default() };
    balancers.create_load_balancer(request).await?;
    let creating = stream::iter(ports.iter().enumerate())
        .map(|(number, port)| create(api.clone(), number, *port, served))
        .buffer_unordered(4);
    creating.try_collect::<Vec<()>>().await.context("not all is created")?;

    let spec = Some(LoadBalancerSpec { admin_state_up: Some(true), ..LoadBalancerSpec::default() });
    let load_balancer = NAME.to_owned();
    let request = UpdateLoadBalancerRequest { load_balancer, spec, ..Default::default() };
    balancers.update_load_balancer(request).await?;
    let changed = Instant::now();
    let asking = stream::iter(ports).map(until_answered).buffer_unordered(AT_ONCE);
    asking.try_collect::<Vec<()>>().await?;
    let in_force = changed.elapsed();

    let all = (LISTENERS * MEMBERS) as u64;
    let are_up = async || (cloud.members_in_state(MACHINE, "up").await.ok()? == all).then_some(());
    wait_for("all members to be up", SERVED_AT_MOST, are_up).await?;
    let machine = cloud.processes().last().context("nothing runs")?;
    let before = cpu_s([machine.pid()])?;
    sleep(MEASURED).await;
    let core_percent = (cpu_s([machine.pid()])? - before) * 100.0 / MEASURED.as_secs_f64();
    let bytes = resident_bytes_max(machine)?;
    say(&format!(
        "{all} members behind {LISTENERS} listeners: in force after {} ms, {} MiB, {core_percent:.1} % of a core",
        in_force.as_millis(),
        bytes >> 20
    ));
    budget::time("applying all members", in_force, IN_FORCE_WITHIN)?;
    ensure!(bytes <= BYTES_MAX, "they take {} MiB", bytes >> 20);
    budget::check(core_percent <= CORE_PERCENT_MAX, &format!("checks take {core_percent:.1} % of a core"))?;
    Ok(())
}
