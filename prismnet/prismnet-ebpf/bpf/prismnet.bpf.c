/* SPDX-License-Identifier: Apache-2.0 */
/*
 * PrismNET's data path: the TC entry points, which `src/hooks.rs` finds by name, and the fast path.
 *
 * A packet of a known flow needs one lookup in `flows` for its sender, and another for its receiver if that
 * is on the same node. Other packets are evaluated against the tables, in the same order as in
 * `prismnet_fabric::Fabric::judge`, and the result is cached in the flow until a table changes.
 *
 * The kernel offers BPF timers only to programs with a GPL-compatible licence. The object therefore declares
 * a dual licence, while the sources have the project's.
 */
#include "evaluate.h"
#include "expiry.h"
#include "lan.h"
#include "lan_uplink.h"
#include "mss.h"
#include "vip.h"

/*
 * Restores an IPv6 VRRP advertisement from the unicast copy that the slow path has made. The copy is between
 * the ports' fixed addresses, so that rules match it, and is followed by the sender's link-local address.
 */
static __noinline void restore_advertisement(struct __sk_buff *ctx, const struct packet *packet)
{
	const struct address group = {{bpf_htonl(0xff020000), 0, 0, bpf_htonl(0x12)}};
	struct address from;
	if (!bpf_skb_load_bytes(ctx, ETH_HLEN + packet->bytes, &from, sizeof(from)) && is_link_local(&from, true))
		rewrite_addresses(ctx, packet, &from, &group, true);
}

/* Delivers a packet to a local port if its rules allow it. Reverses `packet->key` to that port's view. */
static __always_inline int forward_to_port(struct __sk_buff *ctx, struct packet *packet,
					   const struct delivery *delivery)
{
	reverse_key(&packet->key, delivery->interface);
	struct flow *flow = lookup_flow(packet);
	if (flow && flow->rule_epoch == packet->epoch && !packet->is_test_run) {
		update_flow(flow, packet, false);
	} else {
		enum reason reason = evaluate_ingress(ctx, packet);
		if (reason != ALLOWED)
			return drop(ctx, reason);
	}
	if (packet->key.protocol == PROTOCOL_VRRP && packet->is_ipv6)
		restore_advertisement(ctx, packet);
	return within_bandwidth(ctx, delivery->interface, false) ? send_to_port(ctx, delivery) : ignore(ctx);
}

/* Whether the packet exceeds the MTU. For a GSO packet, the size of a segment counts. */
static __always_inline bool exceeds_mtu(const struct __sk_buff *ctx, const struct packet *packet, __u32 mtu)
{
	if (packet->bytes <= mtu)
		return false;
	__u32 headers_bytes = GSO_HEADERS_BYTES(packet);
	return !ctx->gso_size || headers_bytes + ctx->gso_size > mtu;
}

/* Whether the frame has the source `mac` and a unicast destination. */
static __always_inline bool is_unicast_from(const struct __sk_buff *ctx, const struct mac *mac)
{
	struct frame frame = frame_of(ctx);
	const struct ethhdr *ethernet = HEADER_AT(&frame, 0, struct ethhdr);
	return ethernet && mac_equal(mac, ethernet->h_source) && !(ethernet->h_dest[0] & 1);
}

static __always_inline bool apply_nat(struct __sk_buff *ctx, struct packet *packet,
				      const struct delivery *delivery)
{
	if (packet->tcp_flags & SYN && !clamp_mss(ctx, packet, delivery))
		return false;
	return translate(ctx, packet, delivery);
}

/* Forwards a routed packet: checks the hop limit and the MTU, applies NAT, and sends it. */
static __always_inline int forward(struct __sk_buff *ctx, struct packet *packet,
				   const struct delivery *delivery, const struct settings *settings)
{
	if (delivery->is_routed && packet->hops <= 1)
		return reject(ctx, packet, HOPS_EXCEEDED, 0);
	if (exceeds_mtu(ctx, packet, delivery->mtu))
		return punt_for_fragmentation(ctx, packet, delivery->mtu)
			       ? TC_ACT_REDIRECT
			       : reject(ctx, packet, TOO_LARGE, delivery->mtu);
	if (delivery->is_routed)
		decrement_ttl(ctx, packet->is_ipv6);
	if (delivery->is_translated && !apply_nat(ctx, packet, delivery))
		return drop(ctx, FAILED);
	if (delivery->is_outside)
		return send_to_uplink(ctx, delivery);
	return delivery->interface ? forward_to_port(ctx, packet, delivery)
				   : send_to_overlay(ctx, delivery, settings->overlay);
}

