/* SPDX-License-Identifier: Apache-2.0 */
/*
 * A load balancer's address in a subnet. Projects choose it, so the node never has it: its end of the port has an alias in 169.254.0.0/16, which is in
 * the low bits of the interface's index. The real address is in the last bytes of the interface's MAC address.
 */
#pragma once

#include "deliver.h"

static __always_inline struct address alias_of(const struct __sk_buff *ctx)
{
	return mapped(bpf_htonl(0xa9fe0000 | (ctx->ifindex & 0xffff)));
}

/* Whether a socket of this very interface gets the packet. Programs that listen at all addresses of the node must not. */
static __always_inline bool is_for_listener(struct __sk_buff *ctx, const struct flow_key *key)
{
	struct bpf_sock_tuple tuple = {.ipv4 = {key->local.words[3], key->remote.words[3], key->local_port, key->remote_port}};
	struct bpf_sock *socket;
	bool is_bound;
	if (key->protocol == IPPROTO_TCP) {
		socket = bpf_skc_lookup_tcp(ctx, &tuple, sizeof(tuple.ipv4), BPF_F_CURRENT_NETNS, 0);
		if (!socket)
			return false;
		is_bound = socket->src_ip4 == tuple.ipv4.daddr;
		bpf_sk_release(socket);
		/* The verifier takes no instruction that reads both kinds of sockets, so the compiler must not merge them. */
		asm volatile("" : "+r"(is_bound));
		return is_bound;
	}
	socket = key->protocol == IPPROTO_UDP ? bpf_sk_lookup_udp(ctx, &tuple, sizeof(tuple.ipv4), BPF_F_CURRENT_NETNS, 0) : NULL;
	if (!socket)
		return false;
	is_bound = socket->bound_dev_if == ctx->ifindex;
	bpf_sk_release(socket);
	return is_bound;
}
