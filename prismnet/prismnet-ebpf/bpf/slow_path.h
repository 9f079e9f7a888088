/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Passes rare frames that the program cannot handle to user space (`slow_path` in `prismnet-server`), over
 * the link to the guest services, and reinjects the results.
 */
#pragma once

#include "budgets.h"
#include "deliver.h"

/* IEEE 802, local experimental EtherType 2. */
#define SLOW_PATH_ETHER_TYPE 0x88b6

enum task {
	/* Fragment an IPv4 packet that exceeds the MTU. */
	FRAGMENT = 1,
	/* Hold a fragment that arrived before the first one. */
	DELAY,
	/* Record that the port has announced a shared address. */
	CLAIM,
	/* Copy a VRRP advertisement to the port's peers. */
	REPLICATE,
	/* Record the source address of an ARP request or neighbour solicitation, and reinject the frame. */
	CLAIM_AND_RETURN,
};

/* The header that precedes a punted frame. It has the size and EtherType position of an Ethernet header. */
struct punt_header {
	__u8 zero;
	__u8 task;
	__be16 mtu;
	__be32 interface;
	__u32 unused;
	__be16 ether_type;
};

/*
 * Redirects the frame to the slow path. Returns false and leaves the frame unchanged if there is no link, in
 * a test run, for a GSO packet, and above the project's service rate.
 */
static __noinline bool punt(struct __sk_buff *ctx, enum task task, __u16 mtu)
{
	__u32 index = 0;
	const struct settings *node = bpf_map_lookup_elem(&settings, &index);
	struct punt_header header = {
		.task = task,
		.mtu = bpf_htons(mtu),
		.interface = bpf_htonl(ctx->ingress_ifindex),
		.ether_type = bpf_htons(SLOW_PATH_ETHER_TYPE),
	};
	if (!node || !node->services || ctx->ifindex != ctx->ingress_ifindex || ctx->gso_size)
		return false;
	if (!within_service_rate(ctx) || bpf_skb_change_head(ctx, ETH_HLEN, 0))
		return false;
	bpf_skb_store_bytes(ctx, 0, &header, ETH_HLEN, 0);
	bpf_redirect(node->services, 0);
	set_disposition(ctx, SERVED, ctx->ingress_ifindex, 0);
	return true;
}

/*
 * Reinjects a frame from the slow path. Its trailer has the original ingress interface and EtherType. The
 * frame arrives at that interface again, so all checks apply to it.
 */
static __always_inline int reinject(struct __sk_buff *ctx)
{
	struct {
		__be32 interface;
		__be16 ether_type;
		__be16 zero;
	} trailer;
	__u32 bytes = ctx->len - sizeof(trailer);
	if (bpf_skb_load_bytes(ctx, bytes, &trailer, sizeof(trailer)) || bpf_skb_change_tail(ctx, bytes, 0) ||
	    bpf_skb_store_bytes(ctx, 2 * ETH_ALEN, &trailer.ether_type, sizeof(trailer.ether_type), 0))
		return drop(ctx, FAILED);
	ctx->mark = REINJECTED_MARK;
	return bpf_redirect(bpf_ntohl(trailer.interface), BPF_F_INGRESS);
}
