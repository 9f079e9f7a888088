/* SPDX-License-Identifier: Apache-2.0 */
/*
 * What becomes of packets in PrismNET's networks.
 *
 * A packet of a known flow takes one look at `flows` for its sender, and one for its receiver if that is here as well: there is what was decided
 * about it. All else is decided by the tables, in the order of `prismnet_fabric::Fabric::judge`, and then remembered. It is decided anew when the
 * tables have changed.
 *
 * Timers of the kernel are only for programs with a licence that goes with the GPL. So the object has two; its sources have the project's.
 */
#include "decide.h"
#include "vip.h"

/* Gives a packet to a port here, if that lets it in. From here on, the packet's flow is that of the receiver. */
static __always_inline int give(struct __sk_buff *ctx, struct packet *packet, const struct way *way)
{
	turn(&packet->key, way->interface);
	struct flow *flow = flow_of(packet);
	if (flow && flow->epoch == packet->epoch && !packet->is_trial) {
		watch(flow, packet, false);
	} else {
		enum reason reason = admit(ctx, packet);
		if (reason != PASSES)
			return drop(ctx, reason);
	}
	return within_bandwidth(ctx, way->interface, false) ? deliver(ctx, way) : ignore(ctx);
}

/* Whether a packet is larger than a network takes. Of one that is cut later, each part counts. */
static __always_inline bool is_too_large(const struct __sk_buff *ctx, const struct packet *packet, __u32 mtu)
{
	if (packet->bytes <= mtu)
		return false;
	__u32 headers = packet->transport - ETH_HLEN + (packet->key.protocol == IPPROTO_TCP ? packet->tcp_bytes : sizeof(struct udphdr));
	return !ctx->gso_size || headers + ctx->gso_size > mtu;
}

/* Whether a frame is from an address to a single one. */
static __always_inline bool is_from(const struct __sk_buff *ctx, const struct mac *mac)
{
	struct frame frame = frame_of(ctx);
	const struct ethhdr *ethernet = AT(&frame, 0, struct ethhdr);
	return ethernet && is_same_mac(mac, ethernet->h_source) && !(ethernet->h_dest[0] & 1);
}

/* How many packets one is that is cut later. */
static __always_inline void count_parts(const struct __sk_buff *ctx, struct packet *packet)
{
	__u32 headers = packet->transport - ETH_HLEN + (packet->key.protocol == IPPROTO_TCP ? packet->tcp_bytes : sizeof(struct udphdr));
	packet->parts = 1;
	packet->parts_bytes = packet->bytes;
	if (!ctx->gso_size || packet->bytes <= headers)
		return;
	packet->parts = (packet->bytes - headers + ctx->gso_size - 1) / ctx->gso_size;
	packet->parts_bytes += (packet->parts - 1) * headers;
}

/* Begins with a packet. NULL: there is nothing to do it with. */
static __always_inline struct work *begin(struct __sk_buff *ctx, const struct settings *settings, __u32 interface)
{
	__u32 place = is_trial(ctx);
	struct work *work = bpf_map_lookup_elem(&works, &place);
	if (!work)
		return NULL;
	__builtin_memset(&work->packet, 0, sizeof(work->packet));
	work->packet.key.interface = interface;
	work->packet.tick = ticks();
	work->packet.epoch = settings->epoch;
	work->packet.is_trial = place;
	if (ctx->mark == REINJECTED) {
		work->packet.is_reinjected = true;
		ctx->mark = 0;
	}
	read_packet(ctx, &work->packet);
	count_parts(ctx, &work->packet);
	return work;
}

/* Has a packet go its way. */
static __always_inline int go(struct __sk_buff *ctx, struct packet *packet, const struct way *way, const struct settings *settings)
{
	if (way->is_routed && packet->hops <= 1)
		return refuse(ctx, packet, HOPS_EXCEEDED, 0);
	if (is_too_large(ctx, packet, way->mtu))
		return fragment(ctx, packet, way->mtu) ? TC_ACT_REDIRECT : refuse(ctx, packet, TOO_LARGE, way->mtu);
	if (way->is_routed)
		take_hop(ctx, packet->is_ipv6);
	if (way->is_translated && !translate(ctx, packet, way))
		return drop(ctx, FAILED);
	if (way->is_outside)
		return release(ctx, way);
	return way->interface ? give(ctx, packet, way) : carry(ctx, way, settings->overlay);
}

