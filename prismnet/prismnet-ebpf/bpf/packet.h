/* SPDX-License-Identifier: Apache-2.0 */
/* Parses the IP and transport headers of a frame. */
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

/* The maximum number of IPv6 extension headers that the parser skips. */
#define EXTENSIONS_MAX 4
/* The largest offset of a header. It is also used as a mask. */
#define OFFSET_MAX 1023
/* The bits of IPv4's `frag_off`. */
#define DONT_FRAGMENT 0x4000
#define MORE_FRAGMENTS 0x2000
#define FRAGMENT_OFFSET 0x1fff
/* The number of leading bytes that are made available for direct packet access. */
#define HEADERS_BYTES 128

/* The linear part of an skb. */
struct frame {
	void *data;
	void *end;
};

enum packet_kind {
	/* A packet that belongs to a flow: anything but the following kinds of ICMP. */
	KIND_TRACKED,
	/* ICMP other than echoes and errors. Rules evaluate each such packet on its own. */
	KIND_UNTRACKED,
	/* An ICMP error, which quotes the packet that caused it. */
	KIND_ICMP_ERROR,
	/* Neighbour discovery or MLD, which the network intercepts. */
	KIND_NEIGHBOR,
};

enum fragment_position {
	UNFRAGMENTED,
	FIRST_FRAGMENT,
	/* Has no transport header. */
	LATER_FRAGMENT,
};

/*
 * Whether the frame is simulated with BPF_PROG_TEST_RUN. The mark alone is not trusted: for a received
 * packet the two interface indexes are equal, whereas a test run executes on loopback.
 */
static __always_inline bool is_test_run(const struct __sk_buff *ctx)
{
	return ctx->mark == TEST_RUN_MARK && ctx->ifindex != ctx->ingress_ifindex;
}

/* Pulls the headers into the linear part of the skb. Most drivers put them there, but none has to. */
static __always_inline void pull_headers(struct __sk_buff *ctx)
{
	__u32 bytes = ctx->len < HEADERS_BYTES ? ctx->len : HEADERS_BYTES;
	if (ctx->data_end - ctx->data < bytes)
		bpf_skb_pull_data(ctx, bytes);
}

/* A parsed IP packet. */
struct packet {
	/* The sender's key, in which `local` is the source. `forward_to_port` reverses it. */
	struct flow_key key;
	/* The arrival time, and the epoch of the tables at that time. */
	__u32 tick;
	__u32 epoch;
	/* The offset of the transport header in the frame. */
	__u32 transport_offset;
	/* The length, including the IP header. */
	__u32 bytes;
	__u32 fragment_id;
	/* The `network` of the packet's `struct fragment_key`. */
	__u32 fragment_network;
	/* The number of packets after GSO segmentation, and their total length. */
	__u32 segments;
	__u32 segments_bytes;
	/* The rule that matched. */
	struct number rule;
	/* The value on which rules match: the destination port, or the ICMP type and code. */
	__be16 service;
	__u8 tcp_flags;
	__u8 tcp_header_bytes;
	/* An `enum fragment_position`. */
	__u8 fragment;
	/* An `enum packet_kind`. */
	__u8 kind;
	/* The TTL or hop limit. */
	__u8 hops;
	bool is_ipv6;
	/* A header is truncated or inconsistent. At most the addresses are valid. */
	bool is_malformed;
	/* A later fragment whose first fragment was never seen. */
	bool is_lost_fragment;
	/* The packet is simulated, and must not change any state. */
	bool is_test_run;
	/* An IPv4 packet without the DF bit. */
	bool may_fragment;
	/* The packet has been through the slow path. */
	bool is_reinjected;
	bool is_from_uplink;
	/* SNAT must give the packet an unprivileged port; see `passes_as_node`. */
	bool needs_high_port;
	/* The packet's flow came in through a forwarded port. */
	bool is_forwarded;
	/* The charges of the flow that the packet is about to create; see `within_budget`. */
	__u8 charges;
	__u32 account;
};

