//! Compares a pool's members with the instances that they follow.
//!
//! Such a member moves between the address of its instance's first port and its placeholder, and is never dropped
//! for a missing instance. It heals by the instance's ID, so another instance with the same name gets no traffic.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use prismnet_proto::v1::{MemberQuery, ResolvedMember};
use tonic::{Code, Status};
use uuid::Uuid;

use super::{Cloud, guest, parse};
use crate::metadata::{
    instances::{Cause, InstanceRecord},
    networks::GuestRecord,
    records::MemberRecord,
};

type Members = BTreeMap<SocketAddr, MemberRecord>;

/// A change to one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) from: SocketAddr,
    /// The new key and record. `None` if another member already stands for the same instance and port.
    pub(crate) to: Option<(SocketAddr, MemberRecord)>,
}

#[derive(Debug, Default)]
pub(crate) struct Comparison {
    pub(crate) moves: Vec<Move>,
    /// PlasmaVMC did not answer, so the comparison must be repeated.
    pub(crate) is_partial: bool,
}

/// The other services' answers about a member's instance.
#[derive(Debug, Clone)]
struct Observation {
    instance: InstanceRecord,
    location: Result<(IpAddr, GuestRecord), Cause>,
}

/// Returns the instance whose first port a member was resolved to, if any.
pub(crate) async fn identify(
    cloud: &Cloud,
    project: &str,
    resolution: &ResolvedMember,
) -> Result<Option<InstanceRecord>, Status> {
    let Ok(id) = resolution.device_id.parse() else { return Ok(None) };
    let first_port = first_port(cloud, project, id).await?.ok();
    let confirmed = first_port.filter(|(port, _)| *port == resolution.port_id);
    Ok(confirmed.map(|(_, name)| InstanceRecord { id, name, breakage: None }))
}

/// Returns the ID of an instance's first port, and the instance's name.
async fn first_port(
    cloud: &Cloud,
    project: &str,
    id: Uuid,
) -> Result<Result<(String, String), Cause>, Status> {
    match cloud.ports(project, &id.to_string(), "").await {
        Err(status) if status.code() == Code::NotFound => Ok(Err(Cause::Deleted)),
        result => Ok(result?.instances.into_iter().next().ok_or(Cause::NoPort)),
    }
}

/// Returns the changes that `members`, including the broken ones, need.
pub(crate) async fn compare(cloud: &Cloud, project: &str, members: &Members) -> Result<Comparison, Status> {
    if cloud.instances.is_none() {
        return Ok(Comparison::default());
    }
    let mut is_partial = false;
    let mut observations = BTreeMap::new();
    let mut lookups = Vec::new();
    let mut queries = Vec::new();
    for (&address, member) in members {
        let mut instance = member.instance().cloned();
        let mut port = member.guest.and_then(|guest| guest.port).map(String::from);
        if let Some(instance) = &mut instance {
            // Without an answer, a member still follows the port that it has.
            let result = if is_partial { None } else { first_port(cloud, project, instance.id).await.ok() };
            match result {
                Some(Ok((first_port, name))) => {
                    port = Some(first_port);
                    instance.name = name;
                }
                Some(Err(cause)) => {
                    observations
                        .insert(address, Observation { instance: instance.clone(), location: Err(cause) });
                    continue;
                }
                None => is_partial = true,
            }
        } else if member.origin.is_some() || member.guest.is_some_and(|guest| guest.group.is_some()) {
            continue;
        }
        let Some(port) = port else { continue };
        let preferred = if member.is_broken() { String::new() } else { address.ip().to_string() };
        queries.push(MemberQuery { port, address: preferred, ..MemberQuery::default() });
        lookups.push((address, instance));
    }
    let resolutions = cloud.resolve(project, &queries).await?;
    for ((address, mut instance), resolution) in lookups.into_iter().zip(resolutions) {
        if instance.is_none() && !is_partial {
            // Release 0.4 stored only the port, and gave the member the name of its instance.
            let result = identify(cloud, project, &resolution).await;
            is_partial = result.is_err();
            instance = result.ok().flatten().filter(|instance| instance.name == members[&address].name);
        }
        let Some(instance) = instance else { continue };
        let location = match guest(&resolution) {
            Some(guest) => Ok((parse(&resolution.address)?, guest)),
            None => Err(Cause::NoPort),
        };
        observations.insert(address, Observation { instance, location });
    }
    Ok(Comparison { moves: plan(members, observations), is_partial })
}

