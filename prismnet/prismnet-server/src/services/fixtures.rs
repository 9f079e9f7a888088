//! Test fixtures for the guest services, and a packet mutator.

use std::{collections::BTreeMap, sync::Arc};

use plasmavmc_proto::v1;
use prismnet_fabric::Device;
use rand::{RngExt as _, rngs::StdRng};
use uuid::Uuid;

use super::directory::{Guest, GuestDirectory};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{FixedAddress, Ipv6Mode, PortRecord, SubnetRecord},
    },
    plan::{
        Plan,
        fixtures::{self, Cloud},
    },
};

/// A dual-stack network with one port.
#[derive(Debug)]
pub(super) struct Fixture {
    pub(super) cloud: Cloud,
    pub(super) network: Uuid,
    /// 10.0.0.0/24 and fd00:1::/64.
    pub(super) subnets: [Uuid; 2],
    /// The port with the addresses 10.0.0.5 and fd00:1::5.
    pub(super) port: Uuid,
}

impl Fixture {
    pub(super) fn new() -> Self {
        let mut cloud = Cloud::new();
        let (network, ipv4) = cloud.add_network(1, "10.0.0.0/24");
        let ipv6 = Uuid::now_v7();
        let mut fixture = Self { cloud, network, subnets: [ipv4, ipv6], port: Uuid::now_v7() };
        fixture.set_subnet(1, |subnet| subnet.ipv6_mode = Some(Ipv6Mode::Stateful));
        fixture.set_port(|_| {});
        fixture
    }

    /// Replaces a subnet with its default record, modified by `change`.
    pub(super) fn set_subnet(&mut self, index: usize, change: impl FnOnce(&mut SubnetRecord)) {
        let mut subnet = fixtures::subnet(self.network, ["10.0.0.0/24", "fd00:1::/64"][index]);
        change(&mut subnet);
        self.cloud.put(&keys::object(Kind::Subnet, "shop", self.subnets[index]), &subnet);
    }

    /// Replaces the port with its default record, modified by `change`.
    pub(super) fn set_port(&mut self, change: impl FnOnce(&mut PortRecord)) {
        let [ipv4, ipv6] = self.subnets;
        let mut port = fixtures::port((self.network, ipv4), "10.0.0.5".parse().unwrap(), "host-1");
        port.addresses.push(FixedAddress { subnet: ipv6, address: "fd00:1::5".parse().unwrap() });
        change(&mut port);
        self.cloud.put(&keys::object(Kind::Port, "shop", self.port), &port);
    }

    /// Builds the directory of all local guests, with one interface each.
    pub(super) fn directory(&mut self) -> GuestDirectory {
        let plan = self.cloud.replan();
        GuestDirectory::default().next(plan, &devices(plan)).unwrap()
    }

    /// Returns the port as the guest services see it.
    pub(super) fn guest(&mut self) -> Arc<Guest> {
        let directory = self.directory();
        guest(&directory, self.port)
    }
}

/// A sample instance description from PlasmaVMC.
pub(super) fn instance() -> v1::Guest {
    let string_map = |string_map: &[(&str, &str)]| {
        string_map.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
    };
    let ec2 = v1::Ec2Guest {
        instance_id: "i-1".to_owned(),
        region: "us-east-1".to_owned(),
        ..v1::Ec2Guest::default()
    };
    v1::Guest {
        instance_id: "1".to_owned(),
        name: "web".to_owned(),
        public_keys: string_map(&[("bob", "ssh-ed25519 BBBB"), ("ada", "ssh-ed25519 AAAA")]),
        user_data: b"#!/bin/sh\n".to_vec(),
        tags: string_map(&[("Name", "web"), ("a b/c", "1"), ("1=x", "2"), ("a@b", "3")]),
        ec2: Some(ec2),
    }
}

/// Assigns interface indexes to all local ports, starting at 1.
pub(super) fn devices(plan: &Plan) -> BTreeMap<Uuid, Device> {
    let device = |((id, _), interface)| (id, Device { interface, is_namespace: true });
    plan.plugs().zip(1..).map(device).collect()
}

/// Finds a port's guest in a directory.
pub(super) fn guest(directory: &GuestDirectory, port: Uuid) -> Arc<Guest> {
    let mut guests = (1..).map_while(|interface| directory.guest(interface));
    Arc::clone(guests.find(|guest| guest.port == port).unwrap())
}

/// Returns a copy of `packet` with random bytes replaced, inserted or truncated.
pub(super) fn corrupt(packet: &[u8], random: &mut StdRng) -> Vec<u8> {
    let mut packet = packet.to_vec();
    for _ in 0..random.random_range(1..4) {
        let offset = random.random_range(0..=packet.len());
        match random.random_range(0..4) {
            0 => packet.insert(offset, random.random()),
            1 => packet.truncate(offset),
            _ => packet.iter_mut().skip(offset).take(1).for_each(|byte| *byte = random.random()),
        }
    }
    packet
}
