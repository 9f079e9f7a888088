/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Probes with which user space tests the data path (`paths` in `prismnet-server`). Guests cannot send
 * overlay probes.
 */
#pragma once

#include "deliver.h"

/* IEEE 802, local experimental EtherType 1. An overlay probe's payload starts with the peer's address. */
#define PROBE_ETHER_TYPE 0x88b5
/* The last two bytes of the destination MAC address distinguish requests from replies. */
#define PROBE_KIND_OFFSET 4
#define PROBE_REQUEST 0x0101
#define PROBE_REPLY 0x0102
/* 169.254.192.0: the first address of the nodes' /18, which is never assigned. */
#define PROBE_ADDRESS 0xa9fec000

/* Whether the packet goes from a node's address in that /18 to PROBE_ADDRESS. */
static __always_inline bool is_host_probe(const struct packet *packet)
{
	return !packet->is_ipv6 && packet->key.remote.words[3] == bpf_htonl(PROBE_ADDRESS) &&
	       (packet->key.local.words[3] & bpf_htonl(0xffffc000)) == bpf_htonl(PROBE_ADDRESS);
}

/* Returns a zeroed delivery in the scratch space, because it would not fit on the stack. */
static __always_inline struct delivery *probe_delivery(const struct __sk_buff *ctx)
{
	__u32 index = is_test_run(ctx);
	struct evaluation *evaluation = bpf_map_lookup_elem(&scratch, &index);
	if (!evaluation)
		return NULL;
	__builtin_memset(&evaluation->delivery, 0, sizeof(evaluation->delivery));
	return &evaluation->delivery;
}

/* Sends a probe request from user space through the tunnel. */
static __always_inline int send_probe(struct __sk_buff *ctx, const struct settings *settings)
{
	struct delivery *delivery = probe_delivery(ctx);
	if (!delivery || bpf_skb_load_bytes(ctx, ETH_HLEN, &delivery->next_hop, sizeof(delivery->next_hop)))
		return ignore(ctx);
	return send_to_overlay(ctx, delivery, settings->overlay);
}

/* Echoes another node's request, or passes its reply to user space. */
static __always_inline int receive_probe(struct __sk_buff *ctx, const struct settings *settings,
					 const struct address *node)
{
	struct delivery *delivery = probe_delivery(ctx);
	__be16 kind = 0;
	bpf_skb_load_bytes(ctx, PROBE_KIND_OFFSET, &kind, sizeof(kind));
	if (kind == bpf_htons(PROBE_REPLY))
		return bpf_redirect(settings->services, 0);
	if (!delivery || kind != bpf_htons(PROBE_REQUEST))
		return ignore(ctx);
	kind = bpf_htons(PROBE_REPLY);
	if (bpf_skb_store_bytes(ctx, PROBE_KIND_OFFSET, &kind, sizeof(kind), BPF_F_RECOMPUTE_CSUM))
		return ignore(ctx);
	delivery->next_hop = *node;
	return send_to_overlay(ctx, delivery, settings->overlay);
}
