/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Per-project budgets and per-port bandwidth limits. CPUs check and count without a lock, so each CPU can
 * exceed a limit by one packet.
 */
#pragma once

#include "maps.h"
#include "packet.h"

#define NS_PER_S 1000000000ull
/* Burst sizes, as the time by which a sender may be ahead of its rate. */
#define BANDWIDTH_BURST_NS (NS_PER_S / 4)
#define SERVICE_BURST_NS (NS_PER_S / 20)

static __always_inline __s64 *lookup_host_total(void)
{
	__u32 index = 0;
	return bpf_map_lookup_elem(&host_total, &index);
}

/* Adds `delta` flows to the account's budgets that `charges` selects. */
static __always_inline void charge_account(const __u32 *number, __u8 charges, __s64 delta)
{
	struct account *account = bpf_map_lookup_elem(&accounts, number);
	if (account && charges & FLOW_TABLE)
		__sync_fetch_and_add(&account->flows, delta);
	if (!(charges & HOST_TABLE))
		return;
	if (account)
		__sync_fetch_and_add(&account->host_flows, delta);
	__s64 *all_host_flows = lookup_host_total();
	if (all_host_flows)
		__sync_fetch_and_add(all_host_flows, delta);
}

/* Whether the port's project may have another flow. Stores that flow's charges and account in the packet. */
static __noinline bool within_budget(struct packet *packet, __u8 charges)
{
	const struct policy *policy = bpf_map_lookup_elem(&policies, &packet->key.interface);
	packet->charges = 0;
	packet->account = 0;
	if (!policy)
		return true;
	struct account *account = bpf_map_lookup_elem(&accounts, &policy->account);
	if (!account)
		return true;
	/* Connections to a load balancer's address terminate in the host's IP stack. */
	packet->charges = policy->kind == VIP_PORT ? charges | HOST_TABLE : charges;
	packet->account = policy->account;
	account->is_busy =
		account->flows > policy->flows_max / 2 || account->host_flows > policy->host_flows_max / 2;
	if (packet->charges & FLOW_TABLE && account->flows >= policy->flows_max) {
		__sync_fetch_and_add(&account->flow_drops, !packet->is_test_run);
		return false;
	}
	const __s64 *all_host_flows = lookup_host_total();
	if (!all_host_flows || !(packet->charges & HOST_TABLE))
		return true;
	/* A project never holds more entries than remain free, so some always remain for the next project. */
	if (account->host_flows < policy->host_flows_max &&
	    account->host_flows < policy->host_flows_shared - *all_host_flows)
		return true;
	__sync_fetch_and_add(&account->host_flow_drops, !packet->is_test_run);
	return false;
}

/*
 * Takes tokens from a token bucket, or returns false if it is empty. The bucket is a single word, as in
 * GCRA: `due_ns` is the time at which it will be full again.
 */
static __always_inline bool take_tokens(__u64 *due_ns, __u64 cost_ns, __u64 burst_ns)
{
	__u64 now_ns = bpf_ktime_get_ns();
	if (*due_ns > now_ns + burst_ns)
		return false;
	if (*due_ns < now_ns)
		*due_ns = now_ns;
	__sync_fetch_and_add(due_ns, cost_ns);
	return true;
}

/* Whether the port's bandwidth limit admits the frame. Only ports with a limit have a meter. */
static __noinline bool within_bandwidth(const struct __sk_buff *ctx, __u32 interface, bool is_sent)
{
	struct meter *meter = bpf_map_lookup_elem(&meters, &interface);
	if (!meter || is_test_run(ctx))
		return true;
	const struct policy *policy = bpf_map_lookup_elem(&policies, &interface);
	if (!policy || !policy->bandwidth_mbps)
		return true;
	__u64 cost_ns = ctx->len * 8000ull / policy->bandwidth_mbps;
	__u64 *due_ns = is_sent ? &meter->sent_due_ns : &meter->received_due_ns;
	if (take_tokens(due_ns, cost_ns, BANDWIDTH_BURST_NS))
		return true;
	struct account *account = bpf_map_lookup_elem(&accounts, &policy->account);
	if (account)
		__sync_fetch_and_add(&account->bandwidth_drops, 1);
	return false;
}

/*
 * Whether the sender's project may pass another packet to the guest services or the slow path, whose queues
 * all guests share.
 */
static __noinline bool within_service_rate(const struct __sk_buff *ctx)
{
	__u32 interface = ctx->ingress_ifindex;
	const struct policy *policy = bpf_map_lookup_elem(&policies, &interface);
	if (!policy || is_test_run(ctx))
		return true;
	struct account *account = bpf_map_lookup_elem(&accounts, &policy->account);
	if (!account)
		return true;
	__u32 rate = policy->service_packets_per_s;
	bool is_admitted = rate && take_tokens(&account->service_due_ns, NS_PER_S / rate, SERVICE_BURST_NS);
	__sync_fetch_and_add(is_admitted ? &account->service_packets : &account->service_drops, 1);
	return is_admitted;
}
