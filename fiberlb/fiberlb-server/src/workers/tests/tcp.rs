//! Tests of TCP listeners.

use std::thread;

use super::fixture::{Member, Site};
use crate::metadata::records::{ListenerProtocol, ListenerRecord};

fn tcp(listener: &mut ListenerRecord) {
    listener.protocol = ListenerProtocol::Tcp;
}

fn site(members: &[&Member]) -> Site {
    Site::with(1, members, None, tcp)
}

/// A non-repeating payload that is large enough to be spliced.
fn data() -> Vec<u8> {
    (0..2_000_000_u32).flat_map(u32::to_le_bytes).collect()
}

#[test]
fn member_may_send_first() {
    let member = Member::new();
    let site = site(&[&member]);
    let mut client = site.client();
    let mut upstream = member.accept();
    upstream.send("220 ready\r\n");
    client.expect("220 ready\r\n");
    for message in ["one", "two"] {
        client.send(message);
        upstream.expect(message);
        upstream.send(message);
        client.expect(message);
    }
    drop(client);
    upstream.expect_eof();
}

#[test]
fn half_close_is_propagated_after_all_data() {
    let member = Member::new();
    let data = &data();
    let site = site(&[&member]);
    let mut client = site.client();
    let mut upstream = member.accept();
    thread::scope(|scope| {
        let mut sender = client.duplicate();
        scope.spawn(move || {
            sender.send(data);
            sender.shutdown_write();
        });
        upstream.expect(data);
        upstream.expect_eof();
    });
    thread::scope(|scope| {
        let mut sender = upstream.duplicate();
        scope.spawn(move || {
            sender.send(data);
            sender.shutdown_write();
        });
        client.expect(data);
        client.expect_eof();
    });
}

#[test]
fn large_transfer_is_full_duplex() {
    let member = Member::new();
    let data = &data();
    let site = site(&[&member]);
    let mut client = site.client();
    let mut upstream = member.accept();
    thread::scope(|scope| {
        for mut sender in [client.duplicate(), upstream.duplicate()] {
            scope.spawn(move || sender.send(data));
        }
        scope.spawn(|| upstream.expect(data));
        client.expect(data);
    });
}

#[test]
fn reset_is_propagated_both_ways() {
    let member = Member::new();
    let site = site(&[&member]);
    let mut client = site.client();
    member.accept().reset();
    client.expect_reset();
    let client = site.client();
    let mut upstream = member.accept();
    client.reset();
    upstream.expect_reset();
}

#[test]
fn refused_connection_fails_over() {
    let first = Member::new();
    let second = Member::backup();
    let site = site(&[&first, &second]);
    drop(first);
    let mut client = site.client();
    client.send("hello");
    let mut upstream = second.accept();
    upstream.expect("hello");
    upstream.send("you");
    client.expect("you");
    let metrics = site.metrics();
    let retries = metrics.lines().find(|line| line.starts_with("fiberlb_retries_total{"));
    assert!(retries.is_some_and(|line| line.ends_with("} 1")), "{metrics}");
}

#[test]
fn empty_pool_resets_client() {
    let site = site(&[]);
    site.client().expect_reset();
}

#[test]
fn per_client_limit_closes_extra_connection() {
    let member = Member::new();
    let site = Site::with(1, &[&member], None, |listener| {
        tcp(listener);
        listener.handling.client_connections_max = 1;
    });
    let mut client = site.client();
    let mut upstream = member.accept();
    site.client().expect_eof();
    client.send("still here");
    upstream.expect("still here");
}

#[test]
fn idle_connection_is_reset_after_timeout() {
    let member = Member::new();
    let site = Site::with(1, &[&member], None, |listener| {
        tcp(listener);
        listener.member_data_timeout_ms = 50;
    });
    let mut client = site.client();
    let mut upstream = member.accept();
    client.expect_reset();
    upstream.expect_reset();
}

#[test]
fn connection_survives_removal_of_member_and_listener() {
    let old = Member::new();
    let new = Member::new();
    let mut site = site(&[&old]);
    let mut client = site.client();
    let mut upstream = old.accept();
    site.set_members(&[&new]);
    let mut other = site.client();
    other.send("to the new one");
    new.accept().expect("to the new one");
    client.send("to the old one");
    upstream.expect("to the old one");
    site.delete_listener();
    upstream.send("still here");
    client.expect("still here");
}