/* Adds the packet in the scratch space to the flow log if it was dropped. Returns `action`. */
static __always_inline int log_if_dropped(struct __sk_buff *ctx, int action)
{
	__u32 index = is_test_run(ctx);
	__u32 interface = ctx->ingress_ifindex;
	if (action == TC_ACT_UNSPEC || ctx->cb[0] != DROPPED)
		return action;
	const struct evaluation *evaluation = bpf_map_lookup_elem(&scratch, &index);
	if (evaluation)
		log_refusal(&evaluation->packet, ctx->cb[1], evaluation->packet.key.interface == interface);
	return action;
}

/* Handles an IP packet from a local port. */
static __always_inline int handle_guest_ip(struct __sk_buff *ctx, const struct settings *settings)
{
	struct evaluation *evaluation = begin_evaluation(ctx, settings, ctx->ingress_ifindex);
	if (!evaluation)
		return drop(ctx, FAILED);
	struct packet *packet = &evaluation->packet;
	const struct delivery *delivery;
	if (packet->fragment != UNFRAGMENTED && !packet->is_malformed)
		track_fragment(packet, 0);
	if (punt_early_fragment(ctx, packet))
		return TC_ACT_REDIRECT;
	struct flow *flow = lookup_flow(packet);
	if (flow && flow->delivery_epoch == packet->epoch && is_unicast_from(ctx, &flow->mac) &&
	    !packet->is_test_run) {
		delivery = &flow->delivery;
		update_flow(flow, packet, true);
	} else {
		int action = evaluate_egress(ctx, packet, &evaluation->delivery, settings->services);
		if (action != UNDECIDED)
			return action;
		delivery = &evaluation->delivery;
	}
	return forward(ctx, packet, delivery, settings);
}

/* Handles a guest's frames, at the ingress of its interface's host side. */
SEC("classifier")
int prismnet_guest(struct __sk_buff *ctx)
{
	const struct settings *settings = lookup_settings();
	__u32 interface = ctx->ingress_ifindex;
	if (!settings)
		return drop(ctx, FAILED);
	if (!within_bandwidth(ctx, interface, true))
		return ignore(ctx);
	/* The kernel moves the outer VLAN tag to the skb's metadata, so the frame itself looks untagged. */
	if (ctx->vlan_present)
		return drop(ctx, TAGGED);
	pull_headers(ctx);
	if (is_ip(ctx))
		return log_if_dropped(ctx, handle_guest_ip(ctx, settings));
	if (ctx->protocol == bpf_htons(ETH_P_ARP))
		return evaluate_arp(ctx);
	if (ctx->protocol == bpf_htons(ETH_P_8021Q) || ctx->protocol == bpf_htons(ETH_P_8021AD))
		return drop(ctx, TAGGED);
	return drop(ctx, bpf_map_lookup_elem(&ports, &interface) ? NO_IP : NO_PORT);
}

/* Reads the VNI and the sending node's address from the tunnel metadata. */
static __always_inline bool read_tunnel_key(const struct __sk_buff *ctx, __u32 *network, struct address *node)
{
	struct bpf_tunnel_key key = {};
	/* Only a test run has different indexes. It has no tunnel, so the control block has the values. */
	if (ctx->ifindex != ctx->ingress_ifindex) {
		*network = ctx->cb[0];
		*node = (struct address){{ctx->cb[1], ctx->cb[2], ctx->cb[3], ctx->cb[4]}};
		return true;
	}
	if (!bpf_skb_get_tunnel_key((void *)ctx, &key, sizeof(key), 0)) {
		*node = from_ipv4(bpf_htonl(key.remote_ipv4));
	} else if (!bpf_skb_get_tunnel_key((void *)ctx, &key, sizeof(key), BPF_F_TUNINFO_IPV6)) {
		for (int word = 0; word < 4; word++)
			node->words[word] = key.remote_ipv6[word];
	} else {
		return false;
	}
	*network = key.tunnel_id;
	return true;
}

