//! Records that a newer program has written, on a machine that cannot read them.

use uuid::Uuid;

use super::site::{Member, Site};
use crate::reports::Seen;

const NEWER: &str = r#"{"kind":"Listener","schema":99,"record":{}}"#;
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// Whether a listener gets traffic of which the machine says that it is too old for it.
fn told(seen: &Seen, listener: Uuid) -> Option<bool> {
    let said = seen.record().listeners;
    let remark = said.iter().find(|remark| remark.ids.contains(&listener))?;
    remark.message.starts_with("this node runs an older version").then_some(remark.gets_traffic)
}

#[test]
fn listener_stays_as_it_was_and_the_machine_does_not_call_it_served() {
    let member = Member::new();
    let mut site = Site::new(&[&member]);
    let known = site.put_listener(None, NEWER);
    let unknown = site.put_listener(Some(Uuid::now_v7()), NEWER);
    site.wait(|seen| (told(seen, known), told(seen, unknown)) == (Some(true), Some(false)));
    let mut client = site.client();
    client.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut there = member.accept();
    there.expect(site.forwarded("GET / HTTP/1.1\r\nHost: a\r\n"));
    there.send(OK);
    client.expect(OK);
}
