//! Members are drained, removed, added and weighed while clients ask, and hundreds take over from them. No client notices.

use std::{path::Path, time::Instant};

use anyhow::{Context as _, Result, ensure};
use fiberlb_proto::v1::{CreateMemberRequest, DeleteMemberRequest, MemberSpec, UpdateMemberRequest};

use super::{Clients, Member, NAME, Run, clients::answer, create, members, say};
use crate::{
    cloud::{Backend, Cloud, Layout},
    ports,
    s3::Connection,
};

const CHANGES: usize = 200;
/// Requests after the last change.
const REQUESTS_AFTER: usize = 20;
/// Members that are created at once: not many fewer than one request may have.
const MANY: usize = 400;

/// Two of the three members are there at any time.
pub(in crate::scenarios) async fn no_request_fails_while_members_change_200_times(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let cloud = Cloud::start(&run.folder, layout).await?;
    let members = members(&run.folder, &["one", "two", "three"]).await?;
    let port = create(&cloud, &members)?;
    let mut clients = Clients::start(port);
    clients.until_answered_by(&["one", "two", "three"]).await?;
    let started = Instant::now();
    for number in 0..CHANGES {
        let member = &members[number / 4 % members.len()];
        let changed = change(&cloud, &member.address, number % 4).await;
        changed.with_context(|| format!("change {number} of {}", member.address))?;
    }
    let took = started.elapsed().as_secs_f64();
    clients.until_answered_by(&["one", "two", "three"]).await?;

    // These commands return when the change is in force.
    cloud.photon(&["lb", "member", "drain", NAME, &members[0].address])?;
    cloud.photon(&["lb", "member", "remove", NAME, &members[1].address])?;
    let mut connection = Connection::open(&format!("127.0.0.1:{port}")).await?;
    for _ in 0..REQUESTS_AFTER {
        let (name, _) = answer(&mut connection).await?;
        ensure!(name == "three", "{name} still gets requests");
    }

    let _many = many_take_over(&cloud, &run.folder, &format!("{NAME}-{port}")).await?;
    clients.until_answered_by(&["many"]).await?;
    let answers = clients.end().await?;
    cloud.photon(&["lb", "delete", NAME, "--cascade"])?;
    let left = cloud.photon(&["lb", "list"])?;
    ensure!(!left.contains(NAME), "a load balancer that was deleted is listed: {left}");
    say(&format!("{answers} requests were answered, beside {CHANGES} changes in {took:.1} s; none failed"));
    Ok(())
}

/// Gives a listener another pool: one server, at hundreds of addresses.
async fn many_take_over(cloud: &Cloud, folder: &Path, listener: &str) -> Result<Member> {
    let port = ports::free(1)?[0];
    let server = Member::start(folder, "many", format!("0.0.0.0:{port}")).await?;
    let address = |number: usize| format!("127.0.{}.{}:{port}", 2 + number / 200, 1 + number % 200);
    let addresses = (0..MANY).map(address).collect::<Vec<_>>().join(",");
    cloud.photon(&["lb", "pool", "create", NAME, "many", "--member", &addresses])?;
    cloud.photon(&["lb", "listener", "update", listener, "--pool", "many"])?;
    Ok(server)
}

/// The steps of a member, in turn: drained, removed, added, with twice the weight.
async fn change(cloud: &Cloud, address: &str, step: usize) -> Result<()> {
    let mut client = cloud.members()?;
    let (pool, member) = (NAME.to_owned(), address.to_owned());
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
