/* SPDX-License-Identifier: Apache-2.0 */
/* Security group rule lookup. Rules only allow traffic, so a packet that matches none is denied. */
#pragma once

#include "maps.h"
#include "packet.h"

/* The fields on which security group rules match. */
struct rule_query {
	/* The security group sets of the port whose rules apply, and of its peer. */
	struct number set;
	struct number peer_set;
	struct address remote;
	__u32 protocol;
	__be16 service;
	__u8 direction;
	__u8 is_ipv6;
};

static __always_inline bool is_none(const struct number *number)
{
	return !(number->halves[0] | number->halves[1]);
}

/* Returns the rule in a list of services that covers the query's protocol and port, or NULL. */
static __always_inline const struct number *lookup_service(const struct number *list,
							   const struct rule_query *query)
{
	struct service_key key = {
		.prefix_bits = 8 * (sizeof(key) - sizeof(key.prefix_bits)),
		.list = *list,
		.protocol = query->protocol,
		.port = query->service,
	};
	return bpf_map_lookup_elem(&services, &key);
}

/* Returns a rule that matches the peer's security groups or, failing that, its address. NULL if none does. */
static __always_inline const struct number *matching_rule(const struct rule_query *query)
{
	const struct number *list;
	const struct number *rule;
	if (!is_none(&query->peer_set)) {
		struct peer_key key = {query->set, query->peer_set, query->direction, query->is_ipv6};
		list = bpf_map_lookup_elem(&peers, &key);
		rule = list ? lookup_service(list, query) : NULL;
		if (rule)
			return rule;
	}
	struct remote_key key = {
		.prefix_bits = 8 * (sizeof(key) - sizeof(key.prefix_bits)),
		.set = query->set,
		.direction = query->direction,
		.is_ipv6 = query->is_ipv6,
		.address = query->remote,
	};
	list = bpf_map_lookup_elem(&remotes, &key);
	return list ? lookup_service(list, query) : NULL;
}
