/* SPDX-License-Identifier: Apache-2.0 */
/* Probes with which the process tests the data path (`paths` in `prismnet-server`). Guests cannot send them. */
#pragma once

#include "deliver.h"

/* IEEE 802, local experimental EtherType 1. */
#define PROBE 0x88b5
/* The last two bytes of the destination MAC address. The payload begins with the peer's address. */
#define PROBE_KIND_OFFSET 4
#define PROBE_REQUEST 0x0101
#define PROBE_REPLY 0x0102
/* 169.254.192.0: the first address of the nodes' /18, which is never assigned. */
#define PROBE_ADDRESS 0xa9fec000

static __always_inline bool is_host_probe(const struct packet *packet)
{
	return !packet->is_ipv6 && packet->key.remote.words[3] == bpf_htonl(PROBE_ADDRESS) &&
	       (packet->key.local.words[3] & bpf_htonl(0xffffc000)) == bpf_htonl(PROBE_ADDRESS);
}

/* Returns an empty way, which would not fit on the stack. */
static __always_inline struct way *probe_way(const struct __sk_buff *ctx)
{
	__u32 place = is_trial(ctx);
	struct work *work = bpf_map_lookup_elem(&works, &place);
	if (!work)
		return NULL;
	__builtin_memset(&work->way, 0, sizeof(work->way));
	return &work->way;
}

/* Sends the process's request through the tunnel. */
static __always_inline int send_probe(struct __sk_buff *ctx, const struct settings *settings)
{
	struct way *way = probe_way(ctx);
	if (!way || bpf_skb_load_bytes(ctx, ETH_HLEN, &way->next, sizeof(way->next)))
		return ignore(ctx);
	return carry(ctx, way, settings->overlay);
}

/* Echoes another node's request, or passes its reply to the process. */
static __always_inline int receive_probe(struct __sk_buff *ctx, const struct settings *settings, const struct address *node)
{
	struct way *way = probe_way(ctx);
	__be16 kind = 0;
	bpf_skb_load_bytes(ctx, PROBE_KIND_OFFSET, &kind, sizeof(kind));
	if (kind == bpf_htons(PROBE_REPLY))
		return bpf_redirect(settings->services, 0);
	if (!way || kind != bpf_htons(PROBE_REQUEST))
		return ignore(ctx);
	kind = bpf_htons(PROBE_REPLY);
	if (bpf_skb_store_bytes(ctx, PROBE_KIND_OFFSET, &kind, sizeof(kind), BPF_F_RECOMPUTE_CSUM))
		return ignore(ctx);
	way->next = *node;
	return carry(ctx, way, settings->overlay);
}
