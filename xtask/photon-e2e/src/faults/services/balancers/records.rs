//! Load balancers, listeners and members, as the API tells them and as their records do. Both forms are read here, so that one can be held against
//! the other. Pure.

use std::{collections::BTreeSet, net::IpAddr};

use fiberlb_proto::v1::{Listener, LoadBalancer, Member};
use serde_json::Value;

use super::super::resources::{Said, Thing, field, named};

/// What the record at a path says.
pub(super) fn read(path: &str, record: &Value) -> Said {
    let mut parts = path.split('/');
    let (folder, project) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let (id, name) = (path.rsplit('/').next().unwrap_or_default(), field(record, "name"));
    let text = Some(field(record, "description").to_owned());
    let gives = |owner: &str| Said { gives: vec![(path.to_owned(), owner.to_owned())], ..Said::default() };
    match folder {
        "balancers" => {
            let (has, counts) = (of_balancer(project, name), vec![("load_balancer", 1)]);
            Said { text, has, counts, ..Said::default() }
        }
        "listeners" => {
            let port = record["port"].as_u64().unwrap_or(0);
            let has = of_listener((project, name), (field(record, "balancer"), id), port);
            Said { text, has, counts: vec![("listener", 1)], ..Said::default() }
        }
        "pools" => {
            let mut has = named("pools", project, name);
            has.insert(format!("uses/{}/pools/{id}", field(record, "balancer")));
            Said { has, counts: vec![("pool", 1)], ..Said::default() }
        }
        "members" => Said { text: Some(name.to_owned()), counts: vec![("member", 1)], ..Said::default() },
        "names" => Said::of_name(path, record),
        "ports" => gives(field(record, "listener")),
        "uses" => gives(id),
        _ => Said::default(),
    }
}

fn of_balancer(project: &str, name: &str) -> BTreeSet<String> {
    named("balancers", project, name)
}

/// Its name, its port at all addresses, and that its load balancer cannot be deleted before it.
fn of_listener((project, name): (&str, &str), (balancer, id): (&str, &str), port: u64) -> BTreeSet<String> {
    let mut has = named("listeners", project, name);
    has.extend([format!("ports/any/tcp/{port}"), format!("uses/{balancer}/listeners/{id}")]);
    has
}

impl From<LoadBalancer> for Thing {
    fn from(balancer: LoadBalancer) -> Self {
        Self {
            path: format!("balancers/{}/{}", balancer.project_id, balancer.id),
            version: balancer.version,
            has: of_balancer(&balancer.project_id, &balancer.name),
            text: balancer.description,
        }
    }
}

impl From<Listener> for Thing {
    fn from(listener: Listener) -> Self {
        let Listener { id, project_id, load_balancer_id, .. } = &listener;
        let port = listener.protocol_port.into();
        Self {
            path: format!("listeners/{project_id}/{id}"),
            version: listener.version,
            has: of_listener((project_id, &listener.name), (load_balancer_id, id), port),
            text: listener.description,
        }
    }
}

impl From<Member> for Thing {
    fn from(member: Member) -> Self {
        let Member { project_id, pool_id, address, protocol_port, .. } = &member;
        // Colons of an address are not those before its port.
        let address = match address.parse::<IpAddr>() {
            Ok(IpAddr::V6(address)) => format!("[{address}]"),
            _ => address.clone(),
        };
        Self {
            path: format!("members/{project_id}/{pool_id}/{address}:{protocol_port}"),
            version: member.version,
            text: member.name,
            has: BTreeSet::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn listener_is_the_same_in_its_record_and_in_the_api() {
        let text = "listeners/50-1 50-1";
        let record =
            json!({ "balancer": "b", "name": "listeners/50-1", "description": text, "port": 10_080 });
        let said = read("listeners/default/l", &record);
        let told = Thing::from(Listener {
            id: "l".to_owned(),
            project_id: "default".to_owned(),
            load_balancer_id: "b".to_owned(),
            name: "listeners/50-1".to_owned(),
            description: text.to_owned(),
            protocol_port: 10_080,
            ..Listener::default()
        });
        assert_eq!((said.text.as_ref(), &said.has), (Some(&told.text), &told.has));
        let has = ["names/listeners/default/listeners/50-1", "ports/any/tcp/10080", "uses/b/listeners/l"];
        assert_eq!((told.path.as_str(), told.has.iter().eq(has)), ("listeners/default/l", true));
    }

    #[test]
    fn port_says_whose_it_is_and_a_use_by_whom() {
        for (path, record, owner) in [
            ("ports/any/tcp/10080", json!({ "project": "default", "listener": "l" }), "l"),
            ("uses/b/listeners/l", json!({}), "l"),
            ("names/listeners/default/listeners/50-1", json!({ "ids": ["l"] }), "l"),
        ] {
            assert_eq!(read(path, &record).gives, [(path.to_owned(), owner.to_owned())]);
        }
    }

    #[test]
    fn member_is_at_its_address() {
        let told = Thing::from(Member {
            project_id: "default".to_owned(),
            pool_id: "p".to_owned(),
            address: "fd00::7".to_owned(),
            protocol_port: 80,
            ..Member::default()
        });
        assert_eq!(told.path, "members/default/p/[fd00::7]:80");
    }
}
