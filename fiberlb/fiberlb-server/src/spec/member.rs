//! Validates pool members.

use std::{net::SocketAddr, ops::RangeInclusive};

use fiberlb_proto::v1::MemberSpec;
use photon_records::Annotations;
use uuid::Uuid;

use super::{
    InvalidField, Privileges, ensure_unchanged, in_range, notes, parse_optional, parse_unicast, port, quoted,
    tls::server_name, updated_text,
};
use crate::metadata::records::{MemberRecord, Stamp};

const WEIGHT_RANGE: RangeInclusive<u32> = 0..=256;

/// Validates a member spec and merges it into the current record. Also returns the address that identifies
/// the member in its pool.
pub(crate) fn member(
    spec: &MemberSpec,
    current: Option<(SocketAddr, MemberRecord)>,
    privileges: Privileges<'_>,
) -> Result<(SocketAddr, MemberRecord), InvalidField> {
    let port = spec.protocol_port.map(|number| port("protocol_port", number)).transpose()?;
    let (endpoint, current) = match current {
        Some((endpoint, current)) => {
            let requested = spec.address.as_deref().map(|text| parse_unicast("address", text)).transpose()?;
            ensure_unchanged("address", requested, endpoint.ip())?;
            ensure_unchanged("protocol_port", port, endpoint.port())?;
            (endpoint, current)
        }
        None => {
            let address =
                privileges.parse_member_address("address", spec.address.as_deref().unwrap_or_default())?;
            let port = port.ok_or_else(|| InvalidField::new("protocol_port", "nothing", "1 to 65535"))?;
            (SocketAddr::new(address, port), new_member())
        }
    };
    let monitor_address = spec.monitor_address.as_deref();
    // Without the member's subnet, the address cannot be checked.
    if let Some(text) = monitor_address.filter(|text| current.is_broken() && !text.is_empty()) {
        return Err(InvalidField::new("monitor_address", quoted(text), "none while the member is broken"));
    }
    let monitor_address = monitor_address.map(|text| {
        parse_optional("monitor_address", text, |field, text| privileges.parse_member_address(field, text))
    });
    let mut record = MemberRecord {
        name: updated_text("name", spec.name.as_deref(), current.name)?,
        weight: match spec.weight {
            Some(weight) => u16::try_from(in_range("weight", weight, WEIGHT_RANGE)?).unwrap_or(u16::MAX),
            None => current.weight,
        },
        is_backup: spec.backup.unwrap_or(current.is_backup),
        notes: notes::notes(spec.notes.as_ref(), current.notes)?,
        monitor_address: monitor_address.transpose()?.unwrap_or(current.monitor_address),
        monitor_port: match spec.monitor_port {
            Some(0) => None,
            Some(number) => Some(super::port("monitor_port", number)?),
            None => current.monitor_port,
        },
        tls_server_name: server_name(spec.tls_server_name.as_deref(), current.tls_server_name)?,
        ..current
    };
    if let Some(is_enabled) = spec.admin_state_up {
        record.set_admin_state_up(is_enabled);
    }
    Ok((endpoint, record))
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
        origin: None,
        host: None,
        is_restricted: false,
        drained_by: String::new(),
        stamp: Stamp::default(),
        notes: Annotations::default(),
    }
}
