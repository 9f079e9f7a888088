/* SPDX-License-Identifier: Apache-2.0 */
/* Decides by the tables where a packet goes, and whether the rules of its ports allow that. */
#pragma once

#include "access.h"
#include "deliver.h"
#include "errors.h"
#include "flows.h"
#include "neighbors.h"
#include "outside.h"
#include "probes.h"
#include "routes.h"
#include "rules.h"
#include "senders.h"
#include "services.h"

/* Nothing speaks against a packet. */
#define PASSES REASONS
#define VRRP 112

static __always_inline bool is_ip(const struct __sk_buff *ctx)
{
	return ctx->protocol == bpf_htons(ETH_P_IP) || ctx->protocol == bpf_htons(ETH_P_IPV6);
}

static __always_inline const struct settings *here(void)
{
	__u32 first = 0;
	return bpf_map_lookup_elem(&settings, &first);
}

/* Spreads numbers that are much alike (Knuth, The Art of Computer Programming, volume 3, §6.4). */
static __always_inline __u32 spread(__u32 number)
{
	return number * 2654435769u >> 16;
}

/* Where a first fragment is remembered. However many somebody sends, they only take the places of their own. */
static __always_inline __u32 place_of(const struct packet *packet)
{
	const struct flow_key *key = &packet->key;
	__u32 own = spread(packet->fragment_id ^ key->remote.words[3] ^ key->protocol);
	if (key->interface)
		return own % FRAGMENTS_OF_PORT;
	__u32 sender = spread(key->local.words[0] ^ key->local.words[1] ^ key->local.words[2] ^ key->local.words[3]);
	return sender % SENDERS * FRAGMENTS_OF_SENDER + own % FRAGMENTS_OF_SENDER;
}

/* Remembers the ports of a first fragment, and gives them to later ones. */
static __noinline void follow(struct packet *packet, __u32 network)
{
	struct flow_key *key = &packet->key;
	struct fragment_key at = {key->interface, network, place_of(packet)};
	packet->fragment_network = network;
	if (packet->part == FIRST) {
		if (packet->is_trial)
			return;
		struct fragment first = {
			.from = key->local,
			.to = key->remote,
			.id = packet->fragment_id,
			.local_port = key->local_port,
			.remote_port = key->remote_port,
			.service = packet->service,
			.protocol = key->protocol,
			.content = packet->content,
		};
		bpf_map_update_elem(&fragments, &at, &first, BPF_ANY);
		return;
	}
	const struct fragment *known = bpf_map_lookup_elem(&fragments, &at);
	packet->is_lost = !known || known->id != packet->fragment_id || known->protocol != key->protocol ||
			  !is_same(&known->from, &key->local) || !is_same(&known->to, &key->remote);
	if (packet->is_lost)
		return;
	key->local_port = known->local_port;
	key->remote_port = known->remote_port;
	packet->service = known->service;
	packet->content = known->content;
}

/* Has a fragment that came before its first one wait a moment. */
static __always_inline bool delay(struct __sk_buff *ctx, const struct packet *packet)
{
	return packet->is_lost && !packet->is_reinjected && punt(ctx, DELAY, 0);
}

/* Has the process cut a packet. The fragments behind a first one wait for it. */
static __noinline bool fragment(struct __sk_buff *ctx, const struct packet *packet, __u16 mtu)
{
	struct fragment_key at = {packet->key.interface, packet->fragment_network, place_of(packet)};
	if (!packet->may_fragment || !punt(ctx, FRAGMENT, mtu))
		return false;
	if (packet->part == FIRST)
		bpf_map_delete_elem(&fragments, &at);
	return true;
}

