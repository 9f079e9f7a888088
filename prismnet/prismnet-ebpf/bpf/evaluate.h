/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Evaluates a packet that has no cached decision: port security, routing, security groups and SNAT. Mirrors
 * `forwarding.rs` in `prismnet-fabric`. Also tracks fragments.
 */
#pragma once

#include "access.h"
#include "deliver.h"
#include "errors.h"
#include "external.h"
#include "flows.h"
#include "neighbors.h"
#include "port_security.h"
#include "probes.h"
#include "routes.h"
#include "rules.h"
#include "services.h"

/* Returned in place of a drop reason if the packet is allowed. */
#define ALLOWED REASONS
#define PROTOCOL_VRRP 112

static __always_inline bool is_ip(const struct __sk_buff *ctx)
{
	return ctx->protocol == bpf_htons(ETH_P_IP) || ctx->protocol == bpf_htons(ETH_P_IPV6);
}

static __always_inline const struct settings *lookup_settings(void)
{
	__u32 index = 0;
	return bpf_map_lookup_elem(&settings, &index);
}

/* The length of the IP and transport headers, which GSO repeats in each segment. */
#define GSO_HEADERS_BYTES(packet)                \
	((packet)->transport_offset - ETH_HLEN + \
	 ((packet)->key.protocol == IPPROTO_TCP ? (packet)->tcp_header_bytes : sizeof(struct udphdr)))

/* Computes the number and total length of the packet's segments on the wire. */
static __always_inline void count_segments(const struct __sk_buff *ctx, struct packet *packet)
{
	__u32 headers_bytes = GSO_HEADERS_BYTES(packet);
	packet->segments = 1;
	packet->segments_bytes = packet->bytes;
	if (!ctx->gso_size || packet->bytes <= headers_bytes)
		return;
	packet->segments = (packet->bytes - headers_bytes + ctx->gso_size - 1) / ctx->gso_size;
	packet->segments_bytes += (packet->segments - 1) * headers_bytes;
}

/*
 * Parses an IP packet into the scratch space. `interface` is that of the sending port, or 0 if the packet is
 * not from a local port. Returns NULL if the scratch space cannot be looked up.
 */
static __always_inline struct evaluation *begin_evaluation(struct __sk_buff *ctx,
							   const struct settings *settings, __u32 interface)
{
	__u32 index = is_test_run(ctx);
	struct evaluation *evaluation = bpf_map_lookup_elem(&scratch, &index);
	if (!evaluation)
		return NULL;
	__builtin_memset(&evaluation->packet, 0, sizeof(evaluation->packet));
	evaluation->packet.key.interface = interface;
	evaluation->packet.tick = current_tick();
	evaluation->packet.epoch = settings->epoch;
	evaluation->packet.is_test_run = index;
	if (ctx->mark == REINJECTED_MARK) {
		evaluation->packet.is_reinjected = true;
		ctx->mark = 0;
	}
	parse_packet(ctx, &evaluation->packet);
	count_segments(ctx, &evaluation->packet);
	return evaluation;
}

/* Multiplicative hashing to 16 bits (Knuth, The Art of Computer Programming, volume 3, §6.4). */
static __always_inline __u32 hash16(__u32 number)
{
	return number * 2654435769u >> 16;
}

/*
 * Returns the slot for a packet's first fragment. Each local port and each bucket of remote senders has its
 * own slots, so a flood of fragments overwrites only the entries of its sender or bucket.
 */
static __always_inline __u32 fragment_slot(const struct packet *packet)
{
	const struct flow_key *key = &packet->key;
	__u32 packet_hash = hash16(packet->fragment_id ^ key->remote.words[3] ^ key->protocol);
	if (key->interface)
		return packet_hash % PORT_FRAGMENT_SLOTS;
	const __be32 *source = key->local.words;
	__u32 sender_hash = hash16(source[0] ^ source[1] ^ source[2] ^ source[3]);
	return sender_hash % SENDER_BUCKETS * SENDER_FRAGMENT_SLOTS + packet_hash % SENDER_FRAGMENT_SLOTS;
}

/*
 * Records a first fragment, or completes a later one with the first fragment's transport header. Sets
 * `is_lost_fragment` if the first fragment is unknown. `network` is 0 for a packet from a local port.
 */
