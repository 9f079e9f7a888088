/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the headers of a frame. */
#pragma once

#include "layout.h"
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/tcp.h>
#include <linux/udp.h>
#include <stdbool.h>

/* Extension headers of IPv6 that are looked through. */
#define EXTENSIONS_MAX 4
/* Where a header can begin. */
#define OFFSET_MAX 1023
#define DONT_FRAGMENT 0x4000
#define FRAGMENTS_FOLLOW 0x2000
#define FRAGMENT_OFFSET 0x1fff
/* Headers that are in one piece: most drivers leave them so, but none has to. */
#define HEADERS_BYTES 128

struct frame {
	void *data, *end;
};

enum content {
	/* It has a flow. */
	FLOWING,
	/* One of ICMP that is neither a ping nor an error: each is judged by itself. */
	SINGLE,
	/* ICMP's: it is about a packet that it holds. */
	ERROR,
	/* Neighbour discovery and the like: it is for the network itself. */
	NEIGHBOR,
};

enum part {
	WHOLE,
	FIRST,
	/* Without ports. */
	LATER,
};

/*
 * Whether a frame only tries the way. Test runs are told by where they seem to run: a packet that is received has the same interface twice, whatever
 * its mark is.
 */
static __always_inline bool is_trial(const struct __sk_buff *ctx)
{
	return ctx->mark == TRIAL && ctx->ifindex != ctx->ingress_ifindex;
}

/* Brings the headers into one piece, if need be. */
static __always_inline void gather(struct __sk_buff *ctx)
{
	__u32 bytes = ctx->len < HEADERS_BYTES ? ctx->len : HEADERS_BYTES;
	if (ctx->data_end - ctx->data < bytes)
		bpf_skb_pull_data(ctx, bytes);
}

struct packet {
	/* Its sender's: `local` is where it comes from. */
	struct flow_key key;
	/* When it is here, and by which tables it is judged. */
	__u32 tick, epoch;
	/* Where the headers behind that of IP begin. */
	__u32 transport;
	/* With its headers, from that of IP on. */
	__u32 bytes;
	__u32 fragment_id;
	/* The network by which its first fragment is remembered. */
	__u32 fragment_network;
	/* How many packets it is once it is cut, and how large they are together. */
	__u32 parts, parts_bytes;
	/* The rule that was found for it. */
	struct number rule;
	/* What rules know it by: the port that it is for; of ICMP, the type and the code. */
	__be16 service;
	__u8 tcp_flags, tcp_bytes;
	__u8 part;
	__u8 content;
	__u8 hops;
	bool is_ipv6;
	/* Its headers contradict themselves, or are cut off. Then only its addresses count. */
	bool is_malformed;
	/* A later fragment whose first one was never seen. */
	bool is_lost;
	/* It only tries the way, so nothing may change by it. */
	bool is_trial;
	bool may_fragment;
	/* It has been through the slow path. */
	bool is_reinjected;
	bool is_from_uplink;
	/* For the flow that the packet is about to create; see `within_budget`. */
	__u8 charges;
	__u32 account;
};

struct extension {
	__u8 next, length;
	__be16 offset;
	__be32 id;
};

/* RFC 792 and RFC 4443 have the same header. That of Linux does not compile for this target. */
struct icmp {
	__u8 type, code;
	__sum16 check;
	__be16 id, sequence;
};

/* Types of ICMP and ICMPv6. */
enum icmp_type {
	ECHO_REPLY = 0,
	ECHO_REQUEST = 8,
	ECHO_REQUEST_6 = 128,
	ECHO_REPLY_6 = 129,
	LISTENER_REPORT = 131,
	LISTENER_DONE = 132,
	ROUTER_SOLICITATION = 133,
	ROUTER_ADVERTISEMENT = 134,
	NEIGHBOR_SOLICITATION = 135,
	NEIGHBOR_ADVERTISEMENT = 136,
	REDIRECT = 137,
	LISTENER_REPORT_2 = 143,
};

enum tcp_flag { FIN = 1, SYN = 2, RST = 4, ACK = 16 };

/* The verifier forgets how large an offset can be, and the compiler leaves out what it knows to be true. */
static __always_inline __u32 bounded(__u32 offset)
{
	asm volatile("%0 &= %1" : "+r"(offset) : "i"(OFFSET_MAX));
	return offset;
}

