//! Resolves names for guests: by FlashDNS where it has the zone, and otherwise by the node's resolvers.

use std::{net::SocketAddr, time::Duration};

use domain::{
    base::{
        HeaderCounts, Message, MessageBuilder, ParsedName, Rtype,
        iana::{OptionCode, Rcode},
    },
    rdata::AllRecordData,
};
use tokio::time::timeout;

use super::resolvers::{Resolvers, exchange};

/// It is on the same node.
const TIMEOUT: Duration = Duration::from_secs(1);
/// CNAME records that lead from one zone to another.
const ALIASES_MAX: usize = 8;
/// The EDNS option with the guest's project. FlashDNS then refuses other projects' unapproved zones.
const PROJECT_OPTION: OptionCode = OptionCode::from_int(65_051);
const UDP_PAYLOAD_BYTES: u16 = 1232;
/// An OPT record without options.
const OPT_BYTES: usize = 11;

type Reply = Message<Vec<u8>>;

/// The answer to a query; `None`: nobody answers.
pub(super) async fn resolve(
    zones: Option<SocketAddr>,
    project: &str,
    resolvers: &Resolvers,
    query: &[u8],
    is_whole: bool,
) -> Option<Vec<u8>> {
    let Some(mut reply) = authoritative(zones, project, query).await else {
        return resolvers.ask(query, is_whole).await;
    };
    // A guest's stub resolver does not follow a CNAME by itself.
    for _ in 0..ALIASES_MAX {
        let Some(next) = follow_up(&reply) else { break };
        let rest = match authoritative(zones, project, &next).await {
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

async fn authoritative(zones: Option<SocketAddr>, project: &str, query: &[u8]) -> Option<Reply> {
    let zones = zones?;
    let query = Message::from_octets(query).ok()?;
    let tagged = with_project(&query, project)?;
    let reply = timeout(TIMEOUT, exchange(zones, &tagged, true)).await.ok()?.ok();
    let reply = reply.filter(|reply| reply.header().aa())?;
    if query.opt().is_none() && reply.opt().is_some() { without_edns(reply) } else { Some(reply) }
}

/// The guest's question with its project, and without the guest's own options.
fn with_project(query: &Message<&[u8]>, project: &str) -> Option<Vec<u8>> {
    let length = u16::try_from(project.len()).ok()?;
    let mut builder = MessageBuilder::new_vec().question();
    *builder.header_mut() = query.header();
    builder.push(query.sole_question().ok()?).ok()?;
    let mut builder = builder.additional();
    let result = builder.opt(|opt| {
        opt.set_udp_payload_size(UDP_PAYLOAD_BYTES);
        opt.set_dnssec_ok(query.opt().is_some_and(|opt| opt.dnssec_ok()));
        opt.push_raw_option(PROJECT_OPTION, length, |target| {
            target.extend_from_slice(project.as_bytes());
            Ok(())
        })
    });
    result.ok().map(|()| builder.finish())
}

/// Removes the OPT record, which FlashDNS puts last, for a guest that sent none (RFC 6891 §7).
fn without_edns(reply: Reply) -> Option<Reply> {
    let mut bytes = reply.into_octets();
    bytes.truncate(bytes.len().checked_sub(OPT_BYTES)?);
    HeaderCounts::for_message_slice_mut(&mut bytes).dec_arcount();
    Message::from_octets(bytes).ok()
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
