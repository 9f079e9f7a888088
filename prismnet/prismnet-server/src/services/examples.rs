//! Guests for tests, and what damages their packets.

use std::{collections::BTreeMap, sync::Arc};

use plasmavmc_proto::v1;
use prismnet_fabric::Device;
use rand::{RngExt as _, rngs::StdRng};
use uuid::Uuid;

use super::directory::{Guest, GuestDirectory};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{AddressOfPort, Ipv6Mode, PortRecord, SubnetRecord},
    },
    plan::{
        Plan,
        examples::{self, Cloud},
    },
};

/// A network of both families, and a port there.
#[derive(Debug)]
pub(super) struct Fixture {
    pub(super) cloud: Cloud,
    pub(super) network: Uuid,
    /// 10.0.0.0/24 and fd00:1::/64.
    pub(super) subnets: [Uuid; 2],
    /// It has 10.0.0.5 and fd00:1::5.
    pub(super) port: Uuid,
}

impl Fixture {
    pub(super) fn new() -> Self {
        let mut cloud = Cloud::new();
        let (network, ipv4) = cloud.network(1, "10.0.0.0/24");
        let ipv6 = Uuid::now_v7();
        let mut town = Self { cloud, network, subnets: [ipv4, ipv6], port: Uuid::now_v7() };
        town.subnet(1, |subnet| subnet.ipv6_mode = Some(Ipv6Mode::Stateful));
        town.port(|_| {});
        town
    }

    /// Changes one of the subnets.
    pub(super) fn subnet(&mut self, index: usize, change: impl FnOnce(&mut SubnetRecord)) {
        let mut subnet = examples::subnet(self.network, ["10.0.0.0/24", "fd00:1::/64"][index]);
        change(&mut subnet);
        self.cloud.put(&keys::object(Kind::Subnet, "shop", self.subnets[index]), &subnet);
    }

    /// Changes the port.
    pub(super) fn port(&mut self, change: impl FnOnce(&mut PortRecord)) {
        let [ipv4, ipv6] = self.subnets;
        let mut port = examples::port((self.network, ipv4), "10.0.0.5".parse().unwrap(), "host-1");
        port.addresses.push(AddressOfPort { subnet: ipv6, address: "fd00:1::5".parse().unwrap() });
        change(&mut port);
        self.cloud.put(&keys::object(Kind::Port, "shop", self.port), &port);
    }

    /// All guests of the machine, each plugged in by an interface of its own.
    pub(super) fn book(&mut self) -> GuestDirectory {
        let plan = self.cloud.next();
        GuestDirectory::default().next(plan, &devices(plan)).unwrap()
    }

    /// The port, as whoever answers it knows it.
    pub(super) fn guest(&mut self) -> Arc<Guest> {
        let book = self.book();
        guest(&book, self.port)
    }
}

/// What PlasmaVMC says of an instance.
pub(super) fn instance() -> v1::Guest {
    let texts = |texts: &[(&str, &str)]| {
        texts.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
    };
    let ec2 = v1::Ec2Guest {
        instance_id: "i-1".to_owned(),
        region: "us-east-1".to_owned(),
        ..v1::Ec2Guest::default()
    };
    v1::Guest {
        instance_id: "1".to_owned(),
        name: "web".to_owned(),
        public_keys: texts(&[("bob", "ssh-ed25519 BBBB"), ("ada", "ssh-ed25519 AAAA")]),
        user_data: b"#!/bin/sh\n".to_vec(),
        tags: texts(&[("Name", "web"), ("a b/c", "1"), ("1=x", "2"), ("a@b", "3")]),
        ec2: Some(ec2),
    }
}

/// Interfaces for all ports that are plugged in, from 1 on.
pub(super) fn devices(plan: &Plan) -> BTreeMap<Uuid, Device> {
    let device = |((id, _), interface)| (id, Device { interface, is_namespace: true });
    plan.plugs().zip(1..).map(device).collect()
}

/// A port in a book.
pub(super) fn guest(book: &GuestDirectory, port: Uuid) -> Arc<Guest> {
    let mut all = (1..).map_while(|interface| book.guest(interface));
    Arc::clone(all.find(|guest| guest.port == port).unwrap())
}

/// A packet in which something has been replaced, added or cut off.
pub(super) fn damaged(packet: &[u8], random: &mut StdRng) -> Vec<u8> {
    let mut packet = packet.to_vec();
    for _ in 0..random.random_range(1..4) {
        let place = random.random_range(0..=packet.len());
        match random.random_range(0..4) {
            0 => packet.insert(place, random.random()),
            1 => packet.truncate(place),
            _ => packet.iter_mut().skip(place).take(1).for_each(|byte| *byte = random.random()),
        }
    }
    packet
}
