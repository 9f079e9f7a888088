//! Header handling, EDNS (RFC 6891), size limits and truncation (RFC 2181 §9), and messages that are not
//! queries.

use std::sync::Arc;

use flashdns_core::{Catalog, Identity, Transport};

use crate::helpers::{catalog, query, render, reply, with_edns};

const UDP: Transport = Transport::Udp { limit: 1232 };
const ZONE: &str = "www A 192.0.2.1\n";
/// Our OPT record: 1232 octets, version 0, no options.
const OPT: [u8; 11] = [0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0];

/// Applies `change` to a query for `www.example A` and returns the UDP reply.
fn reply_to_modified(change: impl FnOnce(&mut Vec<u8>)) -> Option<Vec<u8>> {
    let mut packet = query("www.example A");
    change(&mut packet);
    reply(&catalog(&[("example", ZONE)]), &packet, UDP)
}

fn rcode(reply: &[u8]) -> u8 {
    reply[3] & 0xf
}

#[test]
fn response_gets_no_reply() {
    assert_eq!(reply_to_modified(|packet| packet[2] |= 0x80), None);
}

#[test]
fn message_shorter_than_a_header_gets_no_reply() {
    assert_eq!(reply_to_modified(|packet| packet.truncate(11)), None);
}

#[test]
fn header_echoes_id_and_rd_but_clears_ad_and_cd() {
    let reply = reply_to_modified(|packet| packet[3] = 0x30).unwrap();
    assert_eq!(reply[..2], [0xab, 0xcd]);
    assert_eq!((reply[2], reply[3]), (0x85, 0), "QR, AA, RD, and neither RA nor AD nor CD");
}

#[test]
fn update_notify_and_other_operations_are_not_implemented() {
    for opcode in [1, 2, 4, 5, 6, 15] {
        let reply = reply_to_modified(|packet| packet[2] = opcode << 3).unwrap();
        assert_eq!((rcode(&reply), reply[2] >> 3 & 0xf), (4, opcode));
        assert_eq!(reply[5], 1, "the question is echoed");
    }
}

#[test]
fn several_questions_or_none_are_a_format_error() {
    for questions in [0, 2, 3] {
        let reply = reply_to_modified(|packet| packet[5] = questions).unwrap();
        assert_eq!((rcode(&reply), reply.len()), (1, 12));
    }
}

#[test]
fn truncated_question_is_a_format_error() {
    for length in 12..query("www.example A").len() {
        let reply = reply_to_modified(|packet| packet.truncate(length)).unwrap();
        assert_eq!((rcode(&reply), reply.len()), (1, 12));
    }
}

#[test]
fn compressed_question_is_a_format_error() {
    let reply = reply_to_modified(|packet| packet[12..14].copy_from_slice(&[0xc0, 12])).unwrap();
    assert_eq!(rcode(&reply), 1);
}

#[test]
fn count_without_record_is_a_format_error() {
    for section in [7, 9, 11] {
        let reply = reply_to_modified(|packet| packet[section] = 1).unwrap();
        assert_eq!((rcode(&reply), reply[5]), (1, 1));
    }
}

#[test]
fn classes_other_than_in_are_refused() {
    for class in [2, 3, 4, 254, 255] {
        let reply = reply_to_modified(|packet| *packet.last_mut().unwrap() = class).unwrap();
        assert_eq!((rcode(&reply), reply[2] & 4), (5, 0));
    }
}

#[test]
fn transfers_are_refused() {
    for rtype in ["AXFR", "IXFR"] {
        for transport in [UDP, Transport::Tcp] {
            let reply = reply(&catalog(&[("example", ZONE)]), &query(&format!("example {rtype}")), transport)
                .unwrap();
            assert_eq!(rcode(&reply), 5);
        }
    }
}

#[test]
fn reply_has_edns_only_if_query_does() {
    let plain = reply_to_modified(|_| ()).unwrap();
    assert_eq!(plain[11], 0);
    let reply = reply_to_modified(|packet| *packet = with_edns(packet.clone(), 4096, 0)).unwrap();
    assert_eq!(reply[11], 1);
    assert!(reply.ends_with(&OPT), "{reply:?}");
}

#[test]
fn advertised_udp_size_is_independent_of_limit() {
    let packet = with_edns(query("www.example A"), 4096, 0);
    for transport in [Transport::Udp { limit: 4096 }, Transport::Udp { limit: 512 }, Transport::Tcp] {
        let reply = reply(&catalog(&[("example", ZONE)]), &packet, transport).unwrap();
        assert!(reply.ends_with(&OPT), "{transport:?}: {reply:?}");
    }
}

