/* SPDX-License-Identifier: Apache-2.0 */
/* Rare frames that the program cannot finish go to the process (`slow_path` in `prismnet-server`), over the link of the network's services. */
#pragma once

#include "budgets.h"
#include "deliver.h"

/* IEEE 802, local experimental EtherType 2. */
#define SLOW_PATH 0x88b6

enum task { FRAGMENT = 1, DELAY, CLAIM, REPLICATE };

/* Goes before the frame, and has the form of an Ethernet header. */
struct punt {
	__u8 zero, task;
	__be16 mtu;
	__be32 interface;
	__u32 unused;
	__be16 protocol;
};

/* Hands a frame to the process. False: there is no way there, as in test runs, and the frame is unchanged. */
static __noinline bool punt(struct __sk_buff *ctx, enum task task, __u16 mtu)
{
	__u32 first = 0;
	const struct settings *own = bpf_map_lookup_elem(&settings, &first);
	struct punt head = {0, task, bpf_htons(mtu), bpf_htonl(ctx->ingress_ifindex), 0, bpf_htons(SLOW_PATH)};
	if (!own || !own->services || ctx->ifindex != ctx->ingress_ifindex || ctx->gso_size)
		return false;
	if (!within_service_rate(ctx) || bpf_skb_change_head(ctx, ETH_HLEN, 0))
		return false;
	bpf_skb_store_bytes(ctx, 0, &head, ETH_HLEN, 0);
	bpf_redirect(own->services, 0);
	note(ctx, SERVED, ctx->ingress_ifindex, 0);
	return true;
}

/* A frame of the process ends with an interface and its own EtherType. It arrives there again, and is judged like any other. */
static __always_inline int reinject(struct __sk_buff *ctx)
{
	struct {
		__be32 interface;
		__be16 protocol, zero;
	} tail;
	__u32 bytes = ctx->len - sizeof(tail);
	if (bpf_skb_load_bytes(ctx, bytes, &tail, sizeof(tail)) || bpf_skb_change_tail(ctx, bytes, 0) ||
	    bpf_skb_store_bytes(ctx, 2 * ETH_ALEN, &tail.protocol, sizeof(tail.protocol), 0))
		return drop(ctx, FAILED);
	ctx->mark = REINJECTED;
	return bpf_redirect(bpf_ntohl(tail.interface), BPF_F_INGRESS);
}
