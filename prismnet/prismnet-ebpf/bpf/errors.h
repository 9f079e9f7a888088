/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Parses and generates ICMP errors.
 *
 * A guest's error passes only if it quotes a tracked flow; otherwise errors could bypass security groups.
 * The network generates errors for packets that exceed the MTU or the hop limit. Without them, the sender
 * would keep sending packets that never arrive.
 */
#pragma once

#include "deliver.h"
#include "neighbors.h"
#include "rewrite.h"

/* The maximum number of bytes that a generated error quotes. That is enough for the IP and TCP headers. */
#define QUOTED_BYTES_MAX 128

struct l4_ports {
	__be16 from;
	__be16 to;
};

/*
 * Parses the packet that an ICMP error quotes into a flow key, from the point of view of that packet's
 * sender. Returns false if the quote is unusable, or if the error's `receiver` did not send that packet.
 */
static __noinline bool parse_quoted(struct __sk_buff *ctx, const struct packet *packet,
				    const struct address *receiver, struct flow_key *key)
{
	__u32 offset = packet->transport_offset + sizeof(struct icmp);
	struct l4_ports l4_ports = {};
	struct icmp icmp;
	if (packet->is_ipv6) {
		struct ipv6hdr ip;
		struct extension fragment;
		if (bpf_skb_load_bytes(ctx, offset, &ip, sizeof(ip)))
			return false;
		offset += sizeof(ip);
		key->local = from_ipv6(&ip.saddr);
		key->remote = from_ipv6(&ip.daddr);
		key->protocol = ip.nexthdr;
		if (ip.nexthdr == IPPROTO_FRAGMENT) {
			if (bpf_skb_load_bytes(ctx, offset, &fragment, sizeof(fragment)) ||
			    fragment.offset & bpf_htons(~7))
				return false;
			offset += sizeof(fragment);
			key->protocol = fragment.next_header;
		}
	} else {
		struct iphdr ip;
		if (bpf_skb_load_bytes(ctx, offset, &ip, sizeof(ip)) ||
		    ip.frag_off & bpf_htons(FRAGMENT_OFFSET))
			return false;
		offset += ip.ihl * 4;
		key->local = from_ipv4(ip.saddr);
		key->remote = from_ipv4(ip.daddr);
		key->protocol = ip.protocol;
	}
	if (!address_equal(&key->local, receiver))
		return false;
	if (key->protocol == IPPROTO_TCP || key->protocol == IPPROTO_UDP || has_fixed_ports(key->protocol)) {
		if (bpf_skb_load_bytes(ctx, offset, &l4_ports, sizeof(l4_ports)))
			return false;
	} else if (key->protocol == packet->key.protocol) {
		if (bpf_skb_load_bytes(ctx, offset, &icmp, sizeof(icmp)) ||
		    !parse_echo(&icmp, packet->is_ipv6, &l4_ports.from, &l4_ports.to))
			return false;
	}
	key->local_port = l4_ports.from;
	key->remote_port = l4_ports.to;
	return true;
}

/* Returns the one's complement sum of a buffer whose size is a multiple of 4. */
static __always_inline __u32 csum_partial(const void *words, __u32 bytes)
{
	return bpf_csum_diff(NULL, 0, (void *)words, bytes, 0);
}

/*
 * Truncates the packet to `quoted_bytes`, and inserts `headers_bytes` of headroom for the error's headers.
 * Adds the one's complement sum of the quote to `sum`.
 */
static __always_inline bool quote_packet(struct __sk_buff *ctx, __u32 quoted_bytes, __u32 headers_bytes,
					 __u32 *sum)
{
	if (bpf_skb_change_tail(ctx, ETH_HLEN + quoted_bytes, 0) ||
	    bpf_skb_change_head(ctx, headers_bytes, 0))
		return false;
	struct frame frame = frame_of(ctx);
	for (__u32 offset = 0; offset < QUOTED_BYTES_MAX && offset < quoted_bytes; offset += sizeof(__be32)) {
		const __be32 *word = HEADER_AT(&frame, ETH_HLEN + headers_bytes + offset, __be32);
		if (!word)
			return false;
		*sum = csum_add(*sum, *word);
	}
	return true;
}

