/* SPDX-License-Identifier: Apache-2.0 */
/*
 * FiberLB's layer 4 data path, which balances packets before they reach the network stack.
 *
 * A packet of a known flow needs one lookup in `flows`, in either direction. Only a flow's first packet is
 * looked up in `services` and the Maglev table. Packets that the program does not handle continue to the
 * stack, where the user-space proxy listens on the same addresses: those for no service, those of new clients
 * while no member is reachable, and those of the proxy's own connections.
 *
 * The same code is compiled for XDP and, for interfaces without XDP, for TC. `src/attach.rs` finds the two
 * entry points by name.
 */
#include "errors.h"
#include "flows.h"
#include "rewrite.h"

/* The number of leading bytes that TC pulls into the linear part. Later headers may be out of reach. */
#define HEADERS_BYTES 128

/* Completes a later fragment's key with the first fragment's ports. Returns false if they are unknown. */
static __always_inline bool load_fragment_ports(struct packet *packet)
{
	const struct flow_key *key = packet->key;
	struct fragment_key fragment_key = {key->from, key->to, packet->fragment_id, key->protocol};
	const __u32 *ports = bpf_map_lookup_elem(&fragments, &fragment_key);
	if (ports)
		__builtin_memcpy(&packet->key->from_port, ports, sizeof(*ports));
	return ports;
}

/* Stores a first fragment's ports for the later fragments. */
static __always_inline void store_fragment_ports(const struct packet *packet)
{
	const struct flow_key *key = packet->key;
	struct fragment_key fragment_key = {key->from, key->to, packet->fragment_id, key->protocol};
	__u32 ports;
	__builtin_memcpy(&ports, &key->from_port, sizeof(ports));
	bpf_map_update_elem(&fragments, &fragment_key, &ports, BPF_ANY);
}

/* Updates the service's counters and the flow's TCP state. */
static __always_inline void account_packet(struct flow *flow, const struct packet *packet)
{
	__u32 service_slot = flow->service_slot;
	struct counters *service_counters = bpf_map_lookup_elem(&counters, &service_slot);
	if (!service_counters)
		return;
	if (flow->kind == TO_CLIENT) {
		service_counters->sent_packets++;
		service_counters->sent_bytes += packet->payload_bytes;
	} else {
		service_counters->received_packets++;
		service_counters->received_bytes += packet->payload_bytes;
	}
	if (packet->key->protocol == IPPROTO_TCP && packet->fragment != LATER_FRAGMENT)
		update_tcp_state(flow, packet, service_counters);
}

/* Handles an IP packet. `is_ipv6` and `is_xdp` are constants, so each combination is compiled separately. */
static __always_inline int handle_ip(void *ctx, const struct frame *frame, __u32 ip_offset, __u32 interface,
				     bool is_ipv6, bool is_xdp)
{
	const int pass = is_xdp ? XDP_PASS : TC_ACT_UNSPEC;
	const int drop = is_xdp ? XDP_DROP : TC_ACT_SHOT;
	struct flow_key key = {};
	struct packet packet = {.key = &key, .ip_offset = ip_offset, .is_ipv6 = is_ipv6};
	if (!(is_ipv6 ? parse_ipv6(frame, &packet) : parse_ipv4(frame, &packet)))
		return pass;
	struct macs *macs = frame->data;
	if (key.protocol == (is_ipv6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP))
		return forward_error(ctx, frame, &packet, interface, is_xdp);
	if (packet.fragment == LATER_FRAGMENT && !load_fragment_ports(&packet))
		return pass;

	__u32 tick = current_tick();
	struct flow *flow = bpf_map_lookup_elem(&flows, &key);
	if (!flow || must_reselect(flow, &packet, tick)) {
		struct flow *new_flow = create_flow(ctx, &packet, macs, interface, tick);
		if (!new_flow) {
			/* Delete the stale flow, so that the following packets reach the stack too. */
			if (flow && is_for_this_node(macs, interface))
				bpf_map_delete_elem(&flows, &key);
			return pass;
		}
		flow = new_flow;
	}
	if (!macs_equal(macs, &flow->ingress_macs)) {
		if (!is_for_this_node(macs, interface))
			return pass;
		update_return_path(flow, key.protocol, macs, interface);
	}
	if (flow->last_tick != tick)
		flow->last_tick = tick;
	if (packet.fragment == FIRST_FRAGMENT)
		store_fragment_ports(&packet);
	account_packet(flow, &packet);

	if (!decrement_ttl(frame, &packet)) {
		count_verdict(VERDICT_HOPS_EXCEEDED);
		return drop;
	}
	struct hop hop = flow->hop;
	*macs = hop.macs;
	if (flow->kind != DIRECT && !translate(ctx, frame, &packet, flow, is_xdp))
		return drop;
	return transmit(&hop, interface, is_xdp);
}

static __always_inline int handle_frame(void *ctx, const struct frame *frame, __u32 interface, bool is_xdp)
{
	__u32 ip_offset = 0;
	__be16 ether_type = parse_ethernet(frame, &ip_offset);
	if (ether_type == bpf_htons(ETH_P_IP))
		return handle_ip(ctx, frame, ip_offset, interface, false, is_xdp);
	if (ether_type == bpf_htons(ETH_P_IPV6))
		return handle_ip(ctx, frame, ip_offset, interface, true, is_xdp);
	return is_xdp ? XDP_PASS : TC_ACT_UNSPEC;
}

SEC("xdp")
int fiberlb_xdp(struct xdp_md *ctx)
{
	struct frame frame = {(void *)(long)ctx->data, (void *)(long)ctx->data_end};
	frame.bytes = frame.end - frame.data;
	return handle_frame(ctx, &frame, ctx->ingress_ifindex, true);
}

SEC("classifier")
int fiberlb_tc(struct __sk_buff *ctx)
{
	/* Most drivers put the headers in the linear part of the skb, but none has to. */
	if (ctx->data_end - ctx->data < HEADERS_BYTES)
		bpf_skb_pull_data(ctx, ctx->len < HEADERS_BYTES ? ctx->len : HEADERS_BYTES);
	struct frame frame = {(void *)(long)ctx->data, (void *)(long)ctx->data_end, ctx->len};
	return handle_frame(ctx, &frame, ctx->ifindex, false);
}

char LICENSE[] SEC("license") = "Apache-2.0";