/* A header at an offset up to OFFSET_MAX; NULL if the frame ends before it does. */
#define AT(frame, offset, type)                                                                                        \
	({                                                                                                             \
		type *header_ = (frame)->data + bounded(offset);                                                       \
		(void *)(header_ + 1) > (frame)->end ? NULL : header_;                                                 \
	})

static __always_inline struct frame frame_of(const struct __sk_buff *ctx)
{
	return (struct frame){(void *)(long)ctx->data, (void *)(long)ctx->data_end};
}

static __always_inline struct address mapped(__be32 address)
{
	return (struct address){{0, 0, bpf_htonl(0xffff), address}};
}

static __always_inline struct address native(const struct in6_addr *address)
{
	const __be32 *words = address->in6_u.u6_addr32;
	return (struct address){{words[0], words[1], words[2], words[3]}};
}

static __always_inline bool is_same(const struct address *one, const struct address *other)
{
	return one->words[3] == other->words[3] && one->words[2] == other->words[2] && one->words[1] == other->words[1] &&
	       one->words[0] == other->words[0];
}

static __always_inline bool is_zero(const struct address *address)
{
	return !(address->words[0] | address->words[1] | address->words[2] | address->words[3]);
}

static __always_inline bool is_same_mac(const struct mac *one, const void *other)
{
	const __u16 *a = (const void *)one, *b = other;
	return a[0] == b[0] && a[1] == b[1] && a[2] == b[2];
}

/*
 * The flow of a ping. It has its identifier in place of the port that it comes from, and its type and code in place of the one that it is for; its
 * answer has them the other way round. So both are of one flow, and pings of both sides are of two.
 */
static __always_inline bool read_ping(const struct icmp *icmp, bool is_ipv6, __be16 *from, __be16 *to)
{
	const __be16 ping = bpf_htons((is_ipv6 ? ECHO_REQUEST_6 : ECHO_REQUEST) << 8);
	const __be16 answer = bpf_htons((is_ipv6 ? ECHO_REPLY_6 : ECHO_REPLY) << 8);
	__be16 kind = bpf_htons(icmp->type << 8 | icmp->code);
	*from = kind == ping ? icmp->id : ping;
	*to = kind == ping ? ping : icmp->id;
	return kind == ping || kind == answer;
}

static __always_inline enum content content_of(__u8 type, bool is_ipv6)
{
	if (is_ipv6 ? type < ECHO_REQUEST_6 : type == 3 || type == 4 || type == 5 || type == 11 || type == 12)
		return ERROR;
	return is_ipv6 && (type == LISTENER_REPORT_2 || (type >= LISTENER_REPORT && type <= REDIRECT)) ? NEIGHBOR : SINGLE;
}

static __always_inline bool read_icmp(const struct frame *frame, struct packet *packet, bool is_ipv6)
{
	const struct icmp *icmp = AT(frame, packet->transport, struct icmp);
	if (!icmp)
		return false;
	packet->service = bpf_htons(icmp->type << 8 | icmp->code);
	if (!read_ping(icmp, is_ipv6, &packet->key.local_port, &packet->key.remote_port))
		packet->content = content_of(icmp->type, is_ipv6);
	return true;
}

static __always_inline bool is_icmp(const struct packet *packet)
{
	return packet->key.protocol == (packet->is_ipv6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP);
}

static __always_inline bool is_ping(const struct packet *packet)
{
	return is_icmp(packet) && packet->service == bpf_htons((packet->is_ipv6 ? ECHO_REQUEST_6 : ECHO_REQUEST) << 8);
}

/* Whether a header of IPv6 has another one behind it. */
static __always_inline bool is_extension(__u8 header)
{
	return header == IPPROTO_HOPOPTS || header == IPPROTO_ROUTING || header == IPPROTO_DSTOPTS || header == IPPROTO_FRAGMENT;
}

/* Protocols beside TCP and UDP that begin with two ports. NAT does not change those. */
static __always_inline bool has_fixed_ports(__u8 protocol)
{
	return protocol == IPPROTO_SCTP || protocol == IPPROTO_DCCP || protocol == IPPROTO_UDPLITE;
}

