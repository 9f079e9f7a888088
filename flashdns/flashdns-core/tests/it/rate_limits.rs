//! Cookies and response rate limiting.

use flashdns_core::{Catalog, Client, CookieSecret, RateLimiter, Transport, answer_client};

use crate::helpers::{catalog, query, render, with_edns};

// The example of RFC 9018 appendix A.1.
const SECRET: CookieSecret = CookieSecret(0xe5e9_73e5_a6b2_a43f_48e7_dc84_9e37_bfcf_u128.to_be_bytes());
const CLIENT_COOKIE: [u8; 8] = 0x2464_c4ab_cf10_c957_u64.to_be_bytes();
const SERVER_COOKIE: [u8; 16] = 0x0100_0000_5cf7_9f11_1f81_30c3_eee2_9480_u128.to_be_bytes();
const ADDRESS: &str = "198.51.100.100";
const NOW_S: u32 = 1_559_731_985;

struct Server(Catalog, RateLimiter);

impl Server {
    fn new(per_second: u32, slip: u32) -> Server {
        Server(catalog(&[("example", "*.w A 192.0.2.1\nsub NS ns\n")]), RateLimiter::new(per_second, slip))
    }

    fn exchange(&self, packet: &[u8], address: &str, now_s: u32) -> Option<Vec<u8>> {
        let address = address.parse().unwrap();
        let transport = Transport::Udp { limit: 1232 };
        let mut out = [0; 1232];
        let client = Client { address, transport, now_s, cookies: &SECRET, limiter: Some(&self.1) };
        answer_client(&self.0, packet, &client, &mut out).length().map(|length| out[..length].to_vec())
    }
}

fn with_cookie(cookie: &[u8]) -> Vec<u8> {
    let mut packet = with_edns(query("ns.example A"), 1232, 0);
    packet.pop();
    [&packet[..], &[cookie.len() as u8 + 4, 0, 10, 0, cookie.len() as u8], cookie].concat()
}

#[test]
fn varying_the_name_or_host_does_not_evade_the_limit() {
    for (pattern, network, other_network) in [
        ("#.example A", "192.0.2.", "192.0.3.1"),
        ("#.w.example A", "2001:db8::", "2001:db8:0:100::"),
        ("#.sub.example A", "192.0.2.", "::2"),
        ("ns.example TYPE50#", "192.0.2.", "::2"),
    ] {
        let server = Server::new(5, 2);
        let packet = |number: u32| query(&pattern.replace('#', &number.to_string()));
        let replies: Vec<_> =
            (0..25).filter_map(|n| server.exchange(&packet(n), &format!("{network}{n}"), NOW_S)).collect();
        let slipped = replies.iter().filter(|reply| render(reply).ends_with(" tc")).count();
        assert_eq!((replies.len(), slipped), (15, 10), "{pattern}");
        let same_network = format!("{network}1");
        let reply = server.exchange(&query("ns.example A"), &same_network, NOW_S).unwrap();
        assert!(render(&reply).contains("192.0.2.53"));
        assert_eq!(server.exchange(&packet(0), other_network, NOW_S).as_ref(), replies.first());
        assert_eq!(server.exchange(&packet(0), &same_network, NOW_S + 1).as_ref(), replies.first());
    }
}

#[test]
fn only_a_fresh_cookie_of_the_same_address_lifts_the_limit() {
    let server = Server::new(0, 1);
    let cookie = [&CLIENT_COOKIE[..], &SERVER_COOKIE].concat();
    let first = server.exchange(&with_cookie(&CLIENT_COOKIE), ADDRESS, NOW_S).unwrap();
    assert!(first.ends_with(&cookie));
    assert_eq!(domain::base::Message::from_octets(&first[..]).unwrap().opt_rcode().to_int(), 23);
    for (address, now_s, is_valid) in [
        (ADDRESS, NOW_S + 3600, true),
        (ADDRESS, NOW_S + 3601, false),
        (ADDRESS, NOW_S - 301, false),
        ("198.51.100.101", NOW_S, false),
    ] {
        let reply = server.exchange(&with_cookie(&cookie), address, now_s).unwrap();
        assert_eq!(render(&reply).contains("192.0.2.53"), is_valid);
    }
    for length in [0, 7, 9, 15, 41] {
        let packet = with_cookie(&vec![1; length]);
        let reply = Server::new(1, 1).exchange(&packet, ADDRESS, NOW_S).unwrap();
        assert_eq!(render(&reply), "FORMERR");
    }
}
