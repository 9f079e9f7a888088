//! Converts FiberLB's API resources and stored records to a common form, so that they can be compared.

use std::{collections::BTreeSet, net::IpAddr};

use fiberlb_proto::v1::{Listener, LoadBalancer, Member};
use serde_json::Value;

use super::super::resources::{RecordFacts, Resource, field, name_claims};

/// Interprets the record at `path`.
pub(super) fn read(path: &str, record: &Value) -> RecordFacts {
    let mut parts = path.split('/');
    let collection = parts.next().unwrap_or_default();
    let project = parts.next().unwrap_or_default();
    let id = path.rsplit('/').next().unwrap_or_default();
    let name = field(record, "name");
    let text = Some(field(record, "description").to_owned());
    let grant_to = |owner: &str| RecordFacts {
        grants: vec![(path.to_owned(), owner.to_owned())],
        ..RecordFacts::default()
    };
    match collection {
        "balancers" => {
            let claims = balancer_claims(project, name);
            let counts = vec![("load_balancer", 1)];
            RecordFacts { text, claims, counts, ..RecordFacts::default() }
        }
        "listeners" => {
            let port = record["port"].as_u64().unwrap_or(0);
            let claims = listener_claims(project, name, field(record, "balancer"), id, port);
            RecordFacts { text, claims, counts: vec![("listener", 1)], ..RecordFacts::default() }
        }
        "pools" => {
            let mut claims = name_claims("pools", project, name);
            claims.insert(format!("uses/{}/pools/{id}", field(record, "balancer")));
            RecordFacts { claims, counts: vec![("pool", 1)], ..RecordFacts::default() }
        }
        "members" => {
            RecordFacts { text: Some(name.to_owned()), counts: vec![("member", 1)], ..RecordFacts::default() }
        }
        "names" => RecordFacts::from_name_record(path, record),
        "ports" => grant_to(field(record, "listener")),
        "uses" => grant_to(id),
        _ => RecordFacts::default(),
    }
}

fn balancer_claims(project: &str, name: &str) -> BTreeSet<String> {
    name_claims("balancers", project, name)
}

/// A listener claims its name, its port on all addresses, and a reference that blocks the deletion of its
/// load balancer.
fn listener_claims(project: &str, name: &str, balancer: &str, id: &str, port: u64) -> BTreeSet<String> {
    let mut claims = name_claims("listeners", project, name);
    claims.extend([format!("ports/any/tcp/{port}"), format!("uses/{balancer}/listeners/{id}")]);
    claims
}

impl From<LoadBalancer> for Resource {
    fn from(balancer: LoadBalancer) -> Self {
        Self {
            path: format!("balancers/{}/{}", balancer.project_id, balancer.id),
            version: balancer.version,
            claims: balancer_claims(&balancer.project_id, &balancer.name),
            text: balancer.description,
        }
    }
}

impl From<Listener> for Resource {
    fn from(listener: Listener) -> Self {
        let Listener { id, project_id, load_balancer_id, .. } = &listener;
        let port = listener.protocol_port.into();
        Self {
            path: format!("listeners/{project_id}/{id}"),
            version: listener.version,
            claims: listener_claims(project_id, &listener.name, load_balancer_id, id, port),
            text: listener.description,
        }
    }
}

impl From<Member> for Resource {
    fn from(member: Member) -> Self {
        let Member { project_id, pool_id, address, protocol_port, .. } = &member;
        // IPv6 addresses need brackets before the port.
        let address = match address.parse::<IpAddr>() {
            Ok(IpAddr::V6(address)) => format!("[{address}]"),
            _ => address.clone(),
        };
        Self {
            path: format!("members/{project_id}/{pool_id}/{address}:{protocol_port}"),
            version: member.version,
            text: member.name,
            claims: BTreeSet::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn listener_record_matches_api() {
        let text = "listeners/50-1 50-1";
        let record =
            json!({ "balancer": "b", "name": "listeners/50-1", "description": text, "port": 10_080 });
        let facts = read("listeners/default/l", &record);
        let resource = Resource::from(Listener {
            id: "l".to_owned(),
            project_id: "default".to_owned(),
            load_balancer_id: "b".to_owned(),
            name: "listeners/50-1".to_owned(),
            description: text.to_owned(),
            protocol_port: 10_080,
            ..Listener::default()
        });
        assert_eq!((facts.text.as_ref(), &facts.claims), (Some(&resource.text), &resource.claims));
        let claims = ["names/listeners/default/listeners/50-1", "ports/any/tcp/10080", "uses/b/listeners/l"];
        assert_eq!(
            (resource.path.as_str(), resource.claims.iter().eq(claims)),
            ("listeners/default/l", true)
        );
    }

    #[test]
    fn port_use_and_name_records_identify_owner() {
        for (path, record, owner) in [
            ("ports/any/tcp/10080", json!({ "project": "default", "listener": "l" }), "l"),
            ("uses/b/listeners/l", json!({}), "l"),
            ("names/listeners/default/listeners/50-1", json!({ "ids": ["l"] }), "l"),
        ] {
            assert_eq!(read(path, &record).grants, [(path.to_owned(), owner.to_owned())]);
        }
    }

    #[test]
    fn member_path_contains_address() {
        let resource = Resource::from(Member {
            project_id: "default".to_owned(),
            pool_id: "p".to_owned(),
            address: "fd00::7".to_owned(),
            protocol_port: 80,
            ..Member::default()
        });
        assert_eq!(resource.path, "members/default/p/[fd00::7]:80");
    }
}