static __noinline void track_fragment(struct packet *packet, __u32 network)
{
	struct flow_key *key = &packet->key;
	struct fragment_key fragment_key = {key->interface, network, fragment_slot(packet)};
	packet->fragment_network = network;
	if (packet->fragment == FIRST_FRAGMENT) {
		if (packet->is_test_run)
			return;
		struct fragment first = {
			.from = key->local,
			.to = key->remote,
			.id = packet->fragment_id,
			.local_port = key->local_port,
			.remote_port = key->remote_port,
			.service = packet->service,
			.protocol = key->protocol,
			.kind = packet->kind,
		};
		bpf_map_update_elem(&fragments, &fragment_key, &first, BPF_ANY);
		return;
	}
	const struct fragment *first = bpf_map_lookup_elem(&fragments, &fragment_key);
	packet->is_lost_fragment = !first || first->id != packet->fragment_id ||
				   first->protocol != key->protocol ||
				   !address_equal(&first->from, &key->local) ||
				   !address_equal(&first->to, &key->remote);
	if (packet->is_lost_fragment)
		return;
	key->local_port = first->local_port;
	key->remote_port = first->remote_port;
	packet->service = first->service;
	packet->kind = first->kind;
}

/* Punts an out-of-order fragment, once, to wait for its first fragment. Returns whether it was punted. */
static __always_inline bool punt_early_fragment(struct __sk_buff *ctx, const struct packet *packet)
{
	return packet->is_lost_fragment && !packet->is_reinjected && punt(ctx, DELAY, 0);
}

/* Punts a packet to be fragmented to `mtu`. Returns whether it was punted. */
static __noinline bool punt_for_fragmentation(struct __sk_buff *ctx, const struct packet *packet, __u16 mtu)
{
	struct fragment_key key = {packet->key.interface, packet->fragment_network, fragment_slot(packet)};
	if (!packet->may_fragment || !punt(ctx, FRAGMENT, mtu))
		return false;
	/* Untrack a first fragment, so that the later ones are delayed and do not overtake it. */
	if (packet->fragment == FIRST_FRAGMENT)
		bpf_map_delete_elem(&fragments, &key);
	return true;
}

/*
 * Directs the delivery to the port that the destination MAC address names as the next hop. Returns false if
 * there is none, or if it is the packet's destination anyway.
 */
static __noinline bool route_to_next_hop(const struct __sk_buff *ctx, const struct packet *packet,
					 __u32 network, struct delivery *delivery)
{
	struct address next_hop = from_ipv4(parse_next_hop(ctx));
	if (packet->is_ipv6 || !next_hop.words[3] || address_equal(&next_hop, &delivery->to) ||
	    is_link_local(&delivery->to, false) || is_link_local(&next_hop, false))
		return false;
	delivery->is_via_port = route_to_port(network, &next_hop, delivery) == TARGET_PORT;
	return delivery->is_via_port;
}

/* Returns the packet's existing flow, or NULL. */
static __always_inline struct flow *lookup_flow(const struct packet *packet)
{
	bool is_tracked = packet->kind == KIND_TRACKED && !packet->is_malformed && !packet->is_lost_fragment;
	return is_tracked ? bpf_map_lookup_elem(&flows, &packet->key) : NULL;
}

/*
 * Whether the port's security groups allow the flow's first packet, or this packet if `flow` is NULL. Stores
 * the matching rule in the packet.
 */
static __noinline bool rules_allow(struct packet *packet, const struct port *port, const struct flow_key *key,
				   const struct flow *flow, bool is_sent)
{
	struct rule_query query = {
		.set = port->set,
		.remote = key->remote,
		.protocol = key->protocol,
		.service = flow ? flow->service : packet->service,
		.direction = (flow ? flow->flags & FLOW_OUTBOUND : is_sent) ? EGRESS : INGRESS,
		.is_ipv6 = packet->is_ipv6,
	};
	packet->rule = flow ? flow->rule : (struct number){};
	if (!has_port_security(port) || (flow && flow->rule_epoch == packet->epoch))
		return true;
	query.peer_set = lookup_peer_set(port->network, &key->remote, packet->is_ipv6);
	const struct number *rule = matching_rule(&query);
	if (rule)
		packet->rule = *rule;
	return rule;
}

