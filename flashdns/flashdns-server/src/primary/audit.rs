//! Records dynamic updates with a valid signature in the audit log. The zone's history has their data.

use std::net::IpAddr;

use flashdns_core::{message::Message, present, rtype};
use photon_runtime::audit::Call;

use super::Primary;
use crate::{metadata::settings::TsigKey, served_zones::ServedZone};

const RECORDS_MAX: usize = 16;

impl Primary {
    pub(super) fn audit_update(
        &self,
        zone: &ServedZone,
        key: &TsigKey,
        message: &Message,
        client: IpAddr,
    ) -> Call {
        let Some(log) = &self.audit_log else { return Call::default() };
        let call = log.begin("dns", "DynamicUpdate", Some(client));
        call.set_user("", &format!("TSIG key {}", key.name));
        call.set_project(zone.project().unwrap_or_default());
        call.add_resource("zone", &zone.name().text);
        // RFC 2136 §2.5: the class tells an addition from a deletion.
        let change = |class| if class == rtype::CLASS_IN { "add" } else { "delete" };
        let records = &message.authority;
        for record in records {
            call.add_resource("change", change(record.class));
        }
        for record in records.iter().take(RECORDS_MAX) {
            let record_set = format!("{} {}", record.owner, present::type_name(record.rtype));
            call.add_resource(change(record.class), &record_set);
        }
        if records.len() > RECORDS_MAX {
            call.add_resource("omitted", &(records.len() - RECORDS_MAX).to_string());
        }
        call.announce();
        call
    }
}