/* Has it written down if a packet was refused, and so all that is known of it. */
static __always_inline int conclude(struct __sk_buff *ctx, int action)
{
	__u32 place = is_trial(ctx), interface = ctx->ingress_ifindex;
	if (action == TC_ACT_UNSPEC || ctx->cb[0] != DROPPED)
		return action;
	const struct work *work = bpf_map_lookup_elem(&works, &place);
	if (work)
		note_refusal(&work->packet, ctx->cb[1], work->packet.key.interface == interface);
	return action;
}

/* Takes a packet from a guest. */
static __always_inline int send(struct __sk_buff *ctx, const struct settings *settings)
{
	struct work *work = begin(ctx, settings, ctx->ingress_ifindex);
	if (!work)
		return drop(ctx, FAILED);
	struct packet *packet = &work->packet;
	const struct way *way;
	if (packet->part != WHOLE && !packet->is_malformed)
		follow(packet, 0);
	if (delay(ctx, packet))
		return TC_ACT_REDIRECT;
	struct flow *flow = flow_of(packet);
	if (flow && flow->way_epoch == packet->epoch && is_from(ctx, &flow->mac) && !packet->is_trial) {
		way = &flow->way;
		watch(flow, packet, true);
	} else {
		int action = decide(ctx, packet, &work->way, settings->services);
		if (action != UNDECIDED)
			return action;
		way = &work->way;
	}
	return go(ctx, packet, way, settings);
}

/* For what guests send: at the machine's end of their interfaces. */
SEC("classifier")
int prismnet_guest(struct __sk_buff *ctx)
{
	const struct settings *settings = here();
	__u32 interface = ctx->ingress_ifindex;
	if (!settings)
		return drop(ctx, FAILED);
	if (!within_bandwidth(ctx, interface, true))
		return ignore(ctx);
	/* The kernel takes a tag out of the frame, which then looks as if it had none. */
	if (ctx->vlan_present)
		return drop(ctx, TAGGED);
	gather(ctx);
	if (is_ip(ctx))
		return conclude(ctx, send(ctx, settings));
	if (ctx->protocol == bpf_htons(ETH_P_ARP))
		return hear_arp(ctx);
	if (ctx->protocol == bpf_htons(ETH_P_8021Q) || ctx->protocol == bpf_htons(ETH_P_8021AD))
		return drop(ctx, TAGGED);
	return drop(ctx, bpf_map_lookup_elem(&ports, &interface) ? NO_IP : NO_PORT);
}

/*
 * From which machine a packet comes, and for which network. Test runs have no tunnel. They are told by where they seem to run: a packet that is
 * received has the same interface twice. They say both in the frame's control block.
 */
static __always_inline bool read_tunnel(const struct __sk_buff *ctx, __u32 *network, struct address *machine)
{
	struct bpf_tunnel_key key = {};
	if (ctx->ifindex != ctx->ingress_ifindex) {
		*network = ctx->cb[0];
		*machine = (struct address){{ctx->cb[1], ctx->cb[2], ctx->cb[3], ctx->cb[4]}};
		return true;
	}
	if (!bpf_skb_get_tunnel_key((void *)ctx, &key, sizeof(key), 0)) {
		*machine = mapped(bpf_htonl(key.remote_ipv4));
	} else if (!bpf_skb_get_tunnel_key((void *)ctx, &key, sizeof(key), BPF_F_TUNINFO_IPV6)) {
		for (int word = 0; word < 4; word++)
			machine->words[word] = key.remote_ipv6[word];
	} else {
		return false;
	}
	*network = key.tunnel_id;
	return true;
}

/* Takes a packet from another machine, where its sender was looked at. */
static __always_inline int receive(struct __sk_buff *ctx, const struct settings *settings, __u32 network)
{
	struct work *work = begin(ctx, settings, 0);
	if (!work)
		return drop(ctx, FAILED);
	struct packet *packet = &work->packet;
	struct way *way = &work->way;
	if (packet->is_malformed)
		return drop(ctx, MALFORMED);
	if (packet->part != WHOLE)
		follow(packet, network);
	if (packet->is_lost)
		return drop(ctx, LOST_FRAGMENT);
	*way = (struct way){.from = packet->key.local, .to = packet->key.remote};
	enum place place = find_next_hop(ctx, packet, network, way) ? AT_PORT : find(network, way, packet->is_ipv6);
	if (place == AT_GATEWAY && find_asker(ctx, packet, way, true)) {
		place = AT_PORT;
		if (!way->interface && way->network == network && packet->hops > 1) {
			take_hop(ctx, packet->is_ipv6);
			return carry(ctx, way, settings->overlay);
		}
	}
	/* What is not for a port here has come too far: it was sent by tables that are older than ours, or newer. */
	if (place != AT_PORT || !way->interface)
		return drop(ctx, NO_RECEIVER);
	note_step(packet, RECEIVER, way->network, way);
	if (is_translated(packet, way) && !translate(ctx, packet, way))
		return drop(ctx, FAILED);
	return give(ctx, packet, way);
}