/* Finds the port that a frame names as its next hop, if the packet is for somebody else. */
static __noinline bool find_next_hop(const struct __sk_buff *ctx, const struct packet *packet, __u32 network, struct way *way)
{
	struct address hop = mapped(next_hop_of(ctx));
	if (packet->is_ipv6 || !hop.words[3] || is_same(&hop, &way->to) || is_link_local(&way->to, false) || is_link_local(&hop, false))
		return false;
	way->is_next_hop = arrive_at_port(network, &hop, way) == AT_PORT;
	return way->is_next_hop;
}

/* The flow that a packet belongs to, if one was there before. */
static __always_inline struct flow *flow_of(const struct packet *packet)
{
	bool has_flow = packet->content == FLOWING && !packet->is_malformed && !packet->is_lost;
	return has_flow ? bpf_map_lookup_elem(&flows, &packet->key) : NULL;
}

/* Whether the rules of a port allow what the first packet of a flow has asked, or this packet if there is none. */
static __noinline bool may_pass(struct packet *packet, const struct port *port, const struct flow_key *key,
				     const struct flow *flow, bool is_sent)
{
	struct matter matter = {
		.set = port->set,
		.remote = key->remote,
		.protocol = key->protocol,
		.service = flow ? flow->service : packet->service,
		.direction = (flow ? flow->seen & BEGAN_HERE : is_sent) ? EGRESS : INGRESS,
		.is_ipv6 = packet->is_ipv6,
	};
	packet->rule = flow ? flow->rule : (struct number){};
	if (!is_guarded(port) || (flow && flow->epoch == packet->epoch))
		return true;
	matter.other = groups_at(port->network, &key->remote, packet->is_ipv6);
	const struct number *rule = rule_for(&matter);
	if (rule)
		packet->rule = *rule;
	return rule;
}

/* Tells a packet that only tries the way what was decided about it. */
static __noinline void note_step(const struct packet *packet, enum decision decision, __u32 network, const struct way *way)
{
	__u32 first = 0;
	struct steps *noted = packet->is_trial ? bpf_map_lookup_elem(&steps, &first) : NULL;
	if (!noted || noted->count >= STEPS_MAX)
		return;
	struct step *step = &noted->steps[noted->count & (STEPS_MAX - 1)];
	step->decision = decision;
	step->network = network;
	step->rule = packet->rule;
	step->from = way ? way->from : packet->key.local;
	step->to = way ? way->to : packet->key.remote;
	noted->count += 1;
}

/* An error passes with the flow that it is about. */
static __noinline enum reason ask_about(struct __sk_buff *ctx, struct packet *packet, const struct port *port, bool is_sent)
{
	struct flow_key key = {};
	if (!is_guarded(port))
		return PASSES;
	if (!read_quoted(ctx, packet, is_sent ? &packet->key.remote : &packet->key.local, &key))
		return UNRELATED_ERROR;
	if (is_sent)
		turn(&key, packet->key.interface);
	else
		key.interface = packet->key.interface;
	const struct flow *flow = bpf_map_lookup_elem(&flows, &key);
	return flow && may_pass(packet, port, &key, flow, is_sent) ? PASSES : UNRELATED_ERROR;
}

/* The translated port of the flow that an outgoing ICMP error quotes (RFC 5508, REQ-5); 0 if there is no such flow. */
static __noinline __be16 quoted_nat_port(struct __sk_buff *ctx, const struct packet *packet)
{
	struct flow_key key = {};
	if (!read_quoted(ctx, packet, &packet->key.remote, &key))
		return 0;
	turn(&key, packet->key.interface);
	const struct flow *flow = bpf_map_lookup_elem(&flows, &key);
	return flow && flow->way.shared_in ? flow->way.port : 0;
}

/*
 * Whether a port lets a packet pass, whose flow is that of the port. What passes is remembered. A flow that no rule allows any more is refused in both
 * directions, so that its answers do not begin it anew.
 */