/* Handles an IP packet from another node, which has already applied the sender's checks. */
static __always_inline int handle_overlay_ip(struct __sk_buff *ctx, const struct settings *settings,
					     __u32 network)
{
	struct evaluation *evaluation = begin_evaluation(ctx, settings, 0);
	if (!evaluation)
		return drop(ctx, FAILED);
	struct packet *packet = &evaluation->packet;
	struct delivery *delivery = &evaluation->delivery;
	if (packet->is_malformed)
		return drop(ctx, MALFORMED);
	if (packet->fragment != UNFRAGMENTED)
		track_fragment(packet, network);
	if (packet->is_lost_fragment)
		return drop(ctx, LOST_FRAGMENT);
	*delivery = (struct delivery){.from = packet->key.local, .to = packet->key.remote};
	enum target target = route_to_next_hop(ctx, packet, network, delivery)
				     ? TARGET_PORT
				     : route_packet(network, delivery, packet->is_ipv6);
	if (target == TARGET_GATEWAY && route_snat_reply(ctx, packet, delivery, true)) {
		target = TARGET_PORT;
		/* The mapping is on another node, so relay the reply along the ring. */
		if (!delivery->interface && delivery->network == network && packet->hops > 1) {
			decrement_ttl(ctx, packet->is_ipv6);
			return send_to_overlay(ctx, delivery, settings->overlay);
		}
	}
	/* If the destination is not a local port, the sending node's tables are older or newer than ours. */
	if (target != TARGET_PORT || !delivery->interface)
		return drop(ctx, NO_RECEIVER);
	record_step(packet, RECEIVER, delivery->network, delivery);
	if (needs_translation(packet, delivery) && !apply_nat(ctx, packet, delivery))
		return drop(ctx, FAILED);
	return forward_to_port(ctx, packet, delivery);
}

/* Handles frames from other nodes, at the ingress of the VXLAN device. */
SEC("classifier")
int prismnet_overlay(struct __sk_buff *ctx)
{
	const struct settings *settings = lookup_settings();
	struct address node = {};
	__u32 network = 0;
	if (!settings)
		return drop(ctx, FAILED);
	if (!read_tunnel_key(ctx, &network, &node) || !bpf_map_lookup_elem(&machines, &node))
		return drop(ctx, STRANGER);
	if (ctx->vlan_present)
		return drop(ctx, TAGGED);
	if (!network && ctx->protocol == bpf_htons(PROBE_ETHER_TYPE))
		return receive_probe(ctx, settings, &node);
	if (!is_ip(ctx))
		return drop(ctx, NO_IP);
	pull_headers(ctx);
	return log_if_dropped(ctx, handle_overlay_ip(ctx, settings, network));
}

/* Handles frames from the guest services, the slow path and probes, at the host side of their link. */
SEC("classifier")
int prismnet_services(struct __sk_buff *ctx)
{
	pull_headers(ctx);
	if (ctx->protocol == bpf_htons(ETH_P_ARP))
		return proxy_alias_arp(ctx);
	if (ctx->protocol == bpf_htons(SLOW_PATH_ETHER_TYPE))
		return reinject(ctx);
	const struct settings *settings = lookup_settings();
	if (settings && ctx->protocol == bpf_htons(PROBE_ETHER_TYPE))
		return send_probe(ctx, settings);
	struct evaluation *evaluation = is_ip(ctx) && settings ? begin_evaluation(ctx, settings, 0) : NULL;
	if (!evaluation || evaluation->packet.is_malformed)
		return ignore(ctx);
	if (evaluation->packet.kind == KIND_NEIGHBOR &&
	    evaluation->packet.service == bpf_htons(NEIGHBOR_SOLICITATION << 8))
		return proxy_alias_ndp(ctx, &evaluation->packet);
	return deliver_service_reply(ctx, &evaluation->packet);
}

