/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Errors of ICMP. Those that guests send pass if they are about a packet that has passed; others would be a way around the rules. And the network
 * has some itself to tell: that a packet was too large, or has met too many routers. Who does not hear it goes on sending what never arrives.
 */
#pragma once

#include "deliver.h"
#include "neighbors.h"
#include "rewrite.h"

/* Of the packet that an error is about, so many bytes are in it at most. A header of TCP is always among them. */
#define QUOTED_BYTES 128

struct ports {
	__be16 from, to;
};

/* Finds out which flow an error is about, as it is known where that flow's packet was sent. That was by who gets the error, or it is not sound. */
static __noinline bool read_quoted(struct __sk_buff *ctx, const struct packet *packet, const struct address *to, struct flow_key *key)
{
	__u32 at = packet->transport + sizeof(struct icmp);
	struct ports ports = {};
	struct icmp icmp;
	if (packet->is_ipv6) {
		struct ipv6hdr ip;
		struct extension fragment;
		if (bpf_skb_load_bytes(ctx, at, &ip, sizeof(ip)))
			return false;
		at += sizeof(ip);
		key->local = native(&ip.saddr);
		key->remote = native(&ip.daddr);
		key->protocol = ip.nexthdr;
		if (ip.nexthdr == IPPROTO_FRAGMENT) {
			if (bpf_skb_load_bytes(ctx, at, &fragment, sizeof(fragment)) || fragment.offset & bpf_htons(~7))
				return false;
			at += sizeof(fragment);
			key->protocol = fragment.next;
		}
	} else {
		struct iphdr ip;
		if (bpf_skb_load_bytes(ctx, at, &ip, sizeof(ip)) || ip.frag_off & bpf_htons(FRAGMENT_OFFSET))
			return false;
		at += ip.ihl * 4;
		key->local = mapped(ip.saddr);
		key->remote = mapped(ip.daddr);
		key->protocol = ip.protocol;
	}
	if (!is_same(&key->local, to))
		return false;
	if (key->protocol == IPPROTO_TCP || key->protocol == IPPROTO_UDP || has_fixed_ports(key->protocol)) {
		if (bpf_skb_load_bytes(ctx, at, &ports, sizeof(ports)))
			return false;
	} else if (key->protocol == packet->key.protocol) {
		if (bpf_skb_load_bytes(ctx, at, &icmp, sizeof(icmp)) || !read_ping(&icmp, packet->is_ipv6, &ports.from, &ports.to))
			return false;
	}
	key->local_port = ports.from;
	key->remote_port = ports.to;
	return true;
}

static __always_inline __u32 sum_of(const void *words, __u32 bytes)
{
	return bpf_csum_diff(NULL, 0, (void *)words, bytes, 0);
}

/* Leaves of a packet what an error quotes, with room for headers before it. Returns the sum of what is left. */
static __always_inline bool quote(struct __sk_buff *ctx, __u32 quoted, __u32 headers, __u32 *total)
{
	if (bpf_skb_change_tail(ctx, ETH_HLEN + quoted, 0) || bpf_skb_change_head(ctx, headers, 0))
		return false;
	struct frame frame = frame_of(ctx);
	for (__u32 at = 0; at < QUOTED_BYTES && at < quoted; at += sizeof(__be32)) {
		const __be32 *word = AT(&frame, ETH_HLEN + headers + at, __be32);
		if (!word)
			return false;
		*total = sum(*total, *word);
	}
	return true;
}

static __always_inline bool tell_ipv4(struct __sk_buff *ctx, const struct packet *packet, const struct address *from, struct icmp icmp, __u32 quoted)
{
	struct {
		struct iphdr ip;
		struct icmp icmp;
	} head = {.icmp = icmp};
	__u32 total = sum_of(&icmp, sizeof(icmp));
	head.ip.version = 4;
	head.ip.ihl = 5;
	head.ip.ttl = 64;
	head.ip.protocol = IPPROTO_ICMP;
	head.ip.saddr = from->words[3];
	head.ip.tot_len = bpf_htons(sizeof(head) + quoted);
	head.ip.daddr = packet->key.local.words[3];
	head.ip.check = ~folded(sum_of(&head.ip, sizeof(head.ip)));
	if (!quote(ctx, quoted, sizeof(head), &total))
		return false;
	head.icmp.check = ~folded(total);
	return !bpf_skb_store_bytes(ctx, ETH_HLEN, &head, sizeof(head), 0);
}

static __always_inline bool tell_ipv6(struct __sk_buff *ctx, const struct packet *packet, const struct address *from, struct icmp icmp, __u32 quoted)
{
	struct {
		struct ipv6hdr ip;
		struct icmp icmp;
	} head = {.icmp = icmp};
	head.ip.version = 6;
	head.ip.nexthdr = IPPROTO_ICMPV6;
	head.ip.hop_limit = 64;
	__builtin_memcpy(&head.ip.saddr, from, sizeof(*from));
	__builtin_memcpy(&head.ip.daddr, &packet->key.local, sizeof(*from));
	head.ip.payload_len = bpf_htons(sizeof(icmp) + quoted);
	__u32 total = sum(sum_of(&head.ip.saddr, 2 * sizeof(*from) + sizeof(icmp)), bpf_htonl(sizeof(icmp) + quoted + IPPROTO_ICMPV6));
	if (!quote(ctx, quoted, sizeof(head), &total))
		return false;
	head.icmp.check = ~folded(total);
	return !bpf_skb_store_bytes(ctx, ETH_HLEN, &head, sizeof(head), 0);
}

/* Drops a packet, and tells its sender why. `detail` is the size that would pass. */
static __noinline int refuse(struct __sk_buff *ctx, const struct packet *packet, enum reason reason, __u32 detail)
{
	int action = drop(ctx, reason);
	bool is_ipv6 = packet->is_ipv6;
	/* Guests hear it from the network itself. Outside, nobody knows that. */
	struct address from = packet->key.interface ? services_address(is_ipv6) : packet->key.remote;
	/* Nobody is told about an error or a part: that would never end. */
	if (packet->content == ERROR || packet->part == LATER)
		return action;
	struct icmp icmp = {.type = is_ipv6 ? 2 : 3, .code = is_ipv6 ? 0 : 4, .sequence = bpf_htons(detail)};
	if (reason == HOPS_EXCEEDED)
		icmp = (struct icmp){.type = is_ipv6 ? 3 : 11};
	struct ethhdr ends;
	if (bpf_skb_load_bytes(ctx, 0, &ends, sizeof(ends)))
		return action;
	__u32 quoted = packet->bytes < QUOTED_BYTES ? packet->bytes & ~3 : QUOTED_BYTES;
	if (!(is_ipv6 ? tell_ipv6(ctx, packet, &from, icmp, quoted) : tell_ipv4(ctx, packet, &from, icmp, quoted)))
		return action;
	struct frame frame = frame_of(ctx);
	struct ethhdr *ethernet = AT(&frame, 0, struct ethhdr);
	if (!ethernet)
		return action;
	__builtin_memcpy(ethernet->h_dest, ends.h_source, ETH_ALEN);
	__builtin_memcpy(ethernet->h_source, ends.h_dest, ETH_ALEN);
	ethernet->h_proto = ends.h_proto;
	return bpf_redirect(ctx->ingress_ifindex, 0);
}