/* Reads what follows the header of IP; `bytes` is how long that is. */
static __always_inline bool read_transport(const struct frame *frame, struct packet *packet, __u32 bytes, bool is_ipv6)
{
	__u8 protocol = packet->key.protocol;
	if (packet->part == LATER)
		return true;
	if (protocol == IPPROTO_TCP) {
		const struct tcphdr *tcp = AT(frame, packet->transport, struct tcphdr);
		if (!tcp)
			return false;
		packet->key.local_port = tcp->source;
		packet->key.remote_port = packet->service = tcp->dest;
		packet->tcp_flags = ((const __u8 *)tcp)[13];
		packet->tcp_bytes = tcp->doff * 4;
		return packet->tcp_bytes >= sizeof(*tcp) && packet->tcp_bytes <= bytes;
	}
	if (protocol == IPPROTO_UDP || has_fixed_ports(protocol)) {
		const struct udphdr *udp = AT(frame, packet->transport, struct udphdr);
		if (!udp)
			return false;
		packet->key.local_port = udp->source;
		packet->key.remote_port = packet->service = udp->dest;
		return sizeof(*udp) <= bytes;
	}
	if (protocol == (is_ipv6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP))
		return sizeof(struct icmp) <= bytes && read_icmp(frame, packet, is_ipv6);
	return true;
}

static __always_inline bool read_ipv4(const struct frame *frame, struct packet *packet, __u32 frame_bytes)
{
	const struct iphdr *ip = AT(frame, ETH_HLEN, struct iphdr);
	if (!ip)
		return false;
	__u32 header = ip->ihl * 4;
	packet->bytes = bpf_ntohs(ip->tot_len);
	packet->hops = ip->ttl;
	__u16 fragment = bpf_ntohs(ip->frag_off);
	packet->part = fragment & FRAGMENT_OFFSET ? LATER : fragment & FRAGMENTS_FOLLOW ? FIRST : WHOLE;
	packet->fragment_id = ip->id;
	packet->may_fragment = !(fragment & DONT_FRAGMENT);
	packet->transport = ETH_HLEN + header;
	packet->key.local = mapped(ip->saddr);
	packet->key.remote = mapped(ip->daddr);
	packet->key.protocol = ip->protocol;
	return ip->version == 4 && header >= sizeof(*ip) && packet->bytes >= header && ETH_HLEN + packet->bytes <= frame_bytes &&
	       read_transport(frame, packet, packet->bytes - header, false);
}

static __always_inline bool read_ipv6(const struct frame *frame, struct packet *packet, __u32 frame_bytes)
{
	const struct ipv6hdr *ip = AT(frame, ETH_HLEN, struct ipv6hdr);
	if (!ip)
		return false;
	__u32 offset = ETH_HLEN + sizeof(*ip);
	packet->bytes = sizeof(*ip) + bpf_ntohs(ip->payload_len);
	packet->hops = ip->hop_limit;
	packet->key.local = native(&ip->saddr);
	packet->key.remote = native(&ip->daddr);
	if (ip->version != 6 || ETH_HLEN + packet->bytes > frame_bytes)
		return false;
	__u8 next = ip->nexthdr;
#pragma unroll
	for (int count = 0; count < EXTENSIONS_MAX; count++) {
		if (packet->part == LATER || !is_extension(next))
			break;
		const struct extension *extension = AT(frame, offset, struct extension);
		if (!extension)
			return false;
		if (next == IPPROTO_FRAGMENT) {
			__u16 fragment = bpf_ntohs(extension->offset);
			packet->part = fragment & ~7 ? LATER : fragment & 1 ? FIRST : WHOLE;
			packet->fragment_id = extension->id;
			offset += sizeof(*extension);
		} else {
			offset += (extension->length + 1) * 8;
		}
		if (offset > OFFSET_MAX / 2)
			return false;
		next = extension->next;
	}
	packet->transport = offset;
	packet->key.protocol = next;
	return offset <= ETH_HLEN + packet->bytes && read_transport(frame, packet, ETH_HLEN + packet->bytes - offset, true);
}

/* Reads a packet. `transport` stays 0 if the frame ends before the header of IP does. */
static __always_inline void read_packet(const struct __sk_buff *ctx, struct packet *packet)
{
	struct frame frame = frame_of(ctx);
	packet->is_ipv6 = ctx->protocol == bpf_htons(ETH_P_IPV6);
	packet->is_malformed =
		!(packet->is_ipv6 ? read_ipv6(&frame, packet, ctx->len) : read_ipv4(&frame, packet, ctx->len));
}
