//! The format of a flow log line. Field names are stable and must never change.

use std::{net::IpAddr, time::Duration};

use prismnet_ebpf::{Event, Record};
use prismnet_fabric::REASONS;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A flow event, from one port's point of view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Line {
    /// The event's time. For `Ended`, the time of the last packet.
    pub(crate) unix_ms: u64,
    pub(crate) event: EventKind,
    /// An ID shared by a flow's start and end records, unique among flows between the same endpoints.
    pub(crate) flow: String,
    pub(crate) began_unix_ms: u64,
    pub(crate) project: String,
    pub(crate) network: Uuid,
    pub(crate) port: Uuid,
    /// Whether the port initiated the flow or sent the denied packet.
    pub(crate) is_sent: bool,
    /// The IANA protocol number. Absent, like `remote`, if the record aggregates different kinds of denials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) protocol: Option<u8>,
    /// The local endpoint. For a ping, one port field holds the identifier and the other the type and code.
    pub(crate) local: IpAddr,
    pub(crate) local_port: u16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) remote: Option<IpAddr>,
    pub(crate) remote_port: u16,
    /// The rule that allowed the flow. Absent if no rule was evaluated or the rule was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rule: Option<Uuid>,
    /// The drop reason, named as in metrics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    /// The port's totals for this flow so far.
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

/// The port that a record belongs to, with its project and network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) project: String,
    pub(super) network: Uuid,
    pub(super) port: Uuid,
}

impl Line {
    /// Converts a kernel record. `boot_time` is the Unix time at which the monotonic clock was 0.
    pub(super) fn new(record: &Record, owner: Owner, rule: Option<Uuid>, boot_time: Duration) -> Self {
        let (event, reason) = match record.event {
            Event::Began => (EventKind::Began, None),
            Event::Ended => (EventKind::Ended, None),
            Event::Refused(reason) => {
                let entry = REASONS.iter().find(|(entry, _)| *entry == reason);
                (EventKind::Refused, entry.map(|(_, name)| (*name).to_owned()))
            }
        };
        let unix_ms =
            |monotonic: Duration| u64::try_from((boot_time + monotonic).as_millis()).unwrap_or(u64::MAX);
        let Owner { project, network, port } = owner;
        let (local, local_port) = record.local;
        let (remote, remote_port) = record.remote;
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

    /// Returns a sample line for an event at `unix_ms`.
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
        let project = "default".to_owned();
        let nil = Uuid::nil();
        Line::new(&record, Owner { project, network: nil, port: nil }, Some(nil), Duration::ZERO)
    }

    #[test]
    fn json_format_is_stable() {
        let nil = Uuid::nil();
        let common =
            format!(r#""project":"default","network":"{nil}","port":"{nil}","is_sent":true,"protocol":6"#);
        let endpoints = r#""local":"10.0.0.5","local_port":5000,"remote":"10.0.0.6","remote_port":443"#;
        let traffic = r#""sent_packets":2,"sent_bytes":80,"received_packets":0,"received_bytes":0"#;
        for (event, name, reason) in [
            (Event::Began, "began", ""),
            (Event::Refused(Reason::RefusedOut), "refused", r#""reason":"refused_out","#),
        ] {
            let line = line(event, 7);
            let text = serde_json::to_string(&line).unwrap();
            let head = format!(r#"{{"unix_ms":7,"event":"{name}","flow":"f4240","began_unix_ms":1"#);
            assert_eq!(text, format!(r#"{head},{common},{endpoints},"rule":"{nil}",{reason}{traffic}}}"#));
            assert_eq!(serde_json::from_str::<Line>(&text).unwrap(), line);
        }
    }
}
