/* SPDX-License-Identifier: Apache-2.0 */
/*
 * A load balancer's virtual IP (VIP) in a subnet.
 *
 * Projects choose their VIPs, so the node never configures one. Its end of the port has an alias in
 * 169.254.0.0/16 instead, whose host part is the low 16 bits of the interface index. The last four bytes of
 * the interface's MAC address are the VIP.
 */
#pragma once

#include "deliver.h"

static __always_inline struct address vip_alias(const struct __sk_buff *ctx)
{
	return from_ipv4(bpf_htonl(0xa9fe0000 | (ctx->ifindex & 0xffff)));
}

/*
 * Whether the packet would reach a socket that is bound to the alias (TCP) or to this interface (UDP).
 * Guests must not reach the node's wildcard listeners.
 */
static __always_inline bool is_for_listener(struct __sk_buff *ctx, const struct flow_key *key)
{
	struct bpf_sock_tuple tuple = {
		.ipv4 = {key->local.words[3], key->remote.words[3], key->local_port, key->remote_port},
	};
	struct bpf_sock *socket;
	bool is_bound;
	if (key->protocol == IPPROTO_TCP) {
		socket = bpf_skc_lookup_tcp(ctx, &tuple, sizeof(tuple.ipv4), BPF_F_CURRENT_NETNS, 0);
		if (!socket)
			return false;
		is_bound = socket->src_ip4 == tuple.ipv4.daddr;
		bpf_sk_release(socket);
		/*
		 * Keep the compiler from merging this branch with the next. The verifier rejects an
		 * instruction that reads from both types of socket pointer.
		 */
		asm volatile("" : "+r"(is_bound));
		return is_bound;
	}
	socket = key->protocol == IPPROTO_UDP
			 ? bpf_sk_lookup_udp(ctx, &tuple, sizeof(tuple.ipv4), BPF_F_CURRENT_NETNS, 0)
			 : NULL;
	if (!socket)
		return false;
	is_bound = socket->bound_dev_if == ctx->ifindex;
	bpf_sk_release(socket);
	return is_bound;
}
