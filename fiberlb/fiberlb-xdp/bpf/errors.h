/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Forwards ICMP errors. They arrive at the service's address, but concern the member or client that sent the
 * quoted packet. Without them, path MTU discovery would fail.
 */
#pragma once

#include "flows.h"
#include "rewrite.h"

/* The header of ICMP (RFC 792) and ICMPv6 (RFC 4443). `linux/icmp.h` does not compile for BPF. */
struct icmp {
	__u8 type;
	__u8 code;
	__sum16 check;
	__be32 rest;
};

/* Whether the type is Destination Unreachable, Packet Too Big, Time Exceeded or Parameter Problem. */
static __always_inline bool is_icmp_error(__u8 type, bool is_ipv6)
{
	return is_ipv6 ? type >= 1 && type <= 4 : type == 3 || type == 11 || type == 12;
}

/* The first 8 bytes of a TCP or UDP header, which every ICMP error quotes. */
struct quoted_ports {
	__be16 from;
	__be16 to;
	__be32 rest;
};

/*
 * Returns the flow that a reply to the quoted packet would take, which leads to that packet's original
 * sender. Returns NULL if there is none, or if the ICMP message is not an error.
 */
static __always_inline struct flow *lookup_quoted_flow(const struct frame *frame, const struct packet *packet)
{
	const struct icmp *icmp = HEADER_AT(frame, packet->transport_offset, struct icmp);
	if (!icmp || !is_icmp_error(icmp->type, packet->is_ipv6))
		return NULL;
	__u32 quote_offset = packet->transport_offset + sizeof(*icmp);
	struct flow_key key = {};
	const struct quoted_ports *ports;
	if (packet->is_ipv6) {
		const struct ipv6hdr *ip = HEADER_AT(frame, quote_offset, struct ipv6hdr);
		if (!ip)
			return NULL;
		key.from = from_ipv6(&ip->daddr);
		key.to = from_ipv6(&ip->saddr);
		key.protocol = ip->nexthdr;
		ports = HEADER_AT(frame, quote_offset + sizeof(*ip), struct quoted_ports);
	} else {
		const struct iphdr *ip = HEADER_AT(frame, quote_offset, struct iphdr);
		if (!ip || ip->version != 4 || ip->ihl != 5 || ip->frag_off & bpf_htons(FRAGMENT_OFFSET))
			return NULL;
		key.from = from_ipv4(ip->daddr);
		key.to = from_ipv4(ip->saddr);
		key.protocol = ip->protocol;
		ports = HEADER_AT(frame, quote_offset + sizeof(*ip), struct quoted_ports);
	}
	if (!ports || (key.protocol != IPPROTO_TCP && key.protocol != IPPROTO_UDP))
		return NULL;
	key.from_port = ports->to;
	key.to_port = ports->from;
	return bpf_map_lookup_elem(&flows, &key);
}

/* Restores the quoted packet's addresses and ports from before NAT, and addresses the error to its sender. */
static __always_inline bool translate_error(void *ctx, const struct frame *frame, const struct packet *packet,
					    const struct flow *flow, bool is_xdp)
{
	bool is_ipv6 = packet->is_ipv6;
	__u32 quote_offset = packet->transport_offset + sizeof(struct icmp);
	__u32 outer_diff;
	__u32 inner_diff;
	__u32 ports_offset = quote_offset + (is_ipv6 ? sizeof(struct ipv6hdr) : sizeof(struct iphdr));
	struct quoted_ports *ports = HEADER_AT(frame, ports_offset, struct quoted_ports);
	if (!ports)
		return false;
	__be32 before;
	__be32 after;
	__builtin_memcpy(&before, ports, sizeof(before));
	ports->from = flow->to_port;
	ports->to = flow->from_port;
	__builtin_memcpy(&after, ports, sizeof(after));
	if (!rewrite_addresses(frame, packet->ip_offset, is_ipv6, &flow->from, &flow->to, &outer_diff) ||
	    !rewrite_addresses(frame, quote_offset, is_ipv6, &flow->to, &flow->from, &inner_diff))
		return false;
	/*
	 * Addresses affect only the ICMPv6 checksum. ICMPv4 has no pseudo-header, and the quoted IPv4
	 * header's own checksum cancels out its new addresses.
	 */
	struct l4_diff diff = {
		.pseudo_header = is_ipv6 ? outer_diff : 0,
		.segment = csum_add(csum_diff(&before, &after, 1), is_ipv6 ? inner_diff : 0),
	};
	__u32 check_offset = packet->transport_offset + __builtin_offsetof(struct icmp, check);
	return update_l4_checksum(ctx, frame, check_offset, diff, false, is_xdp);
}

/* Forwards an ICMP error that quotes a tracked flow. Other ICMP is left to the network stack. */
static __always_inline int forward_error(void *ctx, const struct frame *frame, const struct packet *packet,
					 __u32 interface, bool is_xdp)
{
	struct macs *macs = frame->data;
	const struct flow *flow = packet->fragment == UNFRAGMENTED ? lookup_quoted_flow(frame, packet) : NULL;
	if (!flow || !is_for_this_node(macs, interface))
		return is_xdp ? XDP_PASS : TC_ACT_UNSPEC;
	struct hop hop = flow->hop;
	*macs = hop.macs;
	if (!decrement_ttl(frame, packet) ||
	    (flow->kind != DIRECT && !translate_error(ctx, frame, packet, flow, is_xdp)))
		return is_xdp ? XDP_DROP : TC_ACT_SHOT;
	count_verdict(VERDICT_ERROR_PASSED_ON);
	return transmit(&hop, interface, is_xdp);
}
