/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Rewrites addresses and ports, and transmits the frame. Checksums are updated incrementally (RFC 1624), so
 * an invalid checksum stays invalid.
 */
#pragma once

#include "maps.h"
#include "packet.h"
#include <linux/pkt_cls.h>

/* The change in the one's complement sum that a TCP, UDP or ICMP checksum covers. */
struct l4_diff {
	/* In the pseudo-header, which has the IP addresses. */
	__u32 pseudo_header;
	/* In the transport header and its payload. */
	__u32 segment;
};

/* Returns the change in the one's complement sum when the words `before` are replaced with `after`. */
static __always_inline __u32 csum_diff(const __be32 *before, const __be32 *after, int words)
{
	__u64 sum = 0;
#pragma unroll
	for (int word = 0; word < words; word++)
		sum += (__u64)(__u32)~before[word] + after[word];
	sum = (sum & 0xffffffff) + (sum >> 32);
	return (sum & 0xffffffff) + (sum >> 32);
}

/* One's complement addition. */
static __always_inline __u32 csum_add(__u32 a, __u32 b)
{
	__u64 sum = (__u64)a + b;
	return (sum & 0xffffffff) + (sum >> 32);
}

/* Returns a checksum field's new value after the sum of its data changed by `diff`. */
static __always_inline __u16 csum_apply(__u16 checksum, __u64 diff)
{
	__u64 sum = (__u16)~checksum + (diff & 0xffff) + (diff >> 16 & 0xffff) + (diff >> 32);
	sum = (sum & 0xffff) + (sum >> 16);
	return ~((sum & 0xffff) + (sum >> 16));
}

/* Sets the addresses of the IP header at `offset`, and stores the change in their sum in `diff`. */
static __always_inline bool rewrite_addresses(const struct frame *frame, __u32 offset, bool is_ipv6,
					      const struct address *from, const struct address *to,
					      __u32 *diff)
{
	if (!is_ipv6) {
		struct iphdr *ip = HEADER_AT(frame, offset, struct iphdr);
		if (!ip)
			return false;
		__be32 before[] = {ip->saddr, ip->daddr};
		__be32 after[] = {from->words[3], to->words[3]};
		*diff = csum_diff(before, after, 2);
		ip->saddr = after[0];
		ip->daddr = after[1];
		ip->check = csum_apply(ip->check, *diff);
		return true;
	}
	struct ipv6hdr *ip = HEADER_AT(frame, offset, struct ipv6hdr);
	if (!ip)
		return false;
	__be32 *source = ip->saddr.in6_u.u6_addr32;
	__be32 *destination = ip->daddr.in6_u.u6_addr32;
	*diff = csum_add(csum_diff(source, from->words, 4), csum_diff(destination, to->words, 4));
	__builtin_memcpy(source, from->words, sizeof(*from));
	__builtin_memcpy(destination, to->words, sizeof(*to));
	return true;
}

/*
 * Decrements the TTL or hop limit, and returns false if it expires. This ends forwarding loops between load
 * balancers.
 */
static __always_inline bool decrement_ttl(const struct frame *frame, const struct packet *packet)
{
	if (packet->is_ipv6) {
		struct ipv6hdr *ip = HEADER_AT(frame, packet->ip_offset, struct ipv6hdr);
		return ip && ip->hop_limit-- > 1;
	}
	struct iphdr *ip = HEADER_AT(frame, packet->ip_offset, struct iphdr);
	if (!ip)
		return false;
	ip->check = csum_apply(ip->check, (__u16)~bpf_htons(0x0100));
	return ip->ttl-- > 1;
}

/*
 * Updates the transport checksum at `offset`. TC uses the kernel's helper, because with checksum offload the
 * checksum may not be computed yet. The helper invalidates all pointers into the frame.
 */
static __always_inline bool update_l4_checksum(void *ctx, const struct frame *frame, __u32 offset,
					       struct l4_diff diff, bool is_udp, bool is_xdp)
{
	if (!is_xdp) {
		__u64 flags = is_udp ? BPF_F_MARK_MANGLED_0 : 0;
		return !bpf_l4_csum_replace(ctx, offset, 0, diff.pseudo_header, flags | BPF_F_PSEUDO_HDR) &&
		       !bpf_l4_csum_replace(ctx, offset, 0, diff.segment, flags);
	}
	__u16 *checksum = HEADER_AT(frame, offset, __u16);
	if (!checksum)
		return false;
	/* In UDP, zero means "no checksum", and a computed zero is sent as 0xffff (RFC 768). */
	if (is_udp && !*checksum)
		return true;
	__u16 updated = csum_apply(*checksum, (__u64)diff.pseudo_header + diff.segment);
	*checksum = is_udp && !updated ? 0xffff : updated;
	return true;
}

/* Applies the flow's NAT to the packet's addresses and ports. */
static __always_inline bool translate(void *ctx, const struct frame *frame, const struct packet *packet,
				      const struct flow *flow, bool is_xdp)
{
	struct l4_diff diff = {};
	if (!rewrite_addresses(frame, packet->ip_offset, packet->is_ipv6, &flow->from, &flow->to,
			       &diff.pseudo_header))
		return false;
	if (packet->fragment == LATER_FRAGMENT)
		return true;
	__be32 *ports = HEADER_AT(frame, packet->transport_offset, __be32);
	__be32 new_ports;
	if (!ports)
		return false;
	__builtin_memcpy(&new_ports, &flow->from_port, sizeof(new_ports));
	diff.segment = csum_diff(ports, &new_ports, 1);
	*ports = new_ports;
	bool is_udp = packet->key->protocol == IPPROTO_UDP;
	__u32 check_offset =
		is_udp ? __builtin_offsetof(struct udphdr, check) : __builtin_offsetof(struct tcphdr, check);
	return update_l4_checksum(ctx, frame, packet->transport_offset + check_offset, diff, is_udp, is_xdp);
}

/* Returns the action that transmits the frame on the hop's interface. It arrived at `interface`. */
static __always_inline int transmit(const struct hop *hop, __u32 interface, bool is_xdp)
{
	return is_xdp && hop->interface == interface ? XDP_TX : bpf_redirect(hop->interface, 0);
}