/*
 * Routes a packet from an uplink to an SNAT address, by its mapping or by a forwarded port. Returns false if
 * neither leads anywhere. Sets `forwarded_port` if a forward was used.
 */
static __always_inline bool route_to_shared_address(struct __sk_buff *ctx, const struct packet *packet,
						    struct delivery *delivery, __be16 *forwarded_port)
{
	const struct flow_key *key = &packet->key;
	bool may_forward = delivery->network == NAT_NETWORK;
	const struct forward *forward = NULL;
	if (may_forward && prefers_forward(packet))
		forward = lookup_forward(key->protocol, key->remote_port);
	if (!forward && !packet->is_lost_fragment && route_snat_reply(ctx, packet, delivery, false))
		return true;
	if (!forward && may_forward)
		forward = lookup_forward(key->protocol, key->remote_port);
	if (!forward)
		return false;
	*forwarded_port = key->remote_port;
	return route_to_forward(forward, delivery);
}

/* Handles an IP packet from an uplink. A packet that is not for the cloud continues to the node's stack. */
static __always_inline int handle_uplink_ip(struct __sk_buff *ctx, const struct settings *settings,
					    const struct uplink *uplink)
{
	struct evaluation *evaluation = begin_evaluation(ctx, settings, 0);
	if (!evaluation || evaluation->packet.is_malformed)
		return TC_ACT_UNSPEC;
	struct packet *packet = &evaluation->packet;
	struct delivery *delivery = &evaluation->delivery;
	__u32 network = uplink->network;
	enum target target = TARGET_NONE;
	if (packet->kind == KIND_NEIGHBOR)
		return proxy_uplink_ndp(ctx, packet, uplink, false);
	/* Switches also flood frames that are for other hosts. */
	if (ctx->pkt_type != PACKET_HOST)
		return TC_ACT_UNSPEC;
	*delivery = (struct delivery){.from = packet->key.local, .to = packet->key.remote};
	if (!route_to_endpoint(network, delivery, &target)) {
		const struct route *route = lookup_route(network, &delivery->to, packet->is_ipv6);
		if (!route || route->kind != ROUTE_NETWORK ||
		    !route_to_endpoint(route->network, delivery, &target))
			return TC_ACT_UNSPEC;
	}
	/* The node's own address may also be an SNAT address. Take only the replies to guests from it. */
	bool is_for_node = is_local_node_address(&packet->key.remote);
	if (is_for_node && target != TARGET_GATEWAY)
		return TC_ACT_UNSPEC;
	if (packet->fragment != UNFRAGMENTED)
		track_fragment(packet, network);
	if (!is_for_node && punt_early_fragment(ctx, packet))
		return TC_ACT_REDIRECT;
	if (!is_for_node && target == TARGET_GATEWAY && is_ping(packet)) {
		int action = reply_to_ping(ctx, packet);
		bpf_skb_store_bytes(ctx, ETH_ALEN, &uplink->mac, ETH_ALEN, 0);
		return action;
	}
	__be16 forwarded_port = 0;
	if (target == TARGET_GATEWAY && route_to_shared_address(ctx, packet, delivery, &forwarded_port))
		target = TARGET_PORT;
	/* Discard other packets for the cloud's addresses. With IP forwarding, the stack would loop them. */
	if (target != TARGET_PORT)
		return is_for_node ? TC_ACT_UNSPEC : ignore(ctx);
	if (!is_external_source(network, delivery->network, &packet->key.local, packet->is_ipv6))
		return drop(ctx, SPOOFED_ADDRESS);
	if (packet->is_lost_fragment)
		return drop(ctx, LOST_FRAGMENT);
	packet->is_from_uplink = true;
	delivery->is_routed = delivery->network != network;
	delivery->is_translated = needs_translation(packet, delivery);
	int action = forward(ctx, packet, delivery, settings);
	if (forwarded_port)
		bind_forwarded_flow(packet, forwarded_port);
	return action;
}

