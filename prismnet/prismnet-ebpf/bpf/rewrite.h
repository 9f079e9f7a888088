/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Rewrites IP headers. Checksums are updated incrementally (RFC 1624), so an invalid checksum stays
 * invalid.
 */
#pragma once

#include "packet.h"

/* One's complement addition. */
static __always_inline __u32 csum_add(__u32 a, __u32 b)
{
	__u64 sum = (__u64)a + b;
	return (sum & 0xffffffff) + (sum >> 32);
}

/* Returns the change in the one's complement sum when the words `before` are replaced with `after`. */
static __always_inline __u32 csum_diff(const __be32 *before, const __be32 *after, int words)
{
	__u32 diff = 0;
#pragma unroll
	for (int word = 0; word < words; word++)
		diff = csum_add(diff, csum_add(~before[word], after[word]));
	return diff;
}

/* Folds a sum to 16 bits. Unlike the kernel's `csum_fold`, it does not complement the result. */
static __always_inline __u16 csum_fold16(__u32 sum)
{
	sum = (sum & 0xffff) + (sum >> 16);
	return (sum & 0xffff) + (sum >> 16);
}

/* Returns a checksum field's new value after the sum of its data changed by `diff`. */
static __always_inline __u16 csum_apply(__u16 checksum, __u32 diff)
{
	return ~csum_fold16(csum_add((__u16)~checksum, diff));
}

/* Returns the offset of the TCP, UDP or ICMP checksum in the frame, or 0 if the packet has none. */
static __always_inline __u32 l4_checksum_offset(const struct packet *packet)
{
	__u8 protocol = packet->key.protocol;
	if (packet->fragment == LATER_FRAGMENT)
		return 0;
	if (protocol == IPPROTO_TCP)
		return packet->transport_offset + __builtin_offsetof(struct tcphdr, check);
	if (protocol == IPPROTO_UDP)
		return packet->transport_offset + __builtin_offsetof(struct udphdr, check);
	return is_icmp(packet) ? packet->transport_offset + __builtin_offsetof(struct icmp, check) : 0;
}

/*
 * Updates the transport checksum through the kernel's helper, because with checksum offload it may not be
 * computed yet. A UDP checksum of zero means "none", and stays zero.
 */
static __always_inline bool update_l4_checksum(struct __sk_buff *ctx, const struct packet *packet, __u32 diff,
					       __u64 flags)
{
	__u32 offset = l4_checksum_offset(packet);
	if (packet->key.protocol == IPPROTO_UDP)
		flags |= BPF_F_MARK_MANGLED_0;
	return !offset || !bpf_l4_csum_replace(ctx, offset, 0, diff, flags);
}

/* Sets the source and destination addresses. This invalidates all pointers into the frame. */
static __noinline bool rewrite_addresses(struct __sk_buff *ctx, const struct packet *packet,
					 const struct address *from, const struct address *to, bool is_ipv6)
{
	struct frame frame = frame_of(ctx);
	__u32 diff;
	if (is_ipv6) {
		struct ipv6hdr *ip = HEADER_AT(&frame, ETH_HLEN, struct ipv6hdr);
		if (!ip)
			return false;
		__be32 *source = ip->saddr.in6_u.u6_addr32;
		__be32 *destination = ip->daddr.in6_u.u6_addr32;
		diff = csum_add(csum_diff(source, from->words, 4), csum_diff(destination, to->words, 4));
		__builtin_memcpy(source, from->words, sizeof(*from));
		__builtin_memcpy(destination, to->words, sizeof(*to));
	} else {
		struct iphdr *ip = HEADER_AT(&frame, ETH_HLEN, struct iphdr);
		if (!ip)
			return false;
		diff = csum_add(csum_diff(&ip->saddr, &from->words[3], 1),
				csum_diff(&ip->daddr, &to->words[3], 1));
		ip->saddr = from->words[3];
		ip->daddr = to->words[3];
		ip->check = csum_apply(ip->check, diff);
	}
	/* Only the checksum of ICMPv4 has no pseudo-header. */
	if (packet->key.protocol != IPPROTO_ICMP && !update_l4_checksum(ctx, packet, diff, BPF_F_PSEUDO_HDR))
		return false;
	/*
	 * With CHECKSUM_COMPLETE, the skb holds a sum of the whole packet. The helper adjusted that sum as
	 * for IPv4, whose header checksum cancels out the new addresses. IPv6 has no header checksum.
	 */
	if (is_ipv6 && l4_checksum_offset(packet))
		bpf_csum_update(ctx, diff);
	return true;
}

/* Decrements the TTL or hop limit. */
static __always_inline void decrement_ttl(struct __sk_buff *ctx, bool is_ipv6)
{
	struct frame frame = frame_of(ctx);
	if (is_ipv6) {
		struct ipv6hdr *ip = HEADER_AT(&frame, ETH_HLEN, struct ipv6hdr);
		if (ip)
			ip->hop_limit--;
		bpf_csum_update(ctx, (__u16)~bpf_htons(1));
		return;
	}
	struct iphdr *ip = HEADER_AT(&frame, ETH_HLEN, struct iphdr);
	if (!ip)
		return;
	ip->check = csum_apply(ip->check, (__u16)~bpf_htons(0x0100));
	ip->ttl--;
}