/* The first 8 bytes of an IPv6 extension header. `offset` and `id` are valid only in a fragment header. */
struct extension {
	__u8 next_header;
	__u8 length;
	__be16 offset;
	__be32 id;
};

/* The header of ICMP (RFC 792) and ICMPv6 (RFC 4443). `linux/icmp.h` does not compile for BPF. */
struct icmp {
	__u8 type;
	__u8 code;
	__sum16 check;
	__be16 id;
	__be16 sequence;
};

enum icmp_type {
	ECHO_REPLY = 0,
	DESTINATION_UNREACHABLE = 3,
	SOURCE_QUENCH = 4,
	REDIRECT = 5,
	ECHO_REQUEST = 8,
	TIME_EXCEEDED = 11,
	PARAMETER_PROBLEM = 12,
};

/* A code of DESTINATION_UNREACHABLE. */
#define FRAGMENTATION_NEEDED 4

/* Types below 128 are errors. */
enum icmpv6_type {
	PACKET_TOO_BIG = 2,
	TIME_EXCEEDED_6 = 3,
	ECHO_REQUEST_6 = 128,
	ECHO_REPLY_6 = 129,
	LISTENER_REPORT = 131,
	LISTENER_DONE = 132,
	ROUTER_SOLICITATION = 133,
	ROUTER_ADVERTISEMENT = 134,
	NEIGHBOR_SOLICITATION = 135,
	NEIGHBOR_ADVERTISEMENT = 136,
	REDIRECT_6 = 137,
	LISTENER_REPORT_2 = 143,
};

enum tcp_flag { FIN = 1, SYN = 2, RST = 4, ACK = 16 };

/*
 * Masks an offset so that the verifier knows its range. This is assembly because the compiler would remove
 * a mask that it can prove redundant.
 */
static __always_inline __u32 bound_offset(__u32 offset)
{
	asm volatile("%0 &= %1" : "+r"(offset) : "i"(OFFSET_MAX));
	return offset;
}

/* Returns the header at an offset of at most OFFSET_MAX, or NULL if it extends beyond the frame. */
#define HEADER_AT(frame, offset, type)                                 \
	({                                                             \
		type *header_ = (frame)->data + bound_offset(offset);  \
		(void *)(header_ + 1) > (frame)->end ? NULL : header_; \
	})

static __always_inline struct frame frame_of(const struct __sk_buff *ctx)
{
	return (struct frame){(void *)(long)ctx->data, (void *)(long)ctx->data_end};
}

static __always_inline struct address from_ipv4(__be32 address)
{
	return (struct address){{0, 0, bpf_htonl(0xffff), address}};
}

static __always_inline struct address from_ipv6(const struct in6_addr *address)
{
	const __be32 *words = address->in6_u.u6_addr32;
	return (struct address){{words[0], words[1], words[2], words[3]}};
}

static __always_inline bool address_equal(const struct address *a, const struct address *b)
{
	return a->words[3] == b->words[3] && a->words[2] == b->words[2] && a->words[1] == b->words[1] &&
	       a->words[0] == b->words[0];
}

static __always_inline bool is_zero(const struct address *address)
{
	return !(address->words[0] | address->words[1] | address->words[2] | address->words[3]);
}

static __always_inline bool mac_equal(const struct mac *mac, const void *other)
{
	const __u16 *a = (const void *)mac;
	const __u16 *b = other;
	return a[0] == b[0] && a[1] == b[1] && a[2] == b[2];
}

/*
 * Derives the ports of an ICMP echo's flow. Returns false for other types.
 *
 * The requester's port is the identifier, and the responder's is the request's type and code. A request and
 * its reply therefore share a flow, whereas pings in opposite directions do not.
 */