/* For what other machines send: at the device for VXLAN. */
SEC("classifier")
int prismnet_overlay(struct __sk_buff *ctx)
{
	const struct settings *settings = here();
	struct address machine = {};
	__u32 network = 0;
	if (!settings)
		return drop(ctx, FAILED);
	if (!read_tunnel(ctx, &network, &machine) || !bpf_map_lookup_elem(&machines, &machine))
		return drop(ctx, STRANGER);
	if (ctx->vlan_present)
		return drop(ctx, TAGGED);
	if (!network && ctx->protocol == bpf_htons(PROBE))
		return receive_probe(ctx, settings, &machine);
	if (!is_ip(ctx))
		return drop(ctx, NO_IP);
	gather(ctx);
	return conclude(ctx, receive(ctx, settings, network));
}

/* For what the network's services answer: at the machine's end of their link. */
SEC("classifier")
int prismnet_services(struct __sk_buff *ctx)
{
	gather(ctx);
	if (ctx->protocol == bpf_htons(ETH_P_ARP))
		return answer_services(ctx);
	if (ctx->protocol == bpf_htons(SLOW_PATH))
		return reinject(ctx);
	const struct settings *settings = here();
	if (settings && ctx->protocol == bpf_htons(PROBE))
		return send_probe(ctx, settings);
	struct work *work = is_ip(ctx) && settings ? begin(ctx, settings, 0) : NULL;
	if (!work || work->packet.is_malformed)
		return ignore(ctx);
	if (work->packet.content == NEIGHBOR && work->packet.service == bpf_htons(NEIGHBOR_SOLICITATION << 8))
		return answer_services_6(ctx, &work->packet);
	return give_answer(ctx, &work->packet);
}

/* Takes a packet from outside. What is for nobody here, the machine's own stack gets, as if there were no program. */
static __always_inline int let_in(struct __sk_buff *ctx, const struct settings *settings, const struct uplink *uplink)
{
	struct work *work = begin(ctx, settings, 0);
	if (!work || work->packet.is_malformed)
		return TC_ACT_UNSPEC;
	struct packet *packet = &work->packet;
	struct way *way = &work->way;
	__u32 network = uplink->network;
	enum place place = NOWHERE;
	if (packet->content == NEIGHBOR)
		return answer_outside_6(ctx, packet, uplink);
	/* Switches also send what is for other machines. */
	if (ctx->pkt_type != PACKET_HOST)
		return TC_ACT_UNSPEC;
	*way = (struct way){.from = packet->key.local, .to = packet->key.remote};
	if (!arrive(network, way, &place)) {
		const struct route *route = route_to(network, &way->to, packet->is_ipv6);
		if (!route || route->kind != TO_NETWORK || !arrive(route->network, way, &place))
			return TC_ACT_UNSPEC;
	}
	/* Of the node's own address, only answers to guests that share it are taken. */
	bool is_nodes = is_node_address(&packet->key.remote);
	if (is_nodes && place != AT_GATEWAY)
		return TC_ACT_UNSPEC;
	if (packet->part != WHOLE)
		follow(packet, network);
	if (!is_nodes && delay(ctx, packet))
		return TC_ACT_REDIRECT;
	if (!is_nodes && place == AT_GATEWAY && is_ping(packet)) {
		int action = answer_ping(ctx, packet);
		bpf_skb_store_bytes(ctx, ETH_ALEN, &uplink->mac, ETH_ALEN, 0);
		return action;
	}
	if (place == AT_GATEWAY && !packet->is_lost && find_asker(ctx, packet, way, false))
		place = AT_PORT;
	/* A node that forwards packets would send these back here. */
	if (place != AT_PORT)
		return is_nodes ? TC_ACT_UNSPEC : ignore(ctx);
	if (!is_stranger(network, way->network, &packet->key.local, packet->is_ipv6))
		return drop(ctx, SPOOFED_ADDRESS);
	if (packet->is_lost)
		return drop(ctx, LOST_FRAGMENT);
	packet->is_from_uplink = true;
	way->is_routed = way->network != network;
	way->is_translated = is_translated(packet, way);
	return go(ctx, packet, way, settings);
}