#[test]
fn do_bit_is_echoed() {
    let reply = reply_to_modified(|packet| {
        *packet = with_edns(packet.clone(), 4096, 0);
        let offset = packet.len() - 4;
        packet[offset] = 0x80;
    });
    let reply = reply.unwrap();
    assert_eq!(reply[reply.len() - 4], 0x80);
}

#[test]
fn unknown_edns_version_returns_badvers() {
    let reply = reply_to_modified(|packet| *packet = with_edns(packet.clone(), 4096, 1)).unwrap();
    assert_eq!((rcode(&reply), reply[6..12].to_vec()), (0, vec![0, 0, 0, 0, 0, 1]));
    assert_eq!(reply[reply.len() - 6..reply.len() - 4], [1, 0], "BADVERS is 16; our version is 0");
}

#[test]
fn second_edns_record_is_a_format_error() {
    let reply =
        reply_to_modified(|packet| *packet = with_edns(with_edns(packet.clone(), 4096, 0), 4096, 0)).unwrap();
    assert_eq!(rcode(&reply), 1);
}

#[test]
fn error_replies_keep_edns() {
    let with_error = |change: &dyn Fn(&mut Vec<u8>)| {
        reply_to_modified(|packet| {
            *packet = with_edns(packet.clone(), 4096, 0);
            change(packet);
        })
        .unwrap()
    };
    let not_implemented = with_error(&|packet| packet[2] = 2 << 3);
    assert_eq!((rcode(&not_implemented), not_implemented[11]), (4, 1));
    assert!(not_implemented.ends_with(&OPT));
    let second_edns = with_error(&|packet| *packet = with_edns(packet.clone(), 4096, 0));
    assert_eq!((rcode(&second_edns), second_edns[11]), (1, 1));
    // A cookie request has no question (RFC 7873 §5.4).
    let no_question = with_error(&|packet| {
        packet.drain(12..packet.len() - 11);
        packet[5] = 0;
    });
    assert_eq!((rcode(&no_question), no_question.len()), (1, 12 + OPT.len()));
}

fn catalog_with_identity() -> Catalog {
    catalog(&[("example", ZONE)]).with_identity(Some(Arc::new(Identity::new("dns1", "FlashDNS 1"))))
}

#[test]
fn chaos_queries_return_server_identity() {
    let query_in_class = |catalog: &Catalog, question: &str, class: u8| {
        let mut packet = query(question);
        *packet.last_mut().unwrap() = class;
        render(&reply(catalog, &packet, UDP).unwrap())
    };
    for (name, text) in [
        ("id.server", "dns1"),
        ("Hostname.BIND", "dns1"),
        ("version.server", "FlashDNS 1"),
        ("version.bind", "FlashDNS 1"),
    ] {
        let answer = query_in_class(&catalog_with_identity(), &format!("{name} TXT"), 3);
        assert_eq!(answer.to_lowercase(), format!("noerror aa\nans {name}. 0 txt \"{text}\"").to_lowercase());
    }
    assert_eq!(query_in_class(&catalog_with_identity(), "id.server A", 3), "REFUSED");
    assert_eq!(query_in_class(&catalog_with_identity(), "other.server TXT", 3), "REFUSED");
    assert_eq!(
        query_in_class(&catalog_with_identity(), "id.server TXT", 1),
        "REFUSED",
        "id.server is not special in class IN"
    );
    assert_eq!(query_in_class(&catalog(&[("example", ZONE)]), "id.server TXT", 3), "REFUSED");
}

#[test]
fn nsid_is_returned_on_request() {
    let mut packet = with_edns(query("www.example A"), 4096, 0);
    *packet.last_mut().unwrap() = 4;
    packet.extend_from_slice(&[0, 3, 0, 0]);
    let with_nsid = reply(&catalog_with_identity(), &packet, UDP).unwrap();
    assert!(with_nsid.ends_with(b"\0\x08\0\x03\0\x04dns1"), "{with_nsid:?}");
    let without_nsid = reply(&catalog(&[("example", ZONE)]), &packet, UDP).unwrap();
    assert!(without_nsid.ends_with(&OPT));
    // The NSID option counts against the client's payload size.
    let large_catalog = catalog(&[("example", &large_txt_set(10))])
        .with_identity(Some(Arc::new(Identity::new(&"x".repeat(99), ""))));
    for payload in 512..1232 {
        let mut packet = with_edns(query("big.example TXT"), payload, 0);
        *packet.last_mut().unwrap() = 4;
        packet.extend_from_slice(&[0, 3, 0, 0]);
        assert!(reply(&large_catalog, &packet, UDP).unwrap().len() <= usize::from(payload));
    }
}

