//! Compares a pool's members with the ports and groups that they follow. An unavailable service changes nothing.

use std::{collections::BTreeMap, net::SocketAddr};

use prismnet_proto::v1::MemberQuery;
use tonic::{Code, Status};
use uuid::Uuid;

use super::{Cloud, guest, parse};
use crate::{
    metadata::{
        networks::{GroupRecord, GuestRecord},
        records::MemberRecord,
    },
    spec::new_member,
};

/// A member that should be there, wherever its port is.
struct Follower {
    record: MemberRecord,
    group: Option<Uuid>,
    /// Where it is now; empty: it is new.
    address: String,
}

/// The members that come or change, and with `None` those that go.
pub(crate) async fn changes(
    cloud: &Cloud,
    project: &str,
    groups: &[GroupRecord],
    members: &BTreeMap<SocketAddr, MemberRecord>,
) -> Result<BTreeMap<SocketAddr, Option<MemberRecord>>, Status> {
    let (mut followers, mut grouped, mut changes) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
    for (address, record) in members {
        let Some(GuestRecord { port: Some(port), group, .. }) = record.guest else { continue };
        let follower = (
            (port.to_string(), address.port()),
            Follower { record: record.clone(), group, address: address.ip().to_string() },
        );
        if group.is_some() {
            grouped.extend([follower])
        } else {
            followers.push(follower)
        }
        changes.insert(*address, None);
    }
    for group in groups {
        let instances = match cloud.ports(project, "", &group.id.to_string()).await {
            Err(status) if status.code() == Code::NotFound => continue,
            found => BTreeMap::from_iter(found?.instances),
        };
        for (port, name) in instances {
            let new = || Follower {
                record: MemberRecord { name, ..new_member() },
                group: Some(group.id),
                address: String::new(),
            };
            let key = (port, group.port);
            let follower = grouped.remove(&key).unwrap_or_else(new);
            followers.push((key, follower));
        }
    }
    let query = |((port, _), follower): &((String, u16), Follower)| MemberQuery {
        port: port.clone(),
        address: follower.address.clone(),
        ..MemberQuery::default()
    };
    let resolved = cloud.resolve(project, &followers.iter().map(query).collect::<Vec<_>>()).await?;
    for (((_, port), Follower { record, group, .. }), found) in followers.into_iter().zip(resolved) {
        let Some(guest) = guest(&found) else { continue };
        let address = SocketAddr::new(parse(&found.address)?, port);
        if changes.get(&address).map_or_else(|| !members.contains_key(&address), Option::is_none) {
            changes.insert(
                address,
                Some(MemberRecord { guest: Some(GuestRecord { group, ..guest }), ..record }),
            );
        }
    }
    changes.retain(|address, member| members.get(address) != member.as_ref());
    Ok(changes)
}