static __always_inline bool parse_echo(const struct icmp *icmp, bool is_ipv6, __be16 *from, __be16 *to)
{
	const __be16 request = bpf_htons((is_ipv6 ? ECHO_REQUEST_6 : ECHO_REQUEST) << 8);
	const __be16 reply = bpf_htons((is_ipv6 ? ECHO_REPLY_6 : ECHO_REPLY) << 8);
	__be16 type_and_code = bpf_htons(icmp->type << 8 | icmp->code);
	*from = type_and_code == request ? icmp->id : request;
	*to = type_and_code == request ? request : icmp->id;
	return type_and_code == request || type_and_code == reply;
}

/* Classifies an ICMP message that is not an echo. */
static __always_inline enum packet_kind classify_icmp(__u8 type, bool is_ipv6)
{
	if (is_ipv6 ? type < ECHO_REQUEST_6
		    : type == DESTINATION_UNREACHABLE || type == SOURCE_QUENCH || type == REDIRECT ||
			      type == TIME_EXCEEDED || type == PARAMETER_PROBLEM)
		return KIND_ICMP_ERROR;
	bool is_neighbor =
		is_ipv6 && (type == LISTENER_REPORT_2 || (type >= LISTENER_REPORT && type <= REDIRECT_6));
	return is_neighbor ? KIND_NEIGHBOR : KIND_UNTRACKED;
}

static __always_inline bool parse_icmp(const struct frame *frame, struct packet *packet, bool is_ipv6)
{
	const struct icmp *icmp = HEADER_AT(frame, packet->transport_offset, struct icmp);
	if (!icmp)
		return false;
	packet->service = bpf_htons(icmp->type << 8 | icmp->code);
	if (!parse_echo(icmp, is_ipv6, &packet->key.local_port, &packet->key.remote_port))
		packet->kind = classify_icmp(icmp->type, is_ipv6);
	return true;
}

static __always_inline bool is_icmp(const struct packet *packet)
{
	return packet->key.protocol == (packet->is_ipv6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP);
}

/* Whether the packet is an ICMP echo request. */
static __always_inline bool is_ping(const struct packet *packet)
{
	return is_icmp(packet) &&
	       packet->service == bpf_htons((packet->is_ipv6 ? ECHO_REQUEST_6 : ECHO_REQUEST) << 8);
}

/* Whether an IPv6 Next Header value is an extension header that the parser skips. */
static __always_inline bool is_extension(__u8 header)
{
	return header == IPPROTO_HOPOPTS || header == IPPROTO_ROUTING || header == IPPROTO_DSTOPTS ||
	       header == IPPROTO_FRAGMENT;
}

/* Whether the protocol starts with two ports like TCP and UDP, but NAT does not rewrite them. */
static __always_inline bool has_fixed_ports(__u8 protocol)
{
	return protocol == IPPROTO_SCTP || protocol == IPPROTO_DCCP || protocol == IPPROTO_UDPLITE;
}

/* Parses the transport header. `bytes` is the length of the IP payload. Returns false if it is malformed. */
static __always_inline bool parse_transport(const struct frame *frame, struct packet *packet, __u32 bytes,
					    bool is_ipv6)
{
	__u8 protocol = packet->key.protocol;
	if (packet->fragment == LATER_FRAGMENT)
		return true;
	if (protocol == IPPROTO_TCP) {
		const struct tcphdr *tcp = HEADER_AT(frame, packet->transport_offset, struct tcphdr);
		if (!tcp)
			return false;
		packet->key.local_port = tcp->source;
		packet->service = tcp->dest;
		packet->key.remote_port = packet->service;
		packet->tcp_flags = ((const __u8 *)tcp)[13];
		packet->tcp_header_bytes = tcp->doff * 4;
		return packet->tcp_header_bytes >= sizeof(*tcp) && packet->tcp_header_bytes <= bytes;
	}
	if (protocol == IPPROTO_UDP || has_fixed_ports(protocol)) {
		const struct udphdr *udp = HEADER_AT(frame, packet->transport_offset, struct udphdr);
		if (!udp)
			return false;
		packet->key.local_port = udp->source;
		packet->service = udp->dest;
		packet->key.remote_port = packet->service;
		return sizeof(*udp) <= bytes;
	}
	if (protocol == (is_ipv6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP))
		return sizeof(struct icmp) <= bytes && parse_icmp(frame, packet, is_ipv6);
	return true;
}

