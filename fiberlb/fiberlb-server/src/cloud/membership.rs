//! Compares a pool's members with the ports and groups that they follow. An unavailable service changes
//! nothing. The members that follow an instance are left to [`super::instance_members`].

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

/// A desired member whose address follows a network port.
struct Follower {
    record: MemberRecord,
    group: Option<Uuid>,
    /// The current address, or empty for a new member.
    address: String,
}

/// Returns the changes by address: a record for each added or updated member, and `None` for each removed
/// one.
pub(crate) async fn changes(
    cloud: &Cloud,
    project: &str,
    groups: &[GroupRecord],
    members: &BTreeMap<SocketAddr, MemberRecord>,
) -> Result<BTreeMap<SocketAddr, Option<MemberRecord>>, Status> {
    let mut followers = Vec::new();
    let mut grouped = BTreeMap::new();
    let mut changes = BTreeMap::new();
    for (address, record) in members.iter().filter(|(_, record)| record.instance().is_none()) {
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
            result => BTreeMap::from_iter(result?.instances),
        };
        for (port, name) in instances {
            let new_follower = || Follower {
                record: MemberRecord { name, ..new_member() },
                group: Some(group.id),
                address: String::new(),
            };
            let key = (port, group.port);
            let follower = grouped.remove(&key).unwrap_or_else(new_follower);
            followers.push((key, follower));
        }
    }
    let query = |((port, _), follower): &((String, u16), Follower)| MemberQuery {
        port: port.clone(),
        address: follower.address.clone(),
        ..MemberQuery::default()
    };
    let queries: Vec<_> = followers.iter().map(query).collect();
    let resolved = cloud.resolve(project, &queries).await?;
    for (((_, port), Follower { record, group, .. }), resolution) in followers.into_iter().zip(resolved) {
        let Some(guest) = guest(&resolution) else { continue };
        let address = SocketAddr::new(parse(&resolution.address)?, port);
        let is_free = changes.get(&address).map_or_else(|| !members.contains_key(&address), Option::is_none);
        if is_free {
            changes.insert(
                address,
                Some(MemberRecord { guest: Some(GuestRecord { group, ..guest }), ..record }),
            );
        }
    }
    changes.retain(|address, member| members.get(address) != member.as_ref());
    Ok(changes)
}
