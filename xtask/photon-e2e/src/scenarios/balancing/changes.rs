//! Drains, removes, adds and reweights members under load, then switches to a pool of hundreds. No request
//! may fail.

use std::{path::Path, time::Instant};

use anyhow::{Context as _, Result, ensure};
use fiberlb_proto::v1::{CreateMemberRequest, DeleteMemberRequest, MemberSpec, UpdateMemberRequest};

use super::{Clients, Member, NAME, Run, clients::request_member_name, create, print_note, start_members};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    s3::Connection,
};

const CHANGES: usize = 200;
/// Requests after the last change.
const REQUESTS_AFTER: usize = 20;
/// The size of the large pool, which is close to the limit per request.
const LARGE_POOL_SIZE: usize = 400;

/// At least two of the three members are active at any time.
pub(in crate::scenarios) async fn no_request_fails_while_members_change_200_times(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    let members = start_members(&run.dir, &["one", "two", "three"]).await?;
    let port = create(&cloud, &members)?;
    let mut clients = Clients::start(port);
    clients.wait_for_responses_from(&["one", "two", "three"]).await?;
    let started = Instant::now();
    for number in 0..CHANGES {
        let member = &members[number / 4 % members.len()];
        let result = change(&cloud, &member.address, number % 4).await;
        result.with_context(|| format!("change {number} of {}", member.address))?;
    }
    let elapsed_s = started.elapsed().as_secs_f64();
    clients.wait_for_responses_from(&["one", "two", "three"]).await?;

    // These commands wait until the change has taken effect.
    cloud.photon(&["lb", "member", "drain", NAME, &members[0].address])?;
    cloud.photon(&["lb", "member", "remove", NAME, &members[1].address])?;
    let mut connection = Connection::open(&format!("127.0.0.1:{port}")).await?;
    for _ in 0..REQUESTS_AFTER {
        let (name, _) = request_member_name(&mut connection).await?;
        ensure!(name == "three", "{name} still gets requests");
    }

    let _large_pool_server = switch_to_large_pool(&cloud, &run.dir, &format!("{NAME}-{port}")).await?;
    clients.wait_for_responses_from(&["many"]).await?;
    let response_count = clients.stop().await?;
    cloud.photon(&["lb", "delete", NAME, "--cascade"])?;
    let listing = cloud.photon(&["lb", "list"])?;
    ensure!(!listing.contains(NAME), "a load balancer that was deleted is listed: {listing}");
    print_note(&format!(
        "{response_count} requests were answered during {CHANGES} changes in {elapsed_s:.1} s; none failed"
    ));
    Ok(())
}

/// Switches a listener to a pool whose hundreds of addresses all reach one server.
async fn switch_to_large_pool(cloud: &Cloud, dir: &Path, listener: &str) -> Result<Member> {
    let port = ports::free(1)?[0];
    let server = Member::start(dir, "many", format!("0.0.0.0:{port}")).await?;
    let address = |number: usize| format!("127.0.{}.{}:{port}", 2 + number / 200, 1 + number % 200);
    let addresses = (0..LARGE_POOL_SIZE).map(address).collect::<Vec<_>>().join(",");
    cloud.photon(&["lb", "pool", "create", NAME, "many", "--member", &addresses])?;
    cloud.photon(&["lb", "listener", "update", listener, "--pool", "many"])?;
    Ok(server)
}

/// Applies one step of a member's cycle: drain, remove, add, double the weight.
async fn change(cloud: &Cloud, address: &str, step: usize) -> Result<()> {
    let mut client = cloud.members()?;
    let pool = NAME.to_owned();
    let member = address.to_owned();
    match step {
        1 => drop(client.delete_member(DeleteMemberRequest { pool, member, ..Default::default() }).await?),
        2 => {
            let (ip, port) = address.rsplit_once(':').context("a member has no port")?;
            let spec = MemberSpec {
                address: Some(ip.to_owned()),
                protocol_port: Some(port.parse()?),
                ..MemberSpec::default()
            };
            let request = CreateMemberRequest { pool, spec: Some(spec), ..Default::default() };
            drop(client.create_member(request).await?);
        }
        _ => {
            let weight = if step == 0 { 0 } else { 2 };
            let spec = Some(MemberSpec { weight: Some(weight), ..MemberSpec::default() });
            let request = UpdateMemberRequest { pool, member, spec, ..Default::default() };
            drop(client.update_member(request).await?);
        }
    }
    Ok(())
}