/* Records a step of a test run, with the delivery's addresses if there is one. Ignores real packets. */
static __noinline void record_step(const struct packet *packet, enum decision decision, __u32 network,
				   const struct delivery *delivery)
{
	__u32 index = 0;
	struct steps *trace = packet->is_test_run ? bpf_map_lookup_elem(&steps, &index) : NULL;
	if (!trace || trace->count >= STEPS_MAX)
		return;
	struct step *step = &trace->steps[trace->count & (STEPS_MAX - 1)];
	step->decision = decision;
	step->network = network;
	step->rule = packet->rule;
	step->from = delivery ? delivery->from : packet->key.local;
	step->to = delivery ? delivery->to : packet->key.remote;
	trace->count += 1;
}

/* Allows an ICMP error if it quotes a flow of the port that the rules still allow. */
static __noinline enum reason check_icmp_error(struct __sk_buff *ctx, struct packet *packet,
					       const struct port *port, bool is_sent)
{
	struct flow_key key = {};
	if (!has_port_security(port))
		return ALLOWED;
	if (!parse_quoted(ctx, packet, is_sent ? &packet->key.remote : &packet->key.local, &key))
		return UNRELATED_ERROR;
	if (is_sent)
		reverse_key(&key, packet->key.interface);
	else
		key.interface = packet->key.interface;
	const struct flow *flow = bpf_map_lookup_elem(&flows, &key);
	return flow && rules_allow(packet, port, &key, flow, is_sent) ? ALLOWED : UNRELATED_ERROR;
}

/* Returns the SNAT port of the flow that an outgoing ICMP error quotes (RFC 5508, REQ-5), or 0. */
static __noinline __be16 quoted_nat_port(struct __sk_buff *ctx, const struct packet *packet)
{
	struct flow_key key = {};
	if (!parse_quoted(ctx, packet, &packet->key.remote, &key))
		return 0;
	reverse_key(&key, packet->key.interface);
	const struct flow *flow = bpf_map_lookup_elem(&flows, &key);
	return flow && flow->delivery.snat_network ? flow->delivery.nat_port : 0;
}

/*
 * Applies a port's security groups and flow limits to a packet, and tracks its flow. `packet->key` must be
 * from that port's point of view. Returns ALLOWED or the drop reason.
 *
 * Once no rule allows a flow, it is denied in both directions, so that a reply cannot reopen it.
 */
static __noinline enum reason check_rules(struct __sk_buff *ctx, struct packet *packet,
					  const struct port *port, bool is_sent)
{
	const struct flow_key *key = &packet->key;
	if (packet->kind == KIND_ICMP_ERROR)
		return check_icmp_error(ctx, packet, port, is_sent);
	struct flow *flow = lookup_flow(packet);
	if (!rules_allow(packet, port, key, flow, is_sent))
		return is_sent ? REFUSED_OUT : REFUSED_IN;
	if (!flow && !within_budget(packet, FLOW_TABLE))
		return TOO_MANY_FLOWS;
	if (packet->is_test_run) {
		__u32 interface = key->interface;
		const __u32 *port_flows = bpf_map_lookup_elem(&usage, &interface);
		if (flow)
			record_step(packet, KNOWN_FLOW, port->network, NULL);
		record_step(packet, is_sent ? LET_OUT : LET_IN, port->network, NULL);
		return flow || !port_flows || within_flow_limit(interface, port_flows) ? ALLOWED
										       : TOO_MANY_FLOWS;
	}
	if (flow) {
		flow->rule_epoch = packet->epoch;
		flow->rule = packet->rule;
		update_flow(flow, packet, is_sent);
		return ALLOWED;
	}
	/* Of ICMP messages, only an echo request starts a flow. */
	return (is_icmp(packet) && !is_ping(packet)) || create_flow(packet, is_sent, !port->is_unrecorded)
		       ? ALLOWED
		       : TOO_MANY_FLOWS;
}

