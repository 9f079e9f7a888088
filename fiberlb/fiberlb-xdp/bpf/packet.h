/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Parses the headers of a frame. The parsers return false for a malformed or unsupported packet, which is
 * left to the kernel's network stack.
 */
#pragma once

#include "layout.h"
#include <bpf/bpf_endian.h>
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
#define MORE_FRAGMENTS 0x2000
#define FRAGMENT_OFFSET 0x1fff
#define VLAN_ID_MASK 0x0fff

/* The linear part of a frame, which the program can access directly. */
struct frame {
	void *data;
	void *end;
	/* The length of the whole frame. */
	__u32 bytes;
};

enum fragment_position {
	UNFRAGMENTED,
	FIRST_FRAGMENT,
	/* Has no transport header. */
	LATER_FRAGMENT,
};

/* A parsed IP packet. */
struct packet {
	/* A separate object, because BPF helpers take its address. The other fields can stay in registers. */
	struct flow_key *key;
	/* The offsets of the headers in the frame. */
	__u32 ip_offset;
	__u32 transport_offset;
	/* The length after the transport header. */
	__u32 payload_bytes;
	__u32 fragment_id;
	/* An `enum fragment_position`. */
	__u8 fragment;
	__u8 tcp_flags;
	bool is_ipv6;
};

/* The rest of an IEEE 802.1Q tag, and the EtherType that follows it. */
struct vlan {
	__be16 tci;
	__be16 ether_type;
};

/* The first 8 bytes of an IPv6 extension header. `offset` and `id` are valid only in a fragment header. */
struct extension {
	__u8 next_header;
	__u8 length;
	__be16 offset;
	__be32 id;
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

static __always_inline struct address from_ipv4(__be32 address)
{
	return (struct address){{0, 0, bpf_htonl(0xffff), address}};
}

static __always_inline struct address from_ipv6(const struct in6_addr *address)
{
	const __be32 *words = address->in6_u.u6_addr32;
	return (struct address){{words[0], words[1], words[2], words[3]}};
}

/* Parses a TCP or UDP header, and accepts ICMP unparsed. `bytes` is the length of the IP payload. */
static __always_inline bool parse_transport(const struct frame *frame, struct packet *packet, __u32 bytes)
{
	if (packet->fragment == LATER_FRAGMENT) {
		packet->payload_bytes = bytes;
		return packet->key->protocol == IPPROTO_TCP || packet->key->protocol == IPPROTO_UDP;
	}
	__u32 header_bytes;
	if (packet->key->protocol == IPPROTO_TCP) {
		const struct tcphdr *tcp = HEADER_AT(frame, packet->transport_offset, struct tcphdr);
		if (!tcp)
			return false;
		header_bytes = tcp->doff * 4;
		packet->key->from_port = tcp->source;
		packet->key->to_port = tcp->dest;
		packet->tcp_flags = ((const __u8 *)tcp)[13];
		if (header_bytes < sizeof(*tcp))
			return false;
	} else if (packet->key->protocol == IPPROTO_UDP) {
		const struct udphdr *udp = HEADER_AT(frame, packet->transport_offset, struct udphdr);
		if (!udp)
			return false;
		header_bytes = sizeof(*udp);
		packet->key->from_port = udp->source;
		packet->key->to_port = udp->dest;
	} else {
		return packet->key->protocol == IPPROTO_ICMP || packet->key->protocol == IPPROTO_ICMPV6;
	}
	packet->payload_bytes = bytes - header_bytes;
	return header_bytes <= bytes;
}

static __always_inline bool parse_ipv4(const struct frame *frame, struct packet *packet)
{
	const struct iphdr *ip = HEADER_AT(frame, packet->ip_offset, struct iphdr);
	if (!ip || ip->version != 4 || ip->ihl < 5)
		return false;
	__u32 header_bytes = ip->ihl * 4;
	__u32 bytes = bpf_ntohs(ip->tot_len);
	if (bytes < header_bytes || packet->ip_offset + bytes > frame->bytes)
		return false;
	__u16 fragment = bpf_ntohs(ip->frag_off);
	packet->fragment = fragment & FRAGMENT_OFFSET  ? LATER_FRAGMENT
			   : fragment & MORE_FRAGMENTS ? FIRST_FRAGMENT
						       : UNFRAGMENTED;
	packet->fragment_id = ip->id;
	packet->transport_offset = packet->ip_offset + header_bytes;
	packet->key->from = from_ipv4(ip->saddr);
	packet->key->to = from_ipv4(ip->daddr);
	packet->key->protocol = ip->protocol;
	return ip->protocol != IPPROTO_ICMPV6 && parse_transport(frame, packet, bytes - header_bytes);
}

static __always_inline bool parse_ipv6(const struct frame *frame, struct packet *packet)
{
	const struct ipv6hdr *ip = HEADER_AT(frame, packet->ip_offset, struct ipv6hdr);
	if (!ip || ip->version != 6)
		return false;
	__u32 bytes = bpf_ntohs(ip->payload_len);
	__u32 offset = packet->ip_offset + sizeof(*ip);
	__u32 end = offset + bytes;
	if (end > frame->bytes)
		return false;
	packet->key->from = from_ipv6(&ip->saddr);
	packet->key->to = from_ipv6(&ip->daddr);
	__u8 next_header = ip->nexthdr;
#pragma unroll
	for (int count = 0; count < EXTENSIONS_MAX; count++) {
		if (next_header != IPPROTO_HOPOPTS && next_header != IPPROTO_ROUTING &&
		    next_header != IPPROTO_DSTOPTS && next_header != IPPROTO_FRAGMENT)
			break;
		const struct extension *extension = HEADER_AT(frame, offset, struct extension);
		if (!extension || packet->fragment == LATER_FRAGMENT)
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
	packet->key->protocol = next_header;
	return offset <= end && next_header != IPPROTO_ICMP && parse_transport(frame, packet, end - offset);
}

/* Returns the EtherType and stores the payload's offset. Returns 0 for a truncated frame or a VLAN's. */
static __always_inline __be16 parse_ethernet(const struct frame *frame, __u32 *offset)
{
	const struct ethhdr *ethernet = HEADER_AT(frame, 0, struct ethhdr);
	if (!ethernet)
		return 0;
	*offset = sizeof(*ethernet);
	if (ethernet->h_proto != bpf_htons(ETH_P_8021Q))
		return ethernet->h_proto;
	const struct vlan *vlan = HEADER_AT(frame, sizeof(*ethernet), struct vlan);
	/* A tag with VLAN ID 0 carries only a priority. Other frames belong to their VLAN's interface. */
	if (!vlan || vlan->tci & bpf_htons(VLAN_ID_MASK))
		return 0;
	*offset += sizeof(*vlan);
	return vlan->ether_type;
}