/// Each move goes to a key that is free now, so any subset of them can be committed.
fn plan(members: &Members, observations: BTreeMap<SocketAddr, Observation>) -> Vec<Move> {
    let mut moves = Vec::new();
    let mut claimed = BTreeSet::new();
    for (from, Observation { instance, location }) in observations {
        let member = &members[&from];
        let id = instance.id;
        let is_taken = |to: SocketAddr| to != from && (members.contains_key(&to) || claimed.contains(&to));
        let is_duplicate = |to: SocketAddr| {
            to != from
                && members.get(&to).and_then(MemberRecord::instance).is_some_and(|other| other.id == id)
        };
        let location = location.map(|(ip, guest)| (SocketAddr::new(ip, from.port()), guest));
        let (to, record) = match location {
            Ok((to, guest)) if !is_taken(to) || is_duplicate(to) => (to, member.attached(instance, guest)),
            Ok(_) => (instance.placeholder(from.port()), member.broken(instance, Cause::NoPort)),
            Err(cause) => (instance.placeholder(from.port()), member.broken(instance, cause)),
        };
        if is_taken(to) {
            moves.push(Move { from, to: None });
        } else if to != from || record != *member {
            claimed.insert(to);
            moves.push(Move { from, to: Some((to, record)) });
        }
    }
    moves
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;
    use crate::plan::examples;

    const GUEST: GuestRecord =
        GuestRecord { interface: NonZeroU32::MIN, subnet: Uuid::nil(), port: Some(Uuid::nil()), group: None };

    fn instance(id: u128) -> InstanceRecord {
        InstanceRecord { id: Uuid::from_u128(id), name: "web".to_owned(), breakage: None }
    }

    fn address(host: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, host], 80))
    }

    /// Applies moves until there are none. `locate` gives the last byte of an instance's address.
    fn settle(members: &mut Members, locate: impl Fn(u128) -> Result<u8, Cause>) {
        for _pass in 0..3 {
            let observe = |(key, member): (&SocketAddr, &MemberRecord)| {
                let instance = member.instance()?.clone();
                let location = locate(instance.id.as_u128()).map(|host| (address(host).ip(), GUEST));
                Some((*key, Observation { instance, location }))
            };
            let moves = plan(members, members.iter().filter_map(observe).collect());
            if moves.is_empty() {
                return;
            }
            for Move { from, to } in moves {
                members.remove(&from);
                members.extend(to);
            }
        }
        panic!("the members keep changing: {members:?}");
    }

    #[test]
    fn member_breaks_and_heals_with_its_settings() {
        for is_enabled in [true, false] {
            let member =
                MemberRecord { weight: 7, is_enabled, ..examples::member() }.attached(instance(1), GUEST);
            let mut members = Members::from([(address(5), member.clone())]);

            settle(&mut members, |_| Err(Cause::Deleted));
            assert_eq!(Vec::from_iter(members.keys().copied()), [instance(1).placeholder(80)]);
            assert!(members.values().all(|member| member.is_broken() && member.guest.is_none()));

            settle(&mut members, |_| Ok(9));
            assert_eq!(members, Members::from([(address(9), member)]));
        }
    }

    #[test]
    fn instances_can_swap_addresses() {
        let first = examples::member().attached(instance(1), GUEST);
        let second = examples::member().attached(instance(2), GUEST);
        let mut members = Members::from([(address(1), first.clone()), (address(2), second.clone())]);

        settle(&mut members, |id| Ok(if id == 1 { 2 } else { 1 }));

        assert_eq!(members, Members::from([(address(2), first), (address(1), second)]));
    }

    #[test]
    fn member_stays_broken_while_another_has_its_address() {
        let (placeholder, broken) = examples::broken_member();
        let fixed = examples::member();
        let mut members = Members::from([(placeholder, broken), (address(5), fixed.clone())]);

        settle(&mut members, |_| Ok(5));

        assert_eq!(members[&address(5)], fixed);
        assert!(members[&placeholder].is_broken());
    }

    #[test]
    fn broken_member_yields_to_a_newer_one_of_its_instance() {
        let newer = examples::member().attached(instance(7), GUEST);
        let mut members = Members::from([examples::broken_member(), (address(5), newer.clone())]);

        settle(&mut members, |_| Ok(5));

        assert_eq!(members, Members::from([(address(5), newer)]));
    }
}
