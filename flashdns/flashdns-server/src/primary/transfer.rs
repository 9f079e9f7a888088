//! Outgoing zone transfers: AXFR (RFC 5936), and IXFR (RFC 1995) as one condensed difference between two
//! served versions.

use std::{collections::HashSet, iter, net::IpAddr, sync::Arc};

use flashdns_core::{
    Name, Transport, Zone,
    message::{Message, Rcode, Record},
    rtype,
};

use super::{PROJECT_TRANSFERS_MAX, Primary, Responses, project_permit, single_response};
use crate::{plan, served_zones::ServedZone};

/// Maximum total size of the records in one message, unless a single record is larger.
const MESSAGE_BYTES: usize = 16 << 10;

type Records = Box<dyn Iterator<Item = Record> + Send>;

impl Primary {
    pub(crate) async fn transfer(
        &self,
        served: &ServedZone,
        request: &Message,
        client: IpAddr,
        transport: Transport,
    ) -> Result<Responses, Rcode> {
        let zone = Arc::clone(&served.current.zone);
        let is_ixfr = request.question.as_ref().is_some_and(|question| question.rtype == rtype::IXFR);
        let client_serial = is_ixfr
            .then(|| request.authority.first().and_then(Record::serial).ok_or(Rcode::FormErr))
            .transpose()?;
        let mut response = request.response(Rcode::NoError);
        response.answer_expire(request, served.current.record.soa.expire_s);
        // A lone SOA means "up to date" or, if it is newer, "retry over TCP".
        if client_serial.is_some_and(|client_serial| {
            transport != Transport::Tcp || !plan::is_newer(zone.serial(), client_serial)
        }) {
            response.answers.extend(soa(&zone));
            return Ok(single_response(&response));
        }
        if transport != Transport::Tcp {
            return Ok(single_response(&response.truncated()));
        }
        let share = project_permit(&self.project_transfers, served, PROJECT_TRANSFERS_MAX)?;
        let permit = Arc::clone(&self.transfers).acquire_owned().await.or(Err(Rcode::ServFail))?;
        let old = client_serial.and_then(|serial| served.at_serial(serial));
        tracing::info!(zone = %zone.name(), %client, serial = zone.serial(), incremental = old.is_some(), "zone transfer started");
        let mut records =
            tokio::task::spawn_blocking(|| records(zone, old)).await.or(Err(Rcode::ServFail))?.peekable();
        Ok(Box::new(iter::from_fn(move || {
            let _permits = (&permit, &share);
            let first = records.next()?;
            let mut bytes = first.size();
            response.answers = vec![first];
            while let Some(record) = records.next_if(|record| bytes + record.size() <= MESSAGE_BYTES) {
                bytes += record.size();
                response.answers.push(record);
            }
            Some(response.encode())
        })))
    }
}

fn records(zone: Arc<Zone>, old: Option<Arc<Zone>>) -> Records {
    let current = soa(&zone);
    let body: Records = match old {
        Some(old) => {
            let names = Vec::from_iter(zone.changed_names(&old));
            let deleted = difference(Arc::clone(&old), Arc::clone(&zone), names.clone());
            let added = difference(zone, old, names);
            Box::new(deleted.chain(added))
        }
        None => {
            let mut names: Vec<Name> = zone.names().collect();
            names.sort_unstable();
            Box::new(names.into_iter().flat_map(move |name| records_at(&zone, &name)))
        }
    };
    Box::new(current.clone().into_iter().chain(body).chain(current))
}

/// The SOA of `zone`, then its records at `names` that `other` lacks.
fn difference(zone: Arc<Zone>, other: Arc<Zone>, names: Vec<Name>) -> impl Iterator<Item = Record> {
    soa(&zone).into_iter().chain(names.into_iter().flat_map(move |name| {
        let common: HashSet<Record> = records_at(&other, &name).collect();
        records_at(&zone, &name).filter(move |record| !common.contains(record))
    }))
}

fn soa(zone: &Zone) -> Option<Record> {
    Record::from_set(zone.rrset(zone.name(), rtype::SOA)?).next()
}

fn records_at(zone: &Zone, name: &Name) -> impl Iterator<Item = Record> + use<> {
    zone.rrsets_at(name).into_iter().filter(|set| set.rtype != rtype::SOA).flat_map(Record::from_set)
}