/* Whether the flow already has a mapping for this SNAT address, or its project may allocate another. */
static __noinline bool within_snat_budget(struct packet *packet, const struct flow *flow,
					  const struct delivery *delivery)
{
	if (flow && flow->delivery.snat_network == delivery->snat_network &&
	    address_equal(&flow->delivery.from, &delivery->from))
		return true;
	return within_budget(packet, delivery->snat_network == NAT_NETWORK ? HOST_TABLE : FLOW_TABLE);
}

/* Whether the guest services accept the packet's protocol and port. */
static __always_inline bool is_served(const struct packet *packet)
{
	__u8 protocol = packet->key.protocol;
	__be16 port = packet->key.remote_port;
	return is_ping(packet) ||
	       (protocol == IPPROTO_TCP && (port == bpf_htons(DNS_PORT) || port == bpf_htons(METADATA_PORT) ||
					    port == bpf_htons(S3_PORT))) ||
	       (protocol == IPPROTO_UDP && port == bpf_htons(DNS_PORT));
}

/*
 * Handles NDP, MLD and DHCP, which the network intercepts regardless of their destination. Returns UNDECIDED
 * for other packets.
 */
static __always_inline int intercept_control(struct __sk_buff *ctx, const struct packet *packet,
					     const struct port *port, __u32 services_link)
{
	bool is_ipv6 = packet->is_ipv6;
	const struct flow_key *key = &packet->key;
	if (packet->is_malformed || packet->fragment == LATER_FRAGMENT)
		return UNDECIDED;
	if (packet->kind == KIND_NEIGHBOR) {
		int action = evaluate_ndp(ctx, packet, port);
		return action == UNDECIDED ? send_to_services(ctx, packet, services_link) : action;
	}
	if (key->protocol != IPPROTO_UDP)
		return UNDECIDED;
	__be16 server_port = bpf_htons(is_ipv6 ? DHCP_SERVER_PORT_6 : DHCP_SERVER_PORT);
	__be16 client_port = bpf_htons(is_ipv6 ? DHCP_CLIENT_PORT_6 : DHCP_CLIENT_PORT);
	if (key->local_port == server_port)
		return drop(ctx, IMPOSTOR);
	return key->local_port == client_port && key->remote_port == server_port
		       ? send_to_services(ctx, packet, services_link)
		       : UNDECIDED;
}

/*
 * Evaluates a packet that a local port sends. Returns a TC action if the packet was dropped or consumed, or
 * UNDECIDED if the caller must forward it according to `delivery`.
 */