/* For what comes from outside: at an interface of an external network. */
SEC("classifier")
int prismnet_outside(struct __sk_buff *ctx)
{
	const struct settings *settings = here();
	__u32 interface = ctx->ingress_ifindex;
	const struct uplink *uplink = bpf_map_lookup_elem(&uplinks, &interface);
	if (!settings || !uplink || ctx->vlan_present)
		return TC_ACT_UNSPEC;
	gather(ctx);
	if (ctx->protocol == bpf_htons(ETH_P_ARP))
		return answer_outside(ctx, uplink);
	return is_ip(ctx) ? conclude(ctx, let_in(ctx, settings, uplink)) : TC_ACT_UNSPEC;
}

/*
 * For what the machine itself sends by an interface of an external network. No switch sends a frame back where it came from, so addresses that are
 * here are answered with the interface's own MAC address, and frames for that arrive at once.
 *
 * If the interface has no IPv4 address, the machine asks for neighbours with any other one of its own. Routers do not answer that, but they do answer
 * who has no address yet.
 */
SEC("classifier")
int prismnet_asking(struct __sk_buff *ctx)
{
	__u32 interface = ctx->ifindex;
	const struct uplink *uplink = bpf_map_lookup_elem(&uplinks, &interface);
	const struct settings *settings = here();
	struct frame frame = frame_of(ctx);
	const struct ethhdr *ethernet = AT(&frame, 0, struct ethhdr);
	if (!uplink || !settings || !ethernet || uplink->network == NAT_NETWORK || ctx->vlan_present)
		return TC_ACT_UNSPEC;
	bool is_back = is_same_mac(&uplink->mac, ethernet->h_dest);
	if (ctx->protocol == bpf_htons(ETH_P_ARP)) {
		struct arp *arp = AT(&frame, ETH_HLEN, struct arp);
		__be32 asker, target;
		if (!arp)
			return TC_ACT_UNSPEC;
		__builtin_memcpy(&asker, arp->from, sizeof(asker));
		__builtin_memcpy(&target, arp->to, sizeof(target));
		if (uplink->has_ipv4)
			is_back = answer_outside(ctx, uplink) == TC_ACT_REDIRECT;
		else if (arp->operation == bpf_htons(ARP_QUESTION) && asker != target)
			__builtin_memset(arp->from, 0, sizeof(arp->from));
	} else if (ctx->protocol == bpf_htons(ETH_P_IPV6) && (is_back || ethernet->h_dest[0] & 1)) {
		const struct work *work = begin(ctx, settings, 0);
		if (work && !work->packet.is_malformed && work->packet.content == NEIGHBOR)
			is_back = answer_outside_6(ctx, &work->packet, uplink) == TC_ACT_REDIRECT;
	}
	return is_back ? bpf_redirect(interface, BPF_F_INGRESS) : TC_ACT_UNSPEC;
}

/* Begins with a packet at the node's end of a load balancer's port. */
static __always_inline struct work *begin_at_vip(struct __sk_buff *ctx)
{
	const struct settings *settings = here();
	gather(ctx);
	struct work *work = settings && ctx->protocol == bpf_htons(ETH_P_IP) ? begin(ctx, settings, 0) : NULL;
	if (!work || work->packet.is_malformed)
		return NULL;
	work->way = (struct way){.from = work->packet.key.local, .to = work->packet.key.remote};
	return work;
}

/* For what guests send to a load balancer. */
SEC("classifier")
int prismnet_to_vip(struct __sk_buff *ctx)
{
	struct work *work = begin_at_vip(ctx);
	if (!work)
		return TC_ACT_SHOT;
	struct packet *packet = &work->packet;
	if (is_ping(packet)) {
		struct mac own;
		bpf_skb_load_bytes(ctx, 0, &own, ETH_ALEN);
		int action = answer_ping(ctx, packet);
		bpf_skb_store_bytes(ctx, ETH_ALEN, &own, ETH_ALEN, 0);
		return action;
	}
	work->way.to = alias_of(ctx);
	if (!translate(ctx, packet, &work->way))
		return drop(ctx, FAILED);
	/* Of errors, only that a packet was too large matters to a listener. */
	if (packet->part == LATER || (packet->content == ERROR && packet->service == bpf_htons(3 << 8 | 4)))
		return TC_ACT_OK;
	return is_for_listener(ctx, &packet->key) ? TC_ACT_OK : drop(ctx, NO_RECEIVER);
}

/* For what it answers. */
SEC("classifier")
int prismnet_from_vip(struct __sk_buff *ctx)
{
	struct work *work = begin_at_vip(ctx);
	if (!work || bpf_skb_load_bytes(ctx, ETH_ALEN + 2, &work->way.from.words[3], sizeof(__be32)))
		return TC_ACT_SHOT;
	return translate(ctx, &work->packet, &work->way) ? TC_ACT_OK : TC_ACT_SHOT;
}

char LICENSE[] SEC("license") = "Dual BSD/GPL";