static __always_inline bool parse_ipv4(const struct frame *frame, struct packet *packet, __u32 frame_bytes)
{
	const struct iphdr *ip = HEADER_AT(frame, ETH_HLEN, struct iphdr);
	if (!ip)
		return false;
	__u32 header_bytes = ip->ihl * 4;
	packet->bytes = bpf_ntohs(ip->tot_len);
	packet->hops = ip->ttl;
	__u16 fragment = bpf_ntohs(ip->frag_off);
	packet->fragment = fragment & FRAGMENT_OFFSET  ? LATER_FRAGMENT
			   : fragment & MORE_FRAGMENTS ? FIRST_FRAGMENT
						       : UNFRAGMENTED;
	packet->fragment_id = ip->id;
	packet->may_fragment = !(fragment & DONT_FRAGMENT);
	packet->transport_offset = ETH_HLEN + header_bytes;
	packet->key.local = from_ipv4(ip->saddr);
	packet->key.remote = from_ipv4(ip->daddr);
	packet->key.protocol = ip->protocol;
	return ip->version == 4 && header_bytes >= sizeof(*ip) && packet->bytes >= header_bytes &&
	       ETH_HLEN + packet->bytes <= frame_bytes &&
	       parse_transport(frame, packet, packet->bytes - header_bytes, false);
}

static __always_inline bool parse_ipv6(const struct frame *frame, struct packet *packet, __u32 frame_bytes)
{
	const struct ipv6hdr *ip = HEADER_AT(frame, ETH_HLEN, struct ipv6hdr);
	if (!ip)
		return false;
	__u32 offset = ETH_HLEN + sizeof(*ip);
	packet->bytes = sizeof(*ip) + bpf_ntohs(ip->payload_len);
	packet->hops = ip->hop_limit;
	packet->key.local = from_ipv6(&ip->saddr);
	packet->key.remote = from_ipv6(&ip->daddr);
	if (ip->version != 6 || ETH_HLEN + packet->bytes > frame_bytes)
		return false;
	__u8 next_header = ip->nexthdr;
#pragma unroll
	for (int count = 0; count < EXTENSIONS_MAX; count++) {
		if (packet->fragment == LATER_FRAGMENT || !is_extension(next_header))
			break;
		const struct extension *extension = HEADER_AT(frame, offset, struct extension);
		if (!extension)
			return false;
		if (next_header == IPPROTO_FRAGMENT) {
			/* The top 13 bits are the offset, and the lowest is the M flag (RFC 8200 §4.5). */
			__u16 fragment = bpf_ntohs(extension->offset);
			packet->fragment = fragment & ~7  ? LATER_FRAGMENT
					   : fragment & 1 ? FIRST_FRAGMENT
							  : UNFRAGMENTED;
			packet->fragment_id = extension->id;
			offset += sizeof(*extension);
		} else {
			offset += (extension->length + 1) * 8;
		}
		if (offset > OFFSET_MAX / 2)
			return false;
		next_header = extension->next_header;
	}
	packet->transport_offset = offset;
	packet->key.protocol = next_header;
	return offset <= ETH_HLEN + packet->bytes &&
	       parse_transport(frame, packet, ETH_HLEN + packet->bytes - offset, true);
}

/* Parses an IP packet. `transport_offset` stays 0 if the parser cannot get past the IP headers. */
static __always_inline void parse_packet(const struct __sk_buff *ctx, struct packet *packet)
{
	struct frame frame = frame_of(ctx);
	packet->is_ipv6 = ctx->protocol == bpf_htons(ETH_P_IPV6);
	bool is_valid =
		packet->is_ipv6 ? parse_ipv6(&frame, packet, ctx->len) : parse_ipv4(&frame, packet, ctx->len);
	packet->is_malformed = !is_valid;
}
