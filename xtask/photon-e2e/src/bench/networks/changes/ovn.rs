//! The OVN setup: one logical switch whose ports share a port group.
//!
//! OVN marks a port `up` once its chassis has applied it, and `hv_cfg` tracks the latest change that every
//! chassis has applied.

mod daemons;
mod northbound;

use std::{mem, path::Path};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use self::{
    daemons::Daemons,
    northbound::{Northbound, insert, mutate, named, update},
};
use super::{CHANGES, Change, ControlPlane, MEMBERS, NODE_COUNT, RULES};
use crate::bench::networks::filler_rule_match;

const SWITCH: &str = "net";
/// The port group whose members can reach each other.
const DEFAULT_GROUP: &str = "all";
/// The group that the measured rules are added to.
const RULES_GROUP: &str = "ruled";
/// The address set that represents the large group.
const MEMBERS_LIST: &str = "members";
/// The first few changes after a bulk port creation are unusually slow.
const WARM_UP_CHANGES: usize = 3;

#[derive(Debug)]
pub(super) struct Ovn {
    daemons: Daemons,
    northbound: Northbound,
    /// The UUIDs of the measured ports. Their interfaces persist between rounds.
    measured_ports: Vec<Value>,
    background_ports: usize,
    has_members: bool,
}

impl Ovn {
    /// Starts OVN with one chassis in each network namespace.
    pub(super) async fn start(dir: &Path, namespaces: &[String]) -> Result<Self> {
        let daemons = Daemons::start(dir, namespaces).await?;
        let mut northbound = Northbound::new(daemons.northbound());
        let group = |name, rules| insert("Port_Group", name, json!({ "name": name, "acls": ["set", rules] }));
        northbound
            .apply_and_wait(vec![
                insert("Logical_Switch", SWITCH, json!({ "name": SWITCH })),
                allow("inside", &format!("outport == @{DEFAULT_GROUP} && ip4.src == ${DEFAULT_GROUP}_ip4")),
                default_deny("outside", DEFAULT_GROUP),
                default_deny("everybody", RULES_GROUP),
                group(DEFAULT_GROUP, json!([named("inside"), named("outside")])),
                group(RULES_GROUP, json!([named("everybody")])),
            ])
            .await?;
        let ovn =
            Self { daemons, northbound, measured_ports: Vec::new(), background_ports: 0, has_members: false };
        ovn.create_interfaces((0..CHANGES).map(|number| (number, measured_port_name(number))))?;
        Ok(ovn)
    }

    /// Creates the interfaces for `(number, name)` ports, round-robin over the nodes.
    fn create_interfaces(&self, ports: impl Iterator<Item = (usize, String)>) -> Result<()> {
        let mut ports_by_node = vec![Vec::new(); NODE_COUNT];
        for (number, name) in ports {
            ports_by_node[number % NODE_COUNT].push(name);
        }
        ports_by_node
            .iter()
            .enumerate()
            .try_for_each(|(node, names)| self.daemons.add_interfaces(node, names))
    }

    /// Creates a measured port and waits until all nodes have applied it.
    async fn create_port(&mut self, number: usize, group: &str) -> Result<()> {
        let operations = create_port_operations(&measured_port_name(number), [64, number], group).into();
        let results = self.northbound.transact(operations).await?;
        let created = results.first().context("OVN returned no result for the insert")?;
        self.measured_ports.push(created["uuid"].clone());
        self.northbound.wait_for_ports_up().await?;
        self.northbound.apply_and_wait(Vec::new()).await
    }

    async fn create_members(&mut self) -> Result<()> {
        let addresses: Vec<_> = (0..MEMBERS).map(|number| address(66, number)).collect();
        let list = json!({ "name": MEMBERS_LIST, "addresses": ["set", addresses] });
        let operations = vec![
            insert("Address_Set", "list", list),
            allow("members", &format!("outport == @{DEFAULT_GROUP} && ip4.src == ${MEMBERS_LIST}")),
            mutate("Port_Group", DEFAULT_GROUP, json!(["acls", "insert", named("members")])),
        ];
        self.has_members = true;
        self.northbound.apply_and_wait(operations).await
    }
}