static __noinline enum reason ask(struct __sk_buff *ctx, struct packet *packet, const struct port *port, bool is_sent)
{
	const struct flow_key *key = &packet->key;
	if (packet->content == ERROR)
		return ask_about(ctx, packet, port, is_sent);
	struct flow *flow = flow_of(packet);
	if (!may_pass(packet, port, key, flow, is_sent))
		return is_sent ? REFUSED_OUT : REFUSED_IN;
	if (!flow && !within_budget(packet, FLOW_TABLE))
		return TOO_MANY_FLOWS;
	if (packet->is_trial) {
		__u32 interface = key->interface;
		const __u32 *used = bpf_map_lookup_elem(&usage, &interface);
		if (flow)
			note_step(packet, KNOWN_FLOW, port->network, NULL);
		note_step(packet, is_sent ? LET_OUT : LET_IN, port->network, NULL);
		return flow || !used || has_room(interface, used) ? PASSES : TOO_MANY_FLOWS;
	}
	if (flow) {
		flow->epoch = packet->epoch;
		flow->rule = packet->rule;
		watch(flow, packet, is_sent);
		return PASSES;
	}
	/* None begins with an answer to a ping. */
	return (is_icmp(packet) && !is_ping(packet)) || begin_flow(packet, is_sent, !port->is_unrecorded) ? PASSES : TOO_MANY_FLOWS;
}

/* Whether a flow has a port of the shared address already, or its project may take another one. */
static __noinline bool may_translate(struct packet *packet, const struct flow *flow, const struct way *way)
{
	if (flow && flow->way.shared_in == way->shared_in && is_same(&flow->way.from, &way->from))
		return true;
	return within_budget(packet, way->shared_in == NAT_NETWORK ? HOST_TABLE : FLOW_TABLE);
}

/* Whether the network's services answer a packet. */
static __always_inline bool is_served(const struct packet *packet)
{
	__u8 protocol = packet->key.protocol;
	__be16 port = packet->key.remote_port;
	return is_ping(packet) || (protocol == IPPROTO_TCP && (port == bpf_htons(53) || port == bpf_htons(80) || port == bpf_htons(9000))) ||
	       (protocol == IPPROTO_UDP && port == bpf_htons(53));
}

/* What is for the network itself, whatever address is on it; UNDECIDED: it is not. */
static __always_inline int hear(struct __sk_buff *ctx, const struct packet *packet, const struct port *port, __u32 services)
{
	bool is_ipv6 = packet->is_ipv6;
	const struct flow_key *key = &packet->key;
	if (packet->is_malformed || packet->part == LATER)
		return UNDECIDED;
	if (packet->content == NEIGHBOR) {
		int action = hear_neighbor(ctx, packet, port);
		return action == UNDECIDED ? serve(ctx, packet, services) : action;
	}
	if (key->protocol != IPPROTO_UDP)
		return UNDECIDED;
	__be16 server = bpf_htons(is_ipv6 ? DHCP_SERVER_6 : DHCP_SERVER), client = bpf_htons(is_ipv6 ? DHCP_CLIENT_6 : DHCP_CLIENT);
	if (key->local_port == server)
		return drop(ctx, IMPOSTOR);
	return key->local_port == client && key->remote_port == server ? serve(ctx, packet, services) : UNDECIDED;
}

