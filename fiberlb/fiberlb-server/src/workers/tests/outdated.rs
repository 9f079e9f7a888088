//! Tests of a node that cannot read the records of a newer version.

use uuid::Uuid;

use super::fixture::{Member, Site};
use crate::reports::NodeStatus;

const NEWER: &str = r#"{"kind":"Listener","schema":99,"record":{}}"#;
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// Whether a listener that is reported as unreadable receives traffic. `None` if it is not reported as
/// unreadable.
fn outdated_status(status: &NodeStatus, listener: Uuid) -> Option<bool> {
    let remarks = status.record().listeners;
    let remark = remarks.iter().find(|remark| remark.ids.contains(&listener))?;
    remark.message.starts_with("this node runs an older version").then_some(remark.gets_traffic)
}

#[test]
fn unreadable_listener_keeps_serving_and_is_reported() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let known = site.put_listener(None, NEWER);
    let unknown = site.put_listener(Some(Uuid::now_v7()), NEWER);
    site.wait(|status| {
        (outdated_status(status, known), outdated_status(status, unknown)) == (Some(true), Some(false))
    });
    let mut client = site.client();
    client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut upstream = member.accept();
    upstream.expect(site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n"));
    upstream.send(OK);
    client.expect(OK);
}
