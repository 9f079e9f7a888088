//! A line of the files. A name that is written here is read for ever.

use std::{net::IpAddr, time::Duration};

use prismnet_ebpf::{Event, Record};
use prismnet_fabric::REASONS;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// What has happened to a flow, as a port sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Line {
    /// Of an end, when the last packet came.
    pub(crate) unix_ms: u64,
    pub(crate) event: EventKind,
    /// Tells flows between the same ends apart. A flow has the same at its beginning and at its end.
    pub(crate) flow: String,
    pub(crate) began_unix_ms: u64,
    pub(crate) project: String,
    pub(crate) network: Uuid,
    pub(crate) port: Uuid,
    /// The port has begun it, or has sent what was refused.
    pub(crate) is_sent: bool,
    /// A number of IANA's. It is absent with the other end, if refusals of many kinds are counted together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) protocol: Option<u8>,
    /// The port's address, and its port there. Of a ping, one end has its identifier, and the other one its type and code.
    pub(crate) local: IpAddr,
    pub(crate) local_port: u16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) remote: Option<IpAddr>,
    pub(crate) remote_port: u16,
    /// The rule that allows it. It is absent where none was asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rule: Option<Uuid>,
    /// Why packets were refused, as metrics have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    /// By the port, until then.
    pub(crate) sent_packets: u64,
    pub(crate) sent_bytes: u64,
    pub(crate) received_packets: u64,
    pub(crate) received_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EventKind {
    Began,
    Ended,
    Refused,
}

/// Whose port it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) project: String,
    pub(super) network: Uuid,
    pub(super) port: Uuid,
}

impl Line {
    /// What the program has noted. `started`: when the machine's monotonic clock was 0, since 1970.
    pub(super) fn new(record: &Record, owner: Owner, rule: Option<Uuid>, started: Duration) -> Self {
        let (event, reason) = match record.event {
            Event::Began => (EventKind::Began, None),
            Event::Ended => (EventKind::Ended, None),
            Event::Refused(reason) => {
                let known = REASONS.iter().find(|(known, _)| *known == reason);
                (EventKind::Refused, known.map(|(_, name)| (*name).to_owned()))
            }
        };
        let unix_ms = |at: Duration| u64::try_from((started + at).as_millis()).unwrap_or(u64::MAX);
        let Owner { project, network, port } = owner;
        let ((local, local_port), (remote, remote_port)) = (record.local, record.remote);
        Self {
            unix_ms: unix_ms(record.at),
            event,
            flow: format!("{:x}", record.began.as_nanos()),
            began_unix_ms: unix_ms(record.began),
            project,
            network,
            port,
            is_sent: record.is_sent,
            protocol: Some(record.protocol).filter(|protocol| *protocol != 0),
            local,
            local_port,
            remote: Some(remote).filter(|remote| !remote.is_unspecified()),
            remote_port,
            rule,
            reason,
            sent_packets: record.sent.packets,
            sent_bytes: record.sent.bytes,
            received_packets: record.received.packets,
            received_bytes: record.received.bytes,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use prismnet_ebpf::Traffic;
    use prismnet_fabric::Reason;

    use super::*;

    /// Something that has happened so many milliseconds after 1970.
    pub(in crate::flows) fn line(event: Event, unix_ms: u64) -> Line {
        let record = Record {
            event,
            interface: 7,
            local: ("10.0.0.5".parse().unwrap(), 5_000),
            remote: ("10.0.0.6".parse().unwrap(), 443),
            protocol: 6,
            is_sent: true,
            rule: Some(1),
            began: Duration::from_millis(1),
            at: Duration::from_millis(unix_ms),
            sent: Traffic { packets: 2, bytes: 80 },
            received: Traffic::default(),
        };
        let (project, nil) = ("default".to_owned(), Uuid::nil());
        Line::new(&record, Owner { project, network: nil, port: nil }, Some(nil), Duration::ZERO)
    }

    #[test]
    fn lines_are_written_as_they_were_at_first() {
        let nil = Uuid::nil();
        let common =
            format!(r#""project":"default","network":"{nil}","port":"{nil}","is_sent":true,"protocol":6"#);
        let ends = r#""local":"10.0.0.5","local_port":5000,"remote":"10.0.0.6","remote_port":443"#;
        let traffic = r#""sent_packets":2,"sent_bytes":80,"received_packets":0,"received_bytes":0"#;
        for (event, name, reason) in [
            (Event::Began, "began", ""),
            (Event::Refused(Reason::RefusedOut), "refused", r#""reason":"refused_out","#),
        ] {
            let line = line(event, 7);
            let text = serde_json::to_string(&line).unwrap();
            let head = format!(r#"{{"unix_ms":7,"event":"{name}","flow":"f4240","began_unix_ms":1"#);
            assert_eq!(text, format!(r#"{head},{common},{ends},"rule":"{nil}",{reason}{traffic}}}"#));
            assert_eq!(serde_json::from_str::<Line>(&text).unwrap(), line);
        }
    }
}
