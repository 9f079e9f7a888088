//! Resolves names for guests through FlashDNS if it hosts the zone, and otherwise through the node's
//! resolvers.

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

/// Short, because FlashDNS runs on the same node.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of cross-zone CNAME records to follow.
const ALIASES_MAX: usize = 8;
/// The EDNS option with the guest's project. FlashDNS then refuses other projects' unapproved zones.
const PROJECT_OPTION: OptionCode = OptionCode::from_int(65_051);
const UDP_PAYLOAD_BYTES: u16 = 1232;
/// An OPT record without options.
const OPT_BYTES: usize = 11;

type Reply = Message<Vec<u8>>;

/// Resolves a query. Returns `None` if no server responds.
pub(super) async fn resolve(
    flashdns: Option<SocketAddr>,
    project: &str,
    resolvers: &Resolvers,
    query: &[u8],
    allow_tcp: bool,
) -> Option<Vec<u8>> {
    let Some(mut reply) = query_authoritative(flashdns, project, query).await else {
        return resolvers.resolve(query, allow_tcp).await;
    };
    // A guest's stub resolver does not follow a CNAME by itself.
    for _ in 0..ALIASES_MAX {
        let Some(target_query) = cname_target_query(&reply) else { break };
        let target_reply = match query_authoritative(flashdns, project, &target_query).await {
            Some(target_reply) => target_reply,
            None => Message::from_octets(resolvers.resolve(&target_query, true).await?).ok()?,
        };
        reply = merge_answers(&reply, &target_reply)?;
        if target_reply.header_counts().ancount() == 0 {
            break;
        }
    }
    reply.header_mut().set_ra(true);
    Some(reply.into_octets())
}

async fn query_authoritative(flashdns: Option<SocketAddr>, project: &str, query: &[u8]) -> Option<Reply> {
    let flashdns = flashdns?;
    let query = Message::from_octets(query).ok()?;
    let tagged = with_project(&query, project)?;
    let reply = timeout(TIMEOUT, exchange(flashdns, &tagged, true)).await.ok()?.ok();
    let reply = reply.filter(|reply| reply.header().aa())?;
    if query.opt().is_none() && reply.opt().is_some() { without_edns(reply) } else { Some(reply) }
}

/// Rebuilds a query with the project option, dropping the guest's own EDNS options.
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
fn cname_target_query(reply: &Reply) -> Option<Vec<u8>> {
    let qtype = reply.sole_question().ok()?.qtype();
    let last = reply.answer().ok()?.last()?.ok()?;
    if last.rtype() != Rtype::CNAME
        || matches!(qtype, Rtype::CNAME | Rtype::ANY)
        || reply.header().rcode() != Rcode::NOERROR
    {
        return None;
    }
    let mut query = MessageBuilder::new_vec().question();
    query.header_mut().set_rd(true);
    query.push((reply.canonical_name()?, qtype)).ok()?;
    Some(query.finish())
}

fn merge_answers(first: &Reply, target_reply: &Reply) -> Option<Reply> {
    let mut reply = MessageBuilder::new_vec().start_answer(first, target_reply.header().rcode()).ok()?;
    for record in first.answer().ok()?.chain(target_reply.answer().ok()?) {
        let record = record.ok()?.into_any_record::<AllRecordData<_, ParsedName<_>>>().ok()?;
        reply.push(record).ok()?;
    }
    Some(reply.into_message())
}
