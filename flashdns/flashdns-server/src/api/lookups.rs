//! The `Lookups` service. It queries the data plane one alias at a time, so that a chain never enters another
//! project's zone.

use std::{iter::successors, net::IpAddr};

use flashdns_core::{
    Catalog, Name, Transport,
    message::{Message, Rcode, Record, opcode},
    rtype,
};
use flashdns_proto::v1::{FindAddressesRequest, FindAddressesResponse, lookups_server::Lookups};
use tonic::{Request, Response};

use super::{Api, Reply, lost_names::wildcard_blocker, status};
use crate::text;

const ALIASES_MAX: usize = 16;

#[tonic::async_trait]
impl Lookups for Api {
    async fn find_addresses(&self, request: Request<FindAddressesRequest>) -> Reply<FindAddressesResponse> {
        let api = self.reader(&request)?;
        let host =
            text::host_name(&request.get_ref().name).map_err(|error| status::bad_text("name", &error))?;
        let name = Name::from_wire(&host.wire).map_err(|error| status::bad_text("name", &error.into()))?;
        Ok(Response::new(api.follow_aliases(name)))
    }
}

impl Api {
    fn follow_aliases(&self, mut name: Name) -> FindAddressesResponse {
        let catalog = self.responder.snapshot().catalog;
        for _ in 0..=ALIASES_MAX {
            let mut response = FindAddressesResponse { name: name.to_string(), ..Default::default() };
            let mut ancestors = successors(Some(name.clone()), Name::parent);
            let Some(zone) = ancestors.find_map(|ancestor| catalog.zone(&ancestor)) else { return response };
            let served = self.directory.get(zone.name());
            let owner = served.as_ref().and_then(|served| served.project());
            if owner.zip(self.editor.member_project()).is_some_and(|(owner, caller)| owner != caller) {
                return response;
            }
            let replies = [rtype::A, rtype::AAAA].map(|rtype| query(&catalog, &name, rtype));
            let answers = replies.iter().flatten().flat_map(|reply| &reply.answers);
            let records: Vec<&Record> = answers.filter(|record| record.owner == name).collect();
            let alias = records.iter().find(|record| record.rtype == rtype::CNAME);
            if let Some(target) = alias.and_then(|alias| Name::from_wire(&alias.data).ok()) {
                name = target.to_lowercase();
                continue;
            }
            let mut authority = replies.iter().flatten().flat_map(|reply| &reply.authority);
            if records.is_empty() && authority.any(|record| record.rtype == rtype::NS) {
                return response;
            }
            if replies.iter().flatten().all(|reply| reply.rcode() == Rcode::ServFail as u16) {
                response.error = format!("zone {} answers with SERVFAIL", zone.name());
            }
            response.zone = zone.name().to_string();
            response.project_id = owner.unwrap_or_default().to_owned();
            response.is_wildcard = !records.is_empty() && zone.rrsets_at(&name).is_empty();
            if records.is_empty() {
                response.note = wildcard_blocker(zone, &name).unwrap_or_default();
            }
            response.addresses = records.into_iter().filter_map(address_text).collect();
            return response;
        }
        let error = format!("its CNAME records form a loop, or a chain of more than {ALIASES_MAX}");
        FindAddressesResponse { name: name.to_string(), error, ..Default::default() }
    }
}

fn query(catalog: &Catalog, name: &Name, rtype: u16) -> Option<Message> {
    let request = Message::request(0, opcode::QUERY, name.clone(), rtype);
    let mut reply = vec![0; usize::from(u16::MAX)];
    let length = flashdns_core::answer(catalog, &request.encode(), Transport::Tcp, &mut reply)?;
    Message::parse(&reply[..length])
}

fn address_text(record: &Record) -> Option<String> {
    let address = match record.rtype {
        rtype::A => IpAddr::from(<[u8; 4]>::try_from(&*record.data).ok()?),
        rtype::AAAA => IpAddr::from(<[u8; 16]>::try_from(&*record.data).ok()?),
        _ => return None,
    };
    Some(address.to_string())
}
