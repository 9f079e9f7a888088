//! Members of pools, as people ask for them.

use std::{net::SocketAddr, ops::RangeInclusive};

use fiberlb_proto::v1::MemberSpec;
use uuid::Uuid;

use super::{Invalid, Reach, address, fixed, in_range, notes, optional, port, text, tls::server_name};
use crate::metadata::{
    notes::Notes,
    records::{MemberRecord, Stamp},
};

const WEIGHT: RangeInclusive<u32> = 0..=256;

/// A member, with its address in the pool.
pub(crate) fn member(
    spec: &MemberSpec,
    before: Option<(SocketAddr, MemberRecord)>,
    reach: Reach<'_>,
) -> Result<(SocketAddr, MemberRecord), Invalid> {
    let port = spec.protocol_port.map(|found| port("protocol_port", found)).transpose()?;
    let (at, before) = match before {
        Some((at, before)) => {
            let wanted = spec.address.as_deref().map(|text| address("address", text)).transpose()?;
            fixed("address", wanted, at.ip())?;
            fixed("protocol_port", port, at.port())?;
            (at, before)
        }
        None => {
            let address = reach.send("address", spec.address.as_deref().unwrap_or_default())?;
            let port = port.ok_or_else(|| Invalid::new("protocol_port", "nothing", "1 to 65535"))?;
            (SocketAddr::new(address, port), new_member())
        }
    };
    let monitor_address = spec.monitor_address.as_deref();
    let monitor_address =
        monitor_address.map(|text| optional("monitor_address", text, |field, text| reach.send(field, text)));
    let record = MemberRecord {
        name: text("name", spec.name.as_deref(), before.name)?,
        weight: match spec.weight {
            Some(weight) => u16::try_from(in_range("weight", weight, WEIGHT)?).unwrap_or(u16::MAX),
            None => before.weight,
        },
        is_backup: spec.backup.unwrap_or(before.is_backup),
        is_enabled: spec.admin_state_up.unwrap_or(before.is_enabled),
        notes: notes::notes(spec.notes.as_ref(), before.notes)?,
        monitor_address: monitor_address.transpose()?.unwrap_or(before.monitor_address),
        monitor_port: match spec.monitor_port {
            Some(0) => None,
            Some(found) => Some(super::port("monitor_port", found)?),
            None => before.monitor_port,
        },
        tls_server_name: server_name(spec.tls_server_name.as_deref(), before.tls_server_name)?,
        ..before
    };
    Ok((at, record))
}

pub(crate) fn new_member() -> MemberRecord {
    MemberRecord {
        id: Uuid::nil(),
        name: String::new(),
        weight: 1,
        is_backup: false,
        is_enabled: true,
        monitor_address: None,
        monitor_port: None,
        tls_server_name: None,
        guest: None,
        host: None,
        is_restricted: false,
        stamp: Stamp::default(),
        notes: Notes::default(),
    }
}