impl ControlPlane for Ovn {
    async fn fill(&mut self, ports: usize) -> Result<()> {
        let new_ports = self.background_ports..ports;
        if new_ports.is_empty() {
            return Ok(());
        }
        self.background_ports = ports;
        self.create_interfaces(new_ports.clone().map(|number| (number, background_port_name(number))))?;
        let operations = new_ports
            .flat_map(|number| {
                create_port_operations(&background_port_name(number), [65, number], DEFAULT_GROUP)
            })
            .collect();
        self.northbound.transact(operations).await?;
        self.northbound.wait_for_ports_up().await?;
        for _ in 0..WARM_UP_CHANGES {
            self.northbound.apply_and_wait(Vec::new()).await?;
        }
        Ok(())
    }

    async fn prepare(&mut self, change: Change) -> Result<()> {
        match change {
            Change::Rules => {
                for number in 0..NODE_COUNT {
                    self.create_port(number, RULES_GROUP).await?;
                }
                Ok(())
            }
            Change::Member if !self.has_members => self.create_members().await,
            Change::Port | Change::Member => Ok(()),
        }
    }

    async fn apply(&mut self, change: Change, number: usize) -> Result<()> {
        match change {
            Change::Port => self.create_port(number, DEFAULT_GROUP).await,
            Change::Rules => {
                let rule = |number| {
                    let (source, port) = filler_rule_match(number);
                    let condition =
                        format!("outport == @{RULES_GROUP} && ip4.src == {source} && tcp.dst == {port}");
                    allow(&format!("rule{number}"), &condition)
                };
                let rule_refs: Vec<_> = (0..RULES).map(|number| named(&format!("rule{number}"))).collect();
                let mut operations: Vec<_> = (0..RULES).map(rule).collect();
                operations.push(mutate(
                    "Port_Group",
                    RULES_GROUP,
                    json!(["acls", "insert", ["set", rule_refs]]),
                ));
                self.northbound.apply_and_wait(operations).await
            }
            Change::Member => {
                let mutation = json!(["addresses", "insert", address(67, number)]);
                self.northbound.apply_and_wait(vec![mutate("Address_Set", MEMBERS_LIST, mutation)]).await
            }
        }
    }

    async fn undo(&mut self, change: Change) -> Result<()> {
        let ports = json!(["ports", "delete", ["set", mem::take(&mut self.measured_ports)]]);
        let mut operations = vec![mutate("Logical_Switch", SWITCH, ports)];
        match change {
            Change::Port => {}
            Change::Rules => {
                let rules = json!({ "acls": named("everybody") });
                operations.extend([
                    default_deny("everybody", RULES_GROUP),
                    update("Port_Group", RULES_GROUP, rules),
                ]);
            }
            Change::Member => {
                let addresses: Vec<_> = (0..CHANGES).map(|number| address(67, number)).collect();
                let mutation = json!(["addresses", "delete", ["set", addresses]]);
                operations.push(mutate("Address_Set", MEMBERS_LIST, mutation));
            }
        }
        self.northbound.apply_and_wait(operations).await
    }

    fn pids(&self) -> Vec<u32> {
        self.daemons.pids()
    }
}

fn measured_port_name(number: usize) -> String {
    format!("measured{number}")
}

fn background_port_name(number: usize) -> String {
    format!("other{number}")
}

fn address(net: usize, number: usize) -> String {
    format!("10.{net}.{}.{}", number / 256, number % 256)
}

/// Returns the operations that create a port in `group`, with an address in `10.<net>.0.0/16`.
fn create_port_operations(name: &str, [net, number]: [usize; 2], group: &str) -> [Value; 3] {
    let mac = format!("02:00:00:{net:02x}:{:02x}:{:02x}", number / 256, number % 256);
    let row = json!({ "name": name, "addresses": format!("{mac} {}", address(net, number)) });
    let mutation = json!(["ports", "insert", named(name)]);
    [
        insert("Logical_Switch_Port", name, row),
        mutate("Logical_Switch", SWITCH, mutation.clone()),
        mutate("Port_Group", group, mutation),
    ]
}

/// Builds an ACL that allows traffic matching `condition`.
fn allow(name: &str, condition: &str) -> Value {
    let row =
        json!({ "priority": 1_001, "direction": "to-lport", "match": condition, "action": "allow-related" });
    insert("ACL", name, row)
}

/// Builds a group's default-deny ACL.
fn default_deny(name: &str, group: &str) -> Value {
    let condition = format!("outport == @{group} && ip");
    insert(
        "ACL",
        name,
        json!({ "priority": 1_000, "direction": "to-lport", "match": condition, "action": "drop" }),
    )
}