/* Whether the frame that `prismnet_outside` has just evaluated serves the node's neighbour resolution. */
static __always_inline bool resolves_neighbor(struct __sk_buff *ctx)
{
	__u32 index = 0;
	__be16 operation = 0;
	if (ctx->protocol == bpf_htons(ETH_P_ARP)) {
		bpf_skb_load_bytes(ctx, ETH_HLEN + __builtin_offsetof(struct arp, operation), &operation, 2);
		return operation == bpf_htons(ARP_REPLY);
	}
	const struct evaluation *evaluation = bpf_map_lookup_elem(&scratch, &index);
	if (!evaluation || ctx->protocol != bpf_htons(ETH_P_IPV6) || evaluation->packet.is_malformed ||
	    !is_link_control(&evaluation->packet))
		return false;
	__u8 type = icmp_type(&evaluation->packet);
	return type == NEIGHBOR_SOLICITATION || type == NEIGHBOR_ADVERTISEMENT || type == MLD_QUERY;
}

/* Handles frames from an external network, at the ingress of its uplink. */
SEC("classifier")
int prismnet_outside(struct __sk_buff *ctx)
{
	const struct settings *settings = lookup_settings();
	__u32 interface = ctx->ingress_ifindex;
	const struct uplink *uplink = bpf_map_lookup_elem(&uplinks, &interface);
	if (!settings || !uplink)
		return TC_ACT_UNSPEC;
	if (ctx->vlan_present)
		return uplink->is_private ? TC_ACT_SHOT : TC_ACT_UNSPEC;
	pull_headers(ctx);
	int action = TC_ACT_UNSPEC;
	if (ctx->protocol == bpf_htons(ETH_P_ARP))
		action = proxy_uplink_arp(ctx, uplink);
	else if (is_ip(ctx))
		action = log_if_dropped(ctx, handle_uplink_ip(ctx, settings, uplink));
	return action == TC_ACT_UNSPEC && uplink->is_private && !resolves_neighbor(ctx) ? TC_ACT_SHOT : action;
}

/* Addresses an IPv6 frame to the uplink itself if it is for a port in a routed subnet. Returns whether it is. */
static __always_inline bool turn_to_routed_port(struct __sk_buff *ctx, const struct uplink *uplink)
{
	struct address to;
	return !bpf_skb_load_bytes(ctx, ETH_HLEN + __builtin_offsetof(struct ipv6hdr, daddr), &to, sizeof(to)) &&
	       lookup_routed_port(&to) && set_macs(ctx, &uplink->mac, &uplink->mac);
}

/*
 * Handles the node's own frames, at the egress of an uplink.
 *
 * A switch never sends a frame back out of its ingress port, so the node could not reach the cloud's
 * addresses on the same node. The program resolves them to the uplink's own MAC address, and hairpins frames
 * for that address to the uplink's ingress. It does the same with the node's packets for a routed subnet,
 * which the provider's router need not send back.
 *
 * If the uplink has no IPv4 address, the kernel sends ARP requests from an address of another interface,
 * which routers ignore. The program turns them into ARP probes from 0.0.0.0, which routers answer.
 */
