//! Validates forwarded ports.

use std::fmt;

use prismnet_proto::v1::{PortForward, PortForwards};

use super::{InvalidField, in_range, validate_len};
use crate::metadata::records::ForwardRecord;

const FORWARDS_MAX: usize = 100;
const TCP: u8 = 6;
const UDP: u8 = 17;

pub(crate) fn forwards(requested: &PortForwards) -> Result<Vec<ForwardRecord>, InvalidField> {
    let mut records: Vec<ForwardRecord> = Vec::new();
    for (index, forward) in validate_len("forwards", &requested.forwards, FORWARDS_MAX)?.iter().enumerate() {
        let record = parse(forward).map_err(|invalid| invalid.in_list("forwards", index))?;
        if let Some(other) = records.iter().find(|other| other.overlaps(record)) {
            return Err(InvalidField::new(
                "forwards",
                record,
                format!("other ports; {other} is forwarded already"),
            ));
        }
        records.push(record);
    }
    Ok(records)
}

fn parse(forward: &PortForward) -> Result<ForwardRecord, InvalidField> {
    let protocol = u8::try_from(forward.protocol).ok().filter(|protocol| matches!(*protocol, TCP | UDP));
    let protocol =
        protocol.ok_or_else(|| InvalidField::new("protocol", forward.protocol, "6 (TCP) or 17 (UDP)"))?;
    let port_max = u32::from(u16::MAX);
    let first = in_range("first_port", forward.first_port, 1..=port_max)?;
    let or_first = |port| if port == 0 { first } else { port };
    let last = in_range("last_port", or_first(forward.last_port), first..=port_max)?;
    let guest = in_range("guest_port", or_first(forward.guest_port), 1..=port_max - (last - first))?;
    let [first_port, last_port, guest_port] =
        [first, last, guest].map(|port| u16::try_from(port).unwrap_or(u16::MAX));
    Ok(ForwardRecord { protocol, first_port, last_port, guest_port })
}

impl fmt::Display for ForwardRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = if self.protocol == TCP { "tcp" } else { "udp" };
        match self.first_port == self.last_port {
            true => write!(f, "{}/{protocol}", self.first_port),
            false => write!(f, "{}-{}/{protocol}", self.first_port, self.last_port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_all(ranges: &[[u32; 4]]) -> Result<Vec<ForwardRecord>, InvalidField> {
        let forward = |&[protocol, first_port, last_port, guest_port]: &[u32; 4]| PortForward {
            protocol,
            first_port,
            last_port,
            guest_port,
        };
        forwards(&PortForwards { forwards: ranges.iter().map(forward).collect() })
    }

    #[test]
    fn omitted_ports_default_to_the_first() {
        let records = parse_all(&[[6, 25, 0, 0], [17, 20, 30, 120]]).unwrap();
        assert_eq!(records[0], ForwardRecord { protocol: 6, first_port: 25, last_port: 25, guest_port: 25 });
        assert_eq!(records[1].to_string(), "20-30/udp");
    }

    #[test]
    fn invalid_ranges_are_rejected() {
        for range in [[1, 25, 0, 0], [6, 0, 0, 0], [6, 25, 24, 0], [6, 25, 65_536, 0], [6, 25, 35, 65_530]] {
            parse_all(&[range]).unwrap_err();
        }
        let message = parse_all(&[[6, 20, 30, 0], [6, 30, 0, 0]]).unwrap_err().to_string();
        assert!(message.contains("20-30/tcp is forwarded already"), "{message}");
    }
}