static __noinline int evaluate_egress(struct __sk_buff *ctx, struct packet *packet, struct delivery *delivery,
				      __u32 services_link)
{
	const struct flow_key *key = &packet->key;
	__u32 interface = key->interface;
	bool is_ipv6 = packet->is_ipv6;
	const struct port *port = bpf_map_lookup_elem(&ports, &interface);
	if (!port)
		return drop(ctx, NO_PORT);

	/* Port security and control traffic. */
	struct mac from_mac;
	struct mac to_mac;
	if (!packet->transport_offset)
		return drop(ctx, MALFORMED);
	if (bpf_skb_load_bytes(ctx, ETH_ALEN, &from_mac, sizeof(from_mac)) ||
	    bpf_skb_load_bytes(ctx, 0, &to_mac, sizeof(to_mac)))
		return drop(ctx, FAILED);
	if (!may_use_mac(port, interface, &from_mac, &key->local, is_ipv6))
		return drop(ctx, SPOOFED_MAC);
	int action = intercept_control(ctx, packet, port, services_link);
	if (action != UNDECIDED)
		return action;
	if (packet->is_malformed)
		return drop(ctx, MALFORMED);
	if (!may_send(port, interface, &from_mac, &key->local, is_ipv6))
		return drop(ctx, SPOOFED_ADDRESS);
	record_step(packet, SENDER, port->network, NULL);

	/* Routing. Multicast is dropped, except VRRP, which the slow path turns into unicast copies. */
	*delivery = (struct delivery){.from = key->local, .to = key->remote};
	if (!route_to_next_hop(ctx, packet, port->network, delivery) &&
	    (to_mac.bytes[0] & 1 || is_multicast_or_broadcast(&key->remote, is_ipv6))) {
		bool is_vrrp = key->protocol == PROTOCOL_VRRP && !packet->is_reinjected;
		return is_vrrp && punt(ctx, REPLICATE, 0) ? TC_ACT_REDIRECT : drop(ctx, MULTICAST);
	}
	struct address services_ip = services_address(is_ipv6);
	if (address_equal(&key->remote, &services_ip)) {
		if (packet->is_lost_fragment)
			return drop(ctx, LOST_FRAGMENT);
		return is_served(packet) ? send_to_services(ctx, packet, services_link)
					 : drop(ctx, NO_RECEIVER);
	}
	enum target target =
		delivery->is_via_port ? TARGET_PORT : route_packet(port->network, delivery, is_ipv6);
	if (target == TARGET_GATEWAY && !is_ping(packet) && route_snat_reply(ctx, packet, delivery, false))
		target = TARGET_PORT;
	if (is_host_probe(packet))
		target = TARGET_GATEWAY;
	if (target == TARGET_NONE)
		return drop(ctx, NO_RECEIVER);
	if (target == TARGET_GATEWAY && !packet->is_lost_fragment)
		return is_ping(packet) ? reply_to_ping(ctx, packet) : drop(ctx, NO_RECEIVER);
	/* A forwarding port would loop a packet that returns to it, unless NAT changed the destination. */
	bool is_loop = target == TARGET_PORT && delivery->interface == interface &&
		       address_equal(&delivery->to, &key->remote);
	if (is_loop || (target != TARGET_GATEWAY && is_ipv6 && is_link_local(&key->local, true)))
		return drop(ctx, NO_RECEIVER);
	if (target == TARGET_OUTSIDE && is_for_tunnel(packet))
		return drop(ctx, NO_RECEIVER);
	if (target == TARGET_PORT && delivery->network != port->network &&
	    address_equal(&delivery->from, &key->local) &&
	    fails_reverse_path(delivery->network, port->network, &key->local, is_ipv6))
		return drop(ctx, SPOOFED_ADDRESS);
	if (packet->is_lost_fragment)
		return drop(ctx, LOST_FRAGMENT);
	record_step(packet, RECEIVER, delivery->network, delivery);

	if (delivery->snat_network == NAT_NETWORK)
		end_unforwarded_flow(packet, port->network);

	/* The node access policy and the sender's security groups. */
	if (!may_access(packet, port, delivery))
		return drop(ctx, REFUSED_OUT);
	enum reason reason = check_rules(ctx, packet, port, true);
	if (reason != ALLOWED)
		return drop(ctx, reason);
	delivery->is_routed = delivery->network != port->network;

	/* SNAT. */
	struct flow *flow = lookup_flow(packet);
	if ((flow || packet->is_test_run) && delivery->snat_network) {
		delivery->nat_port = flow ? flow->delivery.nat_port : 0;
		if (delivery->snat_network == NAT_NETWORK &&
		    claim_forwarded_port(packet, port->network, delivery))
			packet->is_forwarded = flow && !(flow->flags & FLOW_OUTBOUND);
		if (bpf_ntohs(key->local_port) < FIRST_UNPRIVILEGED_PORT && !is_icmp(packet))
			packet->needs_high_port = passes_as_node(packet, delivery);
		if (!within_snat_budget(packet, flow, delivery) || !allocate_snat_port(packet, delivery))
			return drop(ctx, TOO_MANY_FLOWS);
	} else if (packet->kind == KIND_ICMP_ERROR && delivery->snat_network) {
		delivery->nat_port = quoted_nat_port(ctx, packet);
	}
	delivery->is_translated = needs_translation(packet, delivery);

	/* Cache the delivery, unless it depends on fields that vary between the flow's packets. */
	if (!flow || packet->is_test_run || delivery->is_via_port || delivery->is_reply_only)
		return UNDECIDED;
	flow->delivery = *delivery;
	flow->mac = from_mac;
	flow->delivery_epoch = packet->epoch;
	return UNDECIDED;
}

/* Evaluates a packet for the local port at `packet->key.interface`. Returns ALLOWED or the drop reason. */
static __noinline enum reason evaluate_ingress(struct __sk_buff *ctx, struct packet *packet)
{
	__u32 interface = packet->key.interface;
	const struct port *port = bpf_map_lookup_elem(&ports, &interface);
	return port ? check_rules(ctx, packet, port, false) : NO_RECEIVER;
}
