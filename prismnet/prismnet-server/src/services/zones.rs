//! Resolves names for guests: by FlashDNS where it has the zone, and otherwise by the node's resolvers.

use std::{net::SocketAddr, time::Duration};

use domain::{
    base::{Message, MessageBuilder, ParsedName, Rtype, iana::Rcode},
    rdata::AllRecordData,
};
use tokio::time::timeout;

use super::resolvers::{Resolvers, exchange};

/// It is on the same node.
const TIMEOUT: Duration = Duration::from_secs(1);
/// CNAME records that lead from one zone to another.
const ALIASES_MAX: usize = 8;

type Reply = Message<Vec<u8>>;

/// The answer to a query; `None`: nobody answers.
pub(super) async fn resolve(
    zones: Option<SocketAddr>,
    resolvers: &Resolvers,
    query: &[u8],
    is_whole: bool,
) -> Option<Vec<u8>> {
    let Some(mut reply) = authoritative(zones, query).await else {
        return resolvers.ask(query, is_whole).await;
    };
    // A guest's stub resolver does not follow a CNAME by itself.
    for _ in 0..ALIASES_MAX {
        let Some(next) = follow_up(&reply) else { break };
        let rest = match authoritative(zones, &next).await {
            Some(rest) => rest,
            None => Message::from_octets(resolvers.ask(&next, true).await?).ok()?,
        };
        reply = joined(&reply, &rest)?;
        if rest.header_counts().ancount() == 0 {
            break;
        }
    }
    reply.header_mut().set_ra(true);
    Some(reply.into_octets())
}

async fn authoritative(zones: Option<SocketAddr>, query: &[u8]) -> Option<Reply> {
    timeout(TIMEOUT, exchange(zones?, query, true)).await.ok()?.ok().filter(|reply| reply.header().aa())
}

/// The query for the target of the CNAME that an answer ends with.
fn follow_up(reply: &Reply) -> Option<Vec<u8>> {
    let wanted = reply.sole_question().ok()?.qtype();
    let last = reply.answer().ok()?.last()?.ok()?;
    if last.rtype() != Rtype::CNAME
        || matches!(wanted, Rtype::CNAME | Rtype::ANY)
        || reply.header().rcode() != Rcode::NOERROR
    {
        return None;
    }
    let mut query = MessageBuilder::new_vec().question();
    query.header_mut().set_rd(true);
    query.push((reply.canonical_name()?, wanted)).ok()?;
    Some(query.finish())
}

fn joined(first: &Reply, rest: &Reply) -> Option<Reply> {
    let mut reply = MessageBuilder::new_vec().start_answer(first, rest.header().rcode()).ok()?;
    for record in first.answer().ok()?.chain(rest.answer().ok()?) {
        reply.push(record.ok()?.into_any_record::<AllRecordData<_, ParsedName<_>>>().ok()?).ok()?;
    }
    Some(reply.into_message())
}