#[test]
fn opt_owner_must_be_root() {
    let mut packet = query("www.example A");
    packet[11] = 1;
    packet.extend_from_slice(&[1, b'x', 0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0]);
    let reply = reply(&catalog(&[("example", ZONE)]), &packet, UDP).unwrap();
    assert_eq!(rcode(&reply), 1);
}

#[test]
fn edns_options_are_skipped_but_length_checked() {
    let with_option = |length: u8| {
        reply_to_modified(|packet| {
            *packet = with_edns(packet.clone(), 4096, 0);
            *packet.last_mut().unwrap() = 6;
            packet.extend_from_slice(&[0, 10, 0, length, 1, 2]);
        })
    };
    assert_eq!(rcode(&with_option(2).unwrap()), 0);
    assert_eq!(rcode(&with_option(3).unwrap()), 1);
}

/// `count` records of 112 octets each.
fn large_txt_set(count: usize) -> String {
    (0..count).map(|i| format!("big TXT {i:0>99}\n")).collect()
}

#[test]
fn oversized_rrset_is_omitted_entirely() {
    let catalog = catalog(&[("example", &large_txt_set(10))]);
    let reply = reply(&catalog, &query("big.example TXT"), UDP).unwrap();
    assert_eq!(render(&reply), "NOERROR aa tc");
}

#[test]
fn udp_size_is_minimum_of_client_and_server_limits() {
    let catalog = catalog(&[("example", &large_txt_set(10))]);
    let fits = |payload, limit| {
        let packet = with_edns(query("big.example TXT"), payload, 0);
        let reply = reply(&catalog, &packet, Transport::Udp { limit }).unwrap();
        reply[2] & 2 == 0
    };
    assert!(fits(1232, 1232));
    assert!(fits(65_535, 1232));
    assert!(!fits(1000, 1232));
    assert!(!fits(4096, 1000));
}

#[test]
fn announced_size_below_512_counts_as_512() {
    let catalog = catalog(&[("example", &large_txt_set(3))]);
    let packet = with_edns(query("big.example TXT"), 0, 0);
    let reply = reply(&catalog, &packet, Transport::Udp { limit: 1232 }).unwrap();
    assert_eq!(render(&reply).matches("\nans ").count(), 3);
}

#[test]
fn tcp_carries_large_replies() {
    let catalog = catalog(&[("example", &large_txt_set(500))]);
    let reply = reply(&catalog, &query("big.example TXT"), Transport::Tcp).unwrap();
    assert_eq!(render(&reply).matches("\nans ").count(), 500);
    assert!(reply.len() > 50_000);
}

#[test]
fn glue_beyond_pointer_range_is_uncompressed() {
    // Most of the name servers lie beyond the first 16 KiB of the reply, which compression pointers cannot
    // reach.
    let servers: String = (0..400)
        .map(|i| format!("sub NS {i:0>60}.sub\n{i:0>60}.sub A 10.0.{}.{}\n", i / 256, i % 256))
        .collect();
    let catalog = catalog(&[("example", &servers)]);
    let reply = reply(&catalog, &query("x.sub.example A"), Transport::Tcp).unwrap();
    let rendered = render(&reply);
    for i in 0..400 {
        let line = format!("\nadd {i:0>60}.sub.example. 300 A 10.0.{}.{}", i / 256, i % 256);
        assert!(rendered.contains(&line), "{line}");
    }
}

#[test]
fn no_reply_if_buffer_is_smaller_than_question() {
    let catalog = catalog(&[("example", ZONE)]);
    let packet = query("www.example A");
    for capacity in 0..packet.len() {
        let mut out = vec![0; capacity];
        assert_eq!(flashdns_core::answer(&catalog, &packet, UDP, &mut out), None);
    }
    let mut out = vec![0; packet.len()];
    assert_eq!(flashdns_core::answer(&catalog, &packet, UDP, &mut out), Some(packet.len()), "truncated");
}

#[test]
fn expire_option_is_answered_only_for_the_soa() {
    let catalog = catalog(&[("example", "")]);
    for (question, is_answered) in [("example SOA", true), ("ns.example SOA", false), ("example NS", false)] {
        let mut packet = with_edns(query(question), 1232, 0);
        packet.pop();
        packet.extend([4, 0, 9, 0, 0]);

        let reply = reply(&catalog, &packet, Transport::Tcp).unwrap();

        assert!(render(&reply).starts_with("NOERROR aa"), "{question}");
        assert_eq!(reply.ends_with(&[0, 8, 0, 9, 0, 4, 0, 0, 0, 4]), is_answered, "{question}");
    }
}