/* Turns an IPv4 packet into an ICMP error for its sender. The caller writes the Ethernet header. */
static __always_inline bool build_ipv4_error(struct __sk_buff *ctx, const struct packet *packet,
					     const struct address *from, struct icmp icmp, __u32 quoted_bytes)
{
	struct {
		struct iphdr ip;
		struct icmp icmp;
	} headers = {.icmp = icmp};
	__u32 sum = csum_partial(&icmp, sizeof(icmp));
	headers.ip.version = 4;
	headers.ip.ihl = 5;
	headers.ip.ttl = 64;
	headers.ip.protocol = IPPROTO_ICMP;
	headers.ip.saddr = from->words[3];
	headers.ip.tot_len = bpf_htons(sizeof(headers) + quoted_bytes);
	headers.ip.daddr = packet->key.local.words[3];
	headers.ip.check = ~csum_fold16(csum_partial(&headers.ip, sizeof(headers.ip)));
	if (!quote_packet(ctx, quoted_bytes, sizeof(headers), &sum))
		return false;
	headers.icmp.check = ~csum_fold16(sum);
	return !bpf_skb_store_bytes(ctx, ETH_HLEN, &headers, sizeof(headers), 0);
}

/* Turns an IPv6 packet into an ICMPv6 error for its sender. The caller writes the Ethernet header. */
static __always_inline bool build_ipv6_error(struct __sk_buff *ctx, const struct packet *packet,
					     const struct address *from, struct icmp icmp, __u32 quoted_bytes)
{
	struct {
		struct ipv6hdr ip;
		struct icmp icmp;
	} headers = {.icmp = icmp};
	headers.ip.version = 6;
	headers.ip.nexthdr = IPPROTO_ICMPV6;
	headers.ip.hop_limit = 64;
	__builtin_memcpy(&headers.ip.saddr, from, sizeof(*from));
	__builtin_memcpy(&headers.ip.daddr, &packet->key.local, sizeof(*from));
	headers.ip.payload_len = bpf_htons(sizeof(icmp) + quoted_bytes);
	/* Sum the addresses and the ICMPv6 header, then the pseudo-header's length and protocol. */
	__u32 sum = csum_add(csum_partial(&headers.ip.saddr, 2 * sizeof(*from) + sizeof(icmp)),
			     bpf_htonl(sizeof(icmp) + quoted_bytes + IPPROTO_ICMPV6));
	if (!quote_packet(ctx, quoted_bytes, sizeof(headers), &sum))
		return false;
	headers.icmp.check = ~csum_fold16(sum);
	return !bpf_skb_store_bytes(ctx, ETH_HLEN, &headers, sizeof(headers), 0);
}

/* Drops a packet as TOO_LARGE for `mtu` or as HOPS_EXCEEDED, and sends the ICMP error to its sender. */
static __noinline int reject(struct __sk_buff *ctx, const struct packet *packet, enum reason reason,
			     __u32 mtu)
{
	int action = drop(ctx, reason);
	bool is_ipv6 = packet->is_ipv6;
	/* The services' address is unknown outside the cloud, so use the packet's destination there. */
	struct address from = packet->key.interface ? services_address(is_ipv6) : packet->key.remote;
	/* Never send an error about an error or a later fragment (RFC 1122 §3.2.2). */
	if (packet->kind == KIND_ICMP_ERROR || packet->fragment == LATER_FRAGMENT)
		return action;
	struct icmp icmp = {
		.type = is_ipv6 ? PACKET_TOO_BIG : DESTINATION_UNREACHABLE,
		.code = is_ipv6 ? 0 : FRAGMENTATION_NEEDED,
		/* Both errors have the MTU in these bytes. */
		.sequence = bpf_htons(mtu),
	};
	if (reason == HOPS_EXCEEDED)
		icmp = (struct icmp){.type = is_ipv6 ? TIME_EXCEEDED_6 : TIME_EXCEEDED};
	struct ethhdr original;
	if (bpf_skb_load_bytes(ctx, 0, &original, sizeof(original)))
		return action;
	__u32 quoted_bytes = packet->bytes < QUOTED_BYTES_MAX ? packet->bytes & ~3 : QUOTED_BYTES_MAX;
	if (!(is_ipv6 ? build_ipv6_error(ctx, packet, &from, icmp, quoted_bytes)
		      : build_ipv4_error(ctx, packet, &from, icmp, quoted_bytes)))
		return action;
	struct frame frame = frame_of(ctx);
	struct ethhdr *ethernet = HEADER_AT(&frame, 0, struct ethhdr);
	if (!ethernet)
		return action;
	__builtin_memcpy(ethernet->h_dest, original.h_source, ETH_ALEN);
	__builtin_memcpy(ethernet->h_source, original.h_dest, ETH_ALEN);
	ethernet->h_proto = original.h_proto;
	return bpf_redirect(ctx->ingress_ifindex, 0);
}
