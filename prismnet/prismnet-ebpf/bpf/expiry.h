/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Expires the flows and refusal counters that have no timer. `src/expiry.rs` runs this about once a second.
 *
 * Since Linux 6.18, a timer's memory is allocated without waiting for a lock. That fails now and then on a
 * busy host, and nearly always while the kernel defers the initialization of its pages.
 */
#pragma once

#include "flows.h"

struct expiry {
	/* The entries that no longer need `prismnet_expire`. */
	__u32 flows_done;
	__u32 refusals_done;
	/* After one failure, no more timers are requested in this run. */
	__u32 has_no_timers;
};

/* Expires a flow, or gives it a timer if the kernel has one by now. */
static long visit_flow(void *map, struct flow_key *key, struct flow *flow, struct expiry *expiry)
{
	(void)map;
	if (!flow->is_untimed)
		return 0;
	__u32 ticks = expire_flow(key, flow);
	if (ticks) {
		if (expiry->has_no_timers || !create_timer(flow)) {
			expiry->has_no_timers = true;
			return 0;
		}
		flow->is_untimed = false;
		start_timer(flow, ticks);
	}
	expiry->flows_done++;
	return 0;
}

static long visit_refusal(void *map, struct refusal_key *key, struct refusal *refusal, struct expiry *expiry)
{
	(void)map;
	if (refusal->is_untimed && !flush_refusal(key, refusal))
		expiry->refusals_done++;
	return 0;
}

/* Scans only a table that has such entries. During a takeover, one of the two processes skips its turn. */
SEC("classifier")
int prismnet_expire(struct __sk_buff *ctx)
{
	(void)ctx;
	struct expiry expiry = {};
	struct untimed *counts = lookup_untimed();
	if (!counts || __sync_lock_test_and_set(&counts->is_expiring, 1))
		return TC_ACT_OK;
	if (counts->flows)
		bpf_for_each_map_elem(&flows, visit_flow, &expiry, 0);
	if (counts->refusals)
		bpf_for_each_map_elem(&refusals, visit_refusal, &expiry, 0);
	__sync_fetch_and_sub(&counts->flows, expiry.flows_done);
	__sync_fetch_and_sub(&counts->refusals, expiry.refusals_done);
	__sync_lock_test_and_set(&counts->is_expiring, 0);
	return TC_ACT_OK;
}