/* Decides about a packet that a port sends. UNDECIDED: it goes the way that was found. */
static __noinline int decide(struct __sk_buff *ctx, struct packet *packet, struct way *way, __u32 services)
{
	const struct flow_key *key = &packet->key;
	__u32 interface = key->interface;
	bool is_ipv6 = packet->is_ipv6;
	const struct port *port = bpf_map_lookup_elem(&ports, &interface);
	if (!port)
		return drop(ctx, NO_PORT);
	struct mac mac, to;
	if (!packet->transport)
		return drop(ctx, MALFORMED);
	if (bpf_skb_load_bytes(ctx, ETH_ALEN, &mac, sizeof(mac)) || bpf_skb_load_bytes(ctx, 0, &to, sizeof(to)))
		return drop(ctx, FAILED);
	if (!may_send_from(port, interface, &mac, &key->local, is_ipv6))
		return drop(ctx, SPOOFED_MAC);
	int action = hear(ctx, packet, port, services);
	if (action != UNDECIDED)
		return action;
	if (packet->is_malformed)
		return drop(ctx, MALFORMED);
	if (!may_send(port, interface, &mac, &key->local, is_ipv6))
		return drop(ctx, SPOOFED_ADDRESS);
	note_step(packet, SENDER, port->network, NULL);
	*way = (struct way){.from = key->local, .to = key->remote};
	if (!find_next_hop(ctx, packet, port->network, way) && (to.bytes[0] & 1 || is_group(&key->remote, is_ipv6))) {
		bool is_advertisement = key->protocol == VRRP && !is_ipv6 && !packet->is_reinjected;
		return is_advertisement && punt(ctx, REPLICATE, 0) ? TC_ACT_REDIRECT : drop(ctx, MULTICAST);
	}

	struct address served = services_address(is_ipv6);
	if (is_same(&key->remote, &served)) {
		if (packet->is_lost)
			return drop(ctx, LOST_FRAGMENT);
		return is_served(packet) ? serve(ctx, packet, services) : drop(ctx, NO_RECEIVER);
	}
	enum place place = way->is_next_hop ? AT_PORT : find(port->network, way, is_ipv6);
	if (place == AT_GATEWAY && !is_ping(packet) && find_asker(ctx, packet, way, false))
		place = AT_PORT;
	if (is_host_probe(packet))
		place = AT_GATEWAY;
	if (place == NOWHERE)
		return drop(ctx, NO_RECEIVER);
	if (place == AT_GATEWAY && !packet->is_lost)
		return is_ping(packet) ? answer_ping(ctx, packet) : drop(ctx, NO_RECEIVER);
	/* Who sends to himself would do so for ever, but by another address. */
	bool is_back = place == AT_PORT && way->interface == interface && is_same(&way->to, &key->remote);
	if (is_back || (place != AT_GATEWAY && is_ipv6 && is_link_local(&key->local, true)))
		return drop(ctx, NO_RECEIVER);
	if (place == OUTSIDE && is_for_tunnel(packet))
		return drop(ctx, NO_RECEIVER);
	if (place == AT_PORT && way->network != port->network && is_same(&way->from, &key->local) &&
	    is_mistaken(way->network, port->network, &key->local, is_ipv6))
		return drop(ctx, SPOOFED_ADDRESS);
	if (packet->is_lost)
		return drop(ctx, LOST_FRAGMENT);
	note_step(packet, RECEIVER, way->network, way);
	if (!may_access(packet, port, way))
		return drop(ctx, REFUSED_OUT);

	enum reason reason = ask(ctx, packet, port, true);
	if (reason != PASSES)
		return drop(ctx, reason);
	way->is_routed = way->network != port->network;
	struct flow *flow = flow_of(packet);
	if ((flow || packet->is_trial) && way->shared_in) {
		way->port = flow ? flow->way.port : 0;
		if (!may_translate(packet, flow, way) || !take_port(packet, way))
			return drop(ctx, TOO_MANY_FLOWS);
	} else if (packet->content == ERROR && way->shared_in) {
		way->port = quoted_nat_port(ctx, packet);
	}
	way->is_translated = is_translated(packet, way);
	if (!flow || packet->is_trial || way->is_next_hop || way->is_reply_only)
		return UNDECIDED;
	flow->way = *way;
	flow->mac = mac;
	flow->way_epoch = packet->epoch;
	return UNDECIDED;
}

/* Decides about a packet that a port here is to get. */
static __noinline enum reason admit(struct __sk_buff *ctx, struct packet *packet)
{
	__u32 interface = packet->key.interface;
	const struct port *port = bpf_map_lookup_elem(&ports, &interface);
	return port ? ask(ctx, packet, port, false) : NO_RECEIVER;
}
