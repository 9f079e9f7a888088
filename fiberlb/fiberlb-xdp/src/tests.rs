//! Packet-level tests of the eBPF program, in both XDP and TC mode.

mod fixture;
mod frames;

use std::{
    mem,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use fiberlb_balance::{Algorithm, MemberSlot, Pool, Rules};

use self::{
    fixture::{MEMBER_MAC, Outcome, ROUTER_MAC, Site, for_each_variant},
    frames::{ACK, FIN, Packet, RST, SYN},
};

/// The packet that the member should receive after NAT with source port `port`.
fn translated(site: &Site<'_>, packet: &Packet, port: u16) -> Packet {
    Packet {
        to_mac: MEMBER_MAC,
        from_mac: packet.to_mac,
        from: (site.service.at.ip(), port).into(),
        to: site.member,
        ttl: packet.ttl - 1,
        ..packet.clone()
    }
}

#[test]
#[ignore = "needs root"]
fn nat_translates_requests_and_replies() {
    for_each_variant(|site| {
        let first = Packet { data: b"hello".to_vec(), ..site.first_packet() };
        assert_eq!(site.forward(&first), translated(site, &first, 5_000));
        let reply = Packet { data: b"world!".to_vec(), ..site.reply(5_000) };
        let to_client = Packet {
            to_mac: ROUTER_MAC,
            from_mac: first.to_mac,
            from: site.service.at,
            to: site.client,
            ttl: 63,
            ..reply.clone()
        };
        assert_eq!(site.forward(&reply), to_client);
        let [flows, _, received, sent, ..] = site.tables.counters(site.slot).unwrap();
        assert_eq!((flows, received, sent), (1, 5, 6));
    });
}

#[test]
#[ignore = "needs root"]
fn colliding_client_ports_get_distinct_nat_ports() {
    for_each_variant(|site| {
        let first = site.first_packet();
        site.forward(&first);
        let ip: IpAddr = if site.client.is_ipv6() { "2001:db8::8" } else { "192.0.2.8" }.parse().unwrap();
        let other = Packet { from: (ip, 5_000).into(), ..first.clone() };
        let port = site.forward(&other).from.port();
        assert_ne!(port, 5_000);
        assert_eq!(site.forward(&site.reply(port)).to, other.from);
        assert_eq!(site.forward(&site.reply(5_000)).to, first.from);
    });
}

#[test]
#[ignore = "needs root"]
fn flow_keeps_drained_or_removed_member() {
    for_each_variant(|site| {
        let first = site.first_packet();
        site.forward(&first);
        let next = Packet { flags: if site.is_tcp() { ACK } else { 0 }, ..first.clone() };
        let new = Packet { from: (site.client.ip(), 6_000).into(), ..first.clone() };
        let other = (site.member.ip(), 9_090).into();
        site.forward(&next);
        // The member is drained, and then removed.
        site.put_member(0, site.member, |member| member.takes = false);
        site.put_member(1, other, |_| {});
        site.fill_ring(&[0, 1]);
        assert_eq!((site.forward(&next).to, site.forward(&new).to), (site.member, other));
        site.put_member(0, other, |member| member.id = 9);
        site.fill_ring(&[1]);
        assert_eq!(site.forward(&next).to, site.member);
    });
}

#[test]
#[ignore = "needs root"]
fn only_udp_flows_leave_down_member() {
    for_each_variant(|site| {
        let first = site.first_packet();
        site.forward(&first);
        let next = Packet { flags: if site.is_tcp() { ACK } else { 0 }, ..first };
        site.forward(&next);
        let other = (site.member.ip(), 9_090).into();
        site.put_member(0, site.member, |member| {
            member.takes = false;
            member.is_down = true;
        });
        site.put_member(1, other, |_| {});
        site.fill_ring(&[0, 1]);
        assert_eq!(site.forward(&next).to, if site.is_tcp() { site.member } else { other });
    });
}

#[test]
#[ignore = "needs root"]
fn only_syn_starts_connection_unless_adopting() {
    for_each_variant(|site| {
        if !site.is_tcp() {
            return;
        }
        let first = site.first_packet();
        for flags in [ACK, SYN | ACK, SYN | FIN, SYN | RST, FIN, 0] {
            assert_eq!(site.run(&Packet { flags, ..first.clone() }.frame()), Outcome::Passed, "{flags}");
        }
        site.put_service(|service| service.adopts = true);
        assert_eq!(site.run(&Packet { flags: RST, ..first.clone() }.frame()), Outcome::Passed);
        assert_eq!(site.forward(&Packet { flags: ACK, ..first }).to, site.member);
    });
}

#[test]
#[ignore = "needs root"]
fn reused_client_port_selects_new_member() {
    for_each_variant(|site| {
        if !site.is_tcp() {
            return;
        }
        let first = site.first_packet();
        for flags in [SYN, ACK, FIN | ACK] {
            site.forward(&Packet { flags, ..first.clone() });
        }
        site.forward(&Packet { flags: FIN | ACK, ..site.reply(5_000) });
        let other = (site.member.ip(), 9_090).into();
        site.put_member(0, other, |member| member.id = 9);
        assert_eq!(site.forward(&first).to, other);
        // If the next SYN goes to the user-space proxy, so do the later packets of that connection.
        site.forward(&Packet { flags: RST, ..first.clone() });
        site.put_member(0, other, |member| member.takes = false);
        assert_eq!(site.run(&first.frame()), Outcome::Passed);
        assert_eq!(site.run(&Packet { flags: ACK, ..first }.frame()), Outcome::Passed);
    });
}

#[test]
#[ignore = "needs root"]
fn direct_server_return_keeps_addresses() {
    for_each_variant(|site| {
        site.put_service(|service| service.is_direct = true);
        let first = site.first_packet();
        let expected = Packet { to_mac: MEMBER_MAC, from_mac: first.to_mac, ttl: 63, ..first.clone() };
        assert_eq!(site.forward(&first), expected);
        // A router sends "packet too big" for a member's reply to the service address, so the program must
        // forward it.
        let reply = Packet { from: site.service.at, to: site.client, ..first.clone() };
        let icmp_error = reply.too_big_error(site.client.ip(), &first);
        assert_eq!(site.forward_frame(&icmp_error)[..6], MEMBER_MAC);
    });
}

#[test]
#[ignore = "needs root"]
fn icmp_errors_are_translated_to_original_sender() {
    for_each_variant(|site| {
        let first = site.first_packet();
        site.forward(&first);
        let router = if site.client.is_ipv6() { "2001:db8::1" } else { "198.51.100.1" }.parse().unwrap();
        let vip = |port| SocketAddr::new(site.service.at.ip(), port);
        let reply = Packet { from: site.service.at, to: site.client, ..first.clone() };
        let forwarded = Packet::read_icmp_error(&site.forward_frame(&reply.too_big_error(router, &first)));
        assert_eq!(forwarded, (site.member.ip(), site.member, vip(5_000)));
        let request = Packet { from: vip(5_000), to: site.member, ..first.clone() };
        let forwarded = Packet::read_icmp_error(&site.forward_frame(&request.too_big_error(router, &first)));
        assert_eq!(forwarded, (site.client.ip(), site.client, site.service.at));
        let unrelated = Packet { from: site.service.at, to: vip(7), ..first.clone() };
        assert_eq!(site.run(&unrelated.too_big_error(router, &first)), Outcome::Passed);
    });
}

#[test]
#[ignore = "needs root"]
fn fragments_follow_first_fragment() {
    for_each_variant(|site| {
        let first = Packet { data: (0..=255).cycle().take(1_000).collect(), ..site.first_packet() };
        let parts = first.fragments(512);
        assert_eq!(site.run(&parts[1]), Outcome::Passed);
        let sent = parts.each_ref().map(|part| site.forward_frame(part));
        assert_eq!(Packet::reassemble(&sent), translated(site, &first, 5_000));
    });
}

#[test]
#[ignore = "needs root"]
fn foreign_mac_and_expired_ttl_are_not_forwarded() {
    for_each_variant(|site| {
        let first = site.first_packet();
        let unrelated = Packet { to_mac: [2, 0, 0, 0, 0, 99], ..first.clone() };
        assert_eq!(site.run(&unrelated.frame()), Outcome::Passed);
        site.forward(&first);
        assert_eq!(site.run(&unrelated.frame()), Outcome::Passed);
        assert_eq!(site.run(&Packet { ttl: 1, ..first.clone() }.frame()), Outcome::Dropped);
        // Replies follow a change of the router's MAC address.
        let moved = Packet { from_mac: [2, 0, 0, 0, 0, 98], ..first };
        site.forward(&moved);
        assert_eq!(site.forward(&site.reply(5_000)).to_mac, moved.from_mac);
    });
}

#[test]
#[ignore = "needs root"]
fn truncated_frames_are_passed_to_stack() {
    for_each_variant(|site| {
        let frame = site.first_packet().frame();
        for bytes in 14..frame.len() {
            // In TC mode the kernel rejects the shortest frames itself.
            if let Ok(outcome) = site.try_run(&frame[..bytes]) {
                assert_eq!(outcome, Outcome::Passed, "{bytes} bytes");
            }
        }
        let mut frame = site.first_packet().frame();
        for offset in 12..frame.len() {
            let byte = mem::replace(&mut frame[offset], 0xff);
            // Any verdict is acceptable, as long as the kernel does not crash.
            drop(site.try_run(&frame));
            frame[offset] = byte;
        }
    });
}

#[test]
#[ignore = "needs root"]
fn kernel_and_workers_choose_the_same_members() {
    for_each_variant(|site| {
        let members = (1..=10).map(|id| MemberSlot::new(Arc::new(fiberlb_balance::Member::new(id, ()))));
        let rules = Rules { algorithm: Algorithm::SourceIpPort, ..Rules::default() };
        let pool = Pool::new(rules, members);
        for slot in 0..10 {
            let port = u16::try_from(slot + 1).unwrap();
            site.put_member(slot, (site.member.ip(), port).into(), |_| {});
        }
        site.tables.put_ring(site.slot, pool.maglev_table(false).into_vec(), u16::MAX).unwrap();
        let mut selection = pool.selection_state(1);
        for port in 10_000..10_200 {
            let first = Packet { from: (site.client.ip(), port).into(), ..site.first_packet() };
            let expected_id = pool.choose(&mut selection, first.from, &[]).unwrap().id;
            assert_eq!(u128::from(site.forward(&first).to.port()), expected_id);
        }
    });
}
