//! Packets in and out of the program, in both of its forms.

mod frames;
mod site;

use std::{
    mem,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use fiberlb_balance::{Algorithm, Pool, Rules, Seat};

use self::{
    frames::{ACK, FIN, Packet, RST, SYN},
    site::{Fate, MEMBER, ROUTER, Site, each},
};

/// A packet as the member gets it.
fn translated(site: &Site<'_>, packet: &Packet, port: u16) -> Packet {
    Packet {
        to_mac: MEMBER,
        from_mac: packet.to_mac,
        from: (site.service.at.ip(), port).into(),
        to: site.member,
        hops: packet.hops - 1,
        ..packet.clone()
    }
}

#[test]
#[ignore = "needs root"]
fn members_get_packets_and_clients_their_answers() {
    each(|site| {
        let first = Packet { data: b"hello".to_vec(), ..site.first() };
        assert_eq!(site.pass(&first), translated(site, &first, 5_000));
        let answer = Packet { data: b"world!".to_vec(), ..site.answer(5_000) };
        let to_client = Packet {
            to_mac: ROUTER,
            from_mac: first.to_mac,
            from: site.service.at,
            to: site.client,
            hops: 63,
            ..answer.clone()
        };
        assert_eq!(site.pass(&answer), to_client);
        let [flows, _, received, sent, ..] = site.tables.counters(site.slot).unwrap();
        assert_eq!((flows, received, sent), (1, 5, 6));
    });
}

#[test]
#[ignore = "needs root"]
fn two_clients_with_the_same_port_have_two_towards_the_member() {
    each(|site| {
        let first = site.first();
        site.pass(&first);
        let ip: IpAddr = if site.client.is_ipv6() { "2001:db8::8" } else { "192.0.2.8" }.parse().unwrap();
        let other = Packet { from: (ip, 5_000).into(), ..first.clone() };
        let port = site.pass(&other).from.port();
        assert_ne!(port, 5_000);
        assert_eq!(site.pass(&site.answer(port)).to, other.from);
        assert_eq!(site.pass(&site.answer(5_000)).to, first.from);
    });
}

#[test]
#[ignore = "needs root"]
fn flow_keeps_its_member_whatever_becomes_of_the_others() {
    each(|site| {
        let first = site.first();
        site.pass(&first);
        let next = Packet { flags: if site.is_tcp() { ACK } else { 0 }, ..first.clone() };
        let new = Packet { from: (site.client.ip(), 6_000).into(), ..first.clone() };
        let other = (site.member.ip(), 9_090).into();
        site.pass(&next);
        // It is drained, and then removed.
        site.seat(0, site.member, |member| member.takes = false);
        site.seat(1, other, |_| {});
        site.rule(&[0, 1]);
        assert_eq!((site.pass(&next).to, site.pass(&new).to), (site.member, other));
        site.seat(0, other, |member| member.id = 9);
        site.rule(&[1]);
        assert_eq!(site.pass(&next).to, site.member);
    });
}

#[test]
#[ignore = "needs root"]
fn datagrams_leave_a_member_that_is_down_and_connections_do_not() {
    each(|site| {
        let first = site.first();
        site.pass(&first);
        let next = Packet { flags: if site.is_tcp() { ACK } else { 0 }, ..first };
        site.pass(&next);
        let other = (site.member.ip(), 9_090).into();
        site.seat(0, site.member, |member| (member.takes, member.is_down) = (false, true));
        site.seat(1, other, |_| {});
        site.rule(&[0, 1]);
        assert_eq!(site.pass(&next).to, if site.is_tcp() { site.member } else { other });
    });
}

#[test]
#[ignore = "needs root"]
fn only_a_syn_begins_a_connection_unless_another_machine_may_have_had_it() {
    each(|site| {
        if !site.is_tcp() {
            return;
        }
        let first = site.first();
        for flags in [ACK, SYN | ACK, SYN | FIN, SYN | RST, FIN, 0] {
            assert_eq!(site.run(&Packet { flags, ..first.clone() }.frame()), Fate::Passed, "{flags}");
        }
        site.serve(|service| service.adopts = true);
        assert_eq!(site.run(&Packet { flags: RST, ..first.clone() }.frame()), Fate::Passed);
        assert_eq!(site.pass(&Packet { flags: ACK, ..first }).to, site.member);
    });
}

#[test]
#[ignore = "needs root"]
fn port_that_is_used_again_gets_a_new_member() {
    each(|site| {
        if !site.is_tcp() {
            return;
        }
        let first = site.first();
        for flags in [SYN, ACK, FIN | ACK] {
            site.pass(&Packet { flags, ..first.clone() });
        }
        site.pass(&Packet { flags: FIN | ACK, ..site.answer(5_000) });
        let other = (site.member.ip(), 9_090).into();
        site.seat(0, other, |member| member.id = 9);
        assert_eq!(site.pass(&first).to, other);
        // If the ordinary path takes the next one, it gets all of it.
        site.pass(&Packet { flags: RST, ..first.clone() });
        site.seat(0, other, |member| member.takes = false);
        assert_eq!(site.run(&first.frame()), Fate::Passed);
        assert_eq!(site.run(&Packet { flags: ACK, ..first }.frame()), Fate::Passed);
    });
}

#[test]
#[ignore = "needs root"]
fn members_with_the_services_address_get_packets_as_they_are() {
    each(|site| {
        site.serve(|service| service.is_direct = true);
        let first = site.first();
        let got = Packet { to_mac: MEMBER, from_mac: first.to_mac, hops: 63, ..first.clone() };
        assert_eq!(site.pass(&first), got);
        // What they have sent to the client was too large: the router tells the service's address, which is here.
        let answer = Packet { from: site.service.at, to: site.client, ..first.clone() };
        let refusal = answer.refused(site.client.ip(), &first);
        assert_eq!(site.sent(&refusal)[..6], MEMBER);
    });
}

#[test]
#[ignore = "needs root"]
fn errors_reach_whoever_has_sent_the_packet() {
    each(|site| {
        let first = site.first();
        site.pass(&first);
        let router = if site.client.is_ipv6() { "2001:db8::1" } else { "198.51.100.1" }.parse().unwrap();
        let near = |port| SocketAddr::new(site.service.at.ip(), port);
        let answer = Packet { from: site.service.at, to: site.client, ..first.clone() };
        let told = Packet::read_refusal(&site.sent(&answer.refused(router, &first)));
        assert_eq!(told, (site.member.ip(), site.member, near(5_000)));
        let request = Packet { from: near(5_000), to: site.member, ..first.clone() };
        let told = Packet::read_refusal(&site.sent(&request.refused(router, &first)));
        assert_eq!(told, (site.client.ip(), site.client, site.service.at));
        let strange = Packet { from: site.service.at, to: near(7), ..first.clone() };
        assert_eq!(site.run(&strange.refused(router, &first)), Fate::Passed);
    });
}

#[test]
#[ignore = "needs root"]
fn fragments_go_where_the_first_one_goes() {
    each(|site| {
        let first = Packet { data: (0..=255).cycle().take(1_000).collect(), ..site.first() };
        let parts = first.fragments(512);
        assert_eq!(site.run(&parts[1]), Fate::Passed);
        let sent = parts.each_ref().map(|part| site.sent(part));
        assert_eq!(Packet::join(&sent), translated(site, &first, 5_000));
    });
}

#[test]
#[ignore = "needs root"]
fn frames_that_are_not_ours_or_have_no_hops_left_go_nowhere() {
    each(|site| {
        let first = site.first();
        let strange = Packet { to_mac: [2, 0, 0, 0, 0, 99], ..first.clone() };
        assert_eq!(site.run(&strange.frame()), Fate::Passed);
        site.pass(&first);
        assert_eq!(site.run(&strange.frame()), Fate::Passed);
        assert_eq!(site.run(&Packet { hops: 1, ..first.clone() }.frame()), Fate::Dropped);
        // The client's router has another card: answers follow.
        let moved = Packet { from_mac: [2, 0, 0, 0, 0, 98], ..first };
        site.pass(&moved);
        assert_eq!(site.pass(&site.answer(5_000)).to_mac, moved.from_mac);
    });
}

#[test]
#[ignore = "needs root"]
fn frames_that_end_too_soon_are_left_to_the_kernel() {
    each(|site| {
        let frame = site.first().frame();
        for bytes in 14..frame.len() {
            // For TC, the kernel itself refuses the shortest.
            if let Ok(fate) = site.try_run(&frame[..bytes]) {
                assert_eq!(fate, Fate::Passed, "{bytes} bytes");
            }
        }
        let mut frame = site.first().frame();
        for at in 12..frame.len() {
            let byte = mem::replace(&mut frame[at], 0xff);
            // Whatever it makes of it, it is not a crash of the kernel's.
            drop(site.try_run(&frame));
            frame[at] = byte;
        }
    });
}

#[test]
#[ignore = "needs root"]
fn kernel_and_workers_choose_the_same_members() {
    each(|site| {
        let seats = (1..=10).map(|id| Seat::new(Arc::new(fiberlb_balance::Member::new(id, ()))));
        let rules = Rules { algorithm: Algorithm::SourceIpPort, ..Rules::default() };
        let pool = Pool::new(rules, seats);
        for slot in 0..10 {
            let port = u16::try_from(slot + 1).unwrap();
            site.seat(slot, (site.member.ip(), port).into(), |_| {});
        }
        site.tables.put_ring(site.slot, pool.places(false).into_vec(), u16::MAX).unwrap();
        let mut turn = pool.turn(1);
        for port in 10_000..10_200 {
            let first = Packet { from: (site.client.ip(), port).into(), ..site.first() };
            let chosen = pool.choose(&mut turn, first.from, &[]).unwrap().id;
            assert_eq!(u128::from(site.pass(&first).to.port()), chosen);
        }
    });
}
