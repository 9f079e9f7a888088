//! Networks, subnets, routers and floating IPs.

use std::net::IpAddr;

use anyhow::Error;
use ipnet::{IpAdd as _, IpNet, IpSub as _};
use photon_client::syntax::network as parse;
use serde_json::{Value, json};

use super::{DESCRIPTION, ENABLED, Kind, TAGS, kind};
use crate::{
    field::{Shape, extra, field},
    json::Json as _,
    plan::Action,
    resource::{Id, Resource},
    syntax::{self, ADDRESS, CIDR, HOST, Syntax},
    wire::Service::PrismNet,
};

pub(crate) static NETWORK: Kind = Kind {
    is_used_elsewhere: true,
    shorthands: &[extra("subnet", Shape::List, "Subnets. The first has the network's name.")
        .syntax(&CIDR)
        .ordered()],
    fields: &[
        field("nat", "nat"),
        field("mtu", "mtu").or("1450").kept(),
        field("dns-domain", "dns_domain").syntax(&HOST),
        field("port-security", "port_security_enabled").or("true"),
        field("flow-records", "flow_records").or("true"),
        field("external", "external"),
        field("shared", "shared"),
        field("physical", "physical_network").fixed(),
        field("vlan", "vlan_id").fixed(),
        field("lan", "lan_interfaces"),
        ENABLED,
        TAGS,
        DESCRIPTION,
    ],
    ..kind("network", PrismNet, "Network", "network")
};

pub(crate) static SUBNET: Kind = Kind {
    is_used_elsewhere: true,
    fields: &[
        field("network", ".network").names("network", "network_id").kept().fixed(),
        field("cidr", "cidr").syntax(&CIDR).kept().fixed(),
        field("gateway", "gateway").syntax(&GATEWAY).kept(),
        field("range", "allocation_ranges").syntax(&RANGE).kept(),
        field("dhcp", "dhcp").or("true"),
        field("dns", "dns_servers").syntax(&ADDRESS).ordered(),
        field("route", "host_routes").syntax(&ROUTE),
        field("ipv6-mode", "ipv6_mode").kept().fixed(),
        field("routed", "routed"),
        TAGS,
        DESCRIPTION,
    ],
    default: subnet_default,
    ..kind("subnet", PrismNet, "Subnet", "subnet")
};

/// These only keep an export short. PrismNET chooses the values.
fn subnet_default(subnet: &Resource, key: &str) -> Option<Value> {
    let cidr: IpNet = subnet.values["cidr"].text().parse().ok()?;
    let nth = |index: u32| match cidr {
        IpNet::V4(cidr) => IpAddr::V4(cidr.network().saturating_add(index)),
        IpNet::V6(cidr) => IpAddr::V6(cidr.network().saturating_add(u128::from(index))),
    };
    let last = match cidr {
        IpNet::V4(cidr) => IpAddr::V4(cidr.broadcast().saturating_sub(1_u32)),
        IpNet::V6(cidr) => IpAddr::V6(cidr.broadcast()),
    };
    match key {
        "gateway" => Some(nth(1).to_string().into()),
        "range" => Some(json!([format!("{}-{last}", nth(2))])),
        "ipv6-mode" if last.is_ipv6() => Some("stateful".into()),
        _ => None,
    }
}

const GATEWAY: Syntax = Syntax {
    example: "none",
    parse: |text| Ok(parse::gateway(text).map_err(Error::msg)?.into()),
    format: |value| if value == "" { "none".to_owned() } else { syntax::address(value.text()) },
};

const RANGE: Syntax = Syntax {
    example: "10.0.0.100-10.0.0.199",
    parse: |text| PrismNet.json("AddressRange", &parse::range(text).map_err(Error::msg)?),
    format: |range| format!("{}-{}", range["first"].text(), range["last"].text()),
};

const ROUTE: Syntax = Syntax {
    example: "10.9.0.0/16=10.0.0.9",
    parse: |text| PrismNet.json("Route", &parse::route(text).map_err(Error::msg)?),
    format: |route| ["destination", "next_hop"].map(|key| syntax::address(route[key].text())).join("="),
};

pub(crate) static ROUTER: Kind = Kind {
    fields: &[
        field("external", "external_network").names("network", "external_network_id"),
        field("external-address", "external_address").syntax(&ADDRESS).assigned(),
        field("snat", "snat").read("").or("true"),
        field("route", "routes").syntax(&ROUTE).following(),
        ENABLED,
        TAGS,
        DESCRIPTION,
    ],
    // A router without a gateway reports false, which is not a setting.
    rows: |rows, _| {
        for row in rows {
            row["extra"]["snat"] = (row["snat"] == true || row["external_network_id"] == "").into();
        }
        Ok(())
    },
    calls: |job| {
        let mut call = job.standard_call()?;
        if job.step.action == Action::Create {
            call.request["subnets"] = job.part_names("router-subnet");
        }
        Ok(vec![call])
    },
    ..kind("router", PrismNet, "Router", "router")
};

pub(crate) static ROUTER_SUBNET: Kind = Kind {
    parent: "router",
    key: "subnet",
    is_part: true,
    create: "ConnectSubnet",
    references: |connection| vec![("", Id::new("subnet", &connection.id.name))],
    rows: |rows, listing| {
        for router in listing.of_kind("router") {
            for id in router["interfaces"].items().iter().map(|interface| &interface["subnet_id"]) {
                rows.push(json!({ "id": id, "name": listing.name(id), "parent_id": router["id"] }));
            }
        }
        Ok(())
    },
    calls: |job| {
        if job.step.action != Action::Delete {
            return Ok(vec![
                job.call("ConnectSubnet", json!({ "router": job.parent(), "subnet": job.name() })),
            ]);
        }
        // Routes keep a subnet connected, so a router that is deleted loses them first.
        let router = Id::new("router", job.parent());
        let mut calls = vec![job.call("DisconnectSubnet", job.selectors())];
        if job.plan.steps.iter().any(|step| step.action == Action::Delete && step.resource.id == router) {
            let request = json!({ "router": job.row()["parent_id"], "spec": { "routes": [] } });
            calls.insert(0, job.call("UpdateRouter", request));
        }
        Ok(calls)
    },
    ..kind("router-subnet", PrismNet, "", "subnet")
};

pub(crate) static FLOATING_IP: Kind = Kind {
    loses: "its address",
    is_exclusive: true,
    fields: &[
        field("port", "port").names("instance", ""),
        field("external", "external_network").names("network", "external_network_id").kept().fixed(),
        field("address", "address").syntax(&ADDRESS).assigned().fixed(),
        field("fixed-address", "fixed_address").syntax(&ADDRESS).assigned().following(),
        field("dns-name", "dns_name").syntax(&HOST),
        TAGS,
        DESCRIPTION,
    ],
    rows: |rows, listing| {
        for row in rows {
            let instance = listing.instance_of(&row["port_id"]);
            row["extra"]["port"] =
                instance.map_or_else(|| listing.name(&row["port_id"]), str::to_owned).into();
        }
        Ok(())
    },
    calls: |job| Ok(vec![job.unnamed_call()?]),
    ..kind("floating-ip", PrismNet, "FloatingIp", "floating_ip")
};