SEC("classifier")
int prismnet_asking(struct __sk_buff *ctx)
{
	__u32 interface = ctx->ifindex;
	const struct uplink *uplink = bpf_map_lookup_elem(&uplinks, &interface);
	const struct settings *settings = lookup_settings();
	struct frame frame = frame_of(ctx);
	const struct ethhdr *ethernet = HEADER_AT(&frame, 0, struct ethhdr);
	if (!uplink || !settings || !ethernet || uplink->network == NAT_NETWORK || ctx->vlan_present)
		return TC_ACT_UNSPEC;
	bool is_hairpin = mac_equal(&uplink->mac, ethernet->h_dest);
	if (ctx->protocol == bpf_htons(ETH_P_ARP)) {
		struct arp *arp = HEADER_AT(&frame, ETH_HLEN, struct arp);
		__be32 sender_ip;
		__be32 target_ip;
		if (!arp)
			return TC_ACT_UNSPEC;
		__builtin_memcpy(&sender_ip, arp->sender_ip, sizeof(sender_ip));
		__builtin_memcpy(&target_ip, arp->target_ip, sizeof(target_ip));
		if (uplink->has_ipv4)
			is_hairpin = proxy_uplink_arp(ctx, uplink) == TC_ACT_REDIRECT;
		else if (arp->operation == bpf_htons(ARP_REQUEST) && sender_ip != target_ip)
			__builtin_memset(arp->sender_ip, 0, sizeof(arp->sender_ip));
	} else if (ctx->protocol == bpf_htons(ETH_P_IPV6) && (is_hairpin || ethernet->h_dest[0] & 1)) {
		const struct evaluation *evaluation = begin_evaluation(ctx, settings, 0);
		if (evaluation && !evaluation->packet.is_malformed &&
		    evaluation->packet.kind == KIND_NEIGHBOR)
			is_hairpin = proxy_uplink_ndp(ctx, &evaluation->packet, uplink, true) == TC_ACT_REDIRECT;
	} else if (ctx->protocol == bpf_htons(ETH_P_IPV6) && uplink->network == ROUTED_NETWORK &&
		   !ctx->ingress_ifindex) {
		is_hairpin = turn_to_routed_port(ctx, uplink);
	}
	return is_hairpin ? bpf_redirect(interface, BPF_F_INGRESS) : TC_ACT_UNSPEC;
}

/* Parses a packet at the node's end of a load balancer's port. Returns NULL unless it is valid IPv4. */
static __always_inline struct evaluation *begin_vip_evaluation(struct __sk_buff *ctx)
{
	const struct settings *settings = lookup_settings();
	pull_headers(ctx);
	struct evaluation *evaluation =
		settings && ctx->protocol == bpf_htons(ETH_P_IP) ? begin_evaluation(ctx, settings, 0) : NULL;
	if (!evaluation || evaluation->packet.is_malformed)
		return NULL;
	evaluation->delivery = (struct delivery){
		.from = evaluation->packet.key.local,
		.to = evaluation->packet.key.remote,
	};
	return evaluation;
}

/* Translates the VIP to its alias in packets to a load balancer, at the ingress of the node's end. */
SEC("classifier")
int prismnet_to_vip(struct __sk_buff *ctx)
{
	struct evaluation *evaluation = begin_vip_evaluation(ctx);
	if (!evaluation)
		return TC_ACT_SHOT;
	struct packet *packet = &evaluation->packet;
	if (is_ping(packet)) {
		struct mac vip_mac;
		bpf_skb_load_bytes(ctx, 0, &vip_mac, ETH_ALEN);
		int action = reply_to_ping(ctx, packet);
		bpf_skb_store_bytes(ctx, ETH_ALEN, &vip_mac, ETH_ALEN, 0);
		return action;
	}
	evaluation->delivery.to = vip_alias(ctx);
	if (!translate(ctx, packet, &evaluation->delivery))
		return drop(ctx, FAILED);
	/* The only ICMP error that a listener needs is the one for path MTU discovery. */
	if (packet->fragment == LATER_FRAGMENT ||
	    (packet->kind == KIND_ICMP_ERROR &&
	     packet->service == bpf_htons(DESTINATION_UNREACHABLE << 8 | FRAGMENTATION_NEEDED)))
		return TC_ACT_OK;
	return is_for_listener(ctx, &packet->key) ? TC_ACT_OK : drop(ctx, NO_RECEIVER);
}

/* Translates the alias back to the VIP in a load balancer's replies, at the egress of the node's end. */
SEC("classifier")
int prismnet_from_vip(struct __sk_buff *ctx)
{
	struct evaluation *evaluation = begin_vip_evaluation(ctx);
	/* The VIP is the last four bytes of the source MAC address. */
	if (!evaluation ||
	    bpf_skb_load_bytes(ctx, ETH_ALEN + 2, &evaluation->delivery.from.words[3], sizeof(__be32)))
		return TC_ACT_SHOT;
	return translate(ctx, &evaluation->packet, &evaluation->delivery) ? TC_ACT_OK : TC_ACT_SHOT;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
