/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The addresses that a guest on a LAN may use.
 *
 * It gets an IPv4 address from a DHCP acknowledgement, and IPv6 addresses by being their first user
 * (RFC 6620). The program learns both itself, so that guests need neither the process nor the database. Only
 * an address that another port has published needs them: user space decides whether that port yields it.
 */
#pragma once

#include "flows.h"
#include "lan_maps.h"
#include "port_security.h"
#include "services.h"

/* How long an address stays published after its last use, in ticks. */
#define IPV4_IDLE_TICKS 3600
#define IPV6_IDLE_TICKS (24 * 3600)
/* How long a neighbour keeps its address. Routers advertise at least every 600 s by default (RFC 4861). */
#define NEIGHBOR_TICKS 900

static __always_inline bool is_reserved(const struct address *address)
{
	return bpf_map_lookup_elem(&lan_reserved, address);
}

/* Also excludes the unspecified address and those that embed an IPv4 address. */
static __always_inline bool is_ipv6_unicast(const struct address *address)
{
	return address->words[0] && !is_multicast_or_broadcast(address, true);
}

/* Whether a port other than the local one at `interface` has published the address. */
static __always_inline bool is_held_by_other(const struct endpoint_key *key, __u32 interface)
{
	const struct endpoint *endpoint = bpf_map_lookup_elem(&endpoints, key);
	return endpoint && endpoint->interface != interface;
}

static __noinline void note_neighbor(__u32 network, const struct address *address, const struct mac *mac)
{
	struct endpoint_key key = {network, *address};
	struct neighbor neighbor = {.tick = current_tick(), .mac = *mac};
	if (!is_zero(address))
		bpf_map_update_elem(&lan_neighbors, &key, &neighbor, BPF_ANY);
}

static __noinline void note_use(__u32 interface, const struct address *address)
{
	struct endpoint_key key = {interface, *address};
	__u32 tick = current_tick();
	__u32 *last_tick = bpf_map_lookup_elem(&lan_uses, &key);
	if (!last_tick)
		bpf_map_update_elem(&lan_uses, &key, &tick, BPF_ANY);
	else if (*last_tick != tick)
		*last_tick = tick;
}

/* Notes an address that a guest shows as its own in ARP or neighbour discovery. */
static __noinline void note_claim(__u32 interface, const struct address *address, bool is_ipv6, bool is_allowed)
{
	struct evidence *evidence = bpf_map_lookup_elem(&lan_evidence, &interface);
	if (!evidence)
		return;
	const struct sighting sighting = {*address, current_tick()};
	if (is_ipv6) {
		if (!is_allowed)
			evidence->refused[1] = sighting;
	} else if (is_allowed) {
		evidence->latest = sighting;
		note_use(interface, address);
	} else {
		evidence->refused[0] = sighting;
	}
}

/* Returns the expiry of the guest's acknowledgement of an address, or 0 if it has none. */
static __noinline __u32 acknowledged_until(__u32 interface, const struct address *address, bool is_ipv6)
{
	const struct evidence *evidence = bpf_map_lookup_elem(&lan_evidence, &interface);
	if (!evidence)
		return 0;
	const struct lease *lease = &evidence->acknowledged[is_ipv6 & 1];
	return address_equal(&lease->address, address) && lease->expiry > current_tick() ? lease->expiry : 0;
}

/* Returns the IPv6 slot that has the address, or else the one that expires first. */
static __noinline __u32 select_slot(const struct leases *held, const struct address *address)
{
	__u32 oldest = 1;
	__u32 oldest_expiry = -1;
	for (__u32 slot = 1; slot < LEASE_SLOTS; slot++) {
		if (address_equal(&held->slots[slot].address, address))
			return slot;
		if (held->slots[slot].expiry < oldest_expiry) {
			oldest = slot;
			oldest_expiry = held->slots[slot].expiry;
		}
	}
	return oldest;
}

/* Whether the guest has an address from the LAN, or can take it. Postpones the address's expiry. */
static __noinline bool use_lease(const struct port *port, __u32 interface, const struct address *address,
				 bool is_ipv6)
{
	struct leases *held = bpf_map_lookup_elem(&leases, &interface);
	struct endpoint_key key = {port->network, *address};
	__u32 tick = current_tick();
	if (!held || is_held_by_other(&key, interface))
		return false;
	if (!is_ipv6) {
		if (!address_equal(&held->slots[0].address, address)) {
			__u32 expiry = acknowledged_until(interface, address, false);
			if (!expiry)
				return false;
			held->slots[0] = (struct lease){*address, expiry};
		}
		if (held->slots[0].expiry < tick + IPV4_IDLE_TICKS)
			held->slots[0].expiry = tick + IPV4_IDLE_TICKS;
		return true;
	}
	if (!is_ipv6_unicast(address))
		return false;
	__u32 slot = select_slot(held, address);
	if (slot >= LEASE_SLOTS)
		return false;
	struct lease *lease = &held->slots[slot];
	bool is_known = address_equal(&lease->address, address);
	const struct neighbor *user = bpf_map_lookup_elem(&lan_neighbors, &key);
	bool is_taken = user && tick - user->tick < NEIGHBOR_TICKS && !mac_equal(&user->mac, &port->mac);
	if (is_taken && !acknowledged_until(interface, address, true)) {
		if (is_known)
			*lease = (struct lease){};
		return false;
	}
	if (!is_known) {
		/* A guest that keeps changing its address must not evict other neighbours. */
		key.address = lease->address;
		user = bpf_map_lookup_elem(&lan_neighbors, &key);
		if (user && mac_equal(&user->mac, &port->mac))
			bpf_map_delete_elem(&lan_neighbors, &key);
		lease->address = *address;
	}
	lease->expiry = tick + IPV6_IDLE_TICKS;
	note_neighbor(port->network, address, &port->mac);
	return true;
}

/* Whether a guest may use this pair of source MAC and IP address. No port may use one of the cloud's. */
static __noinline bool may_use_on_lan(const struct port *port, __u32 interface, const struct mac *mac,
				      const struct address *address, bool is_ipv6)
{
	if (is_reserved(address))
		return false;
	if (mac_equal(&port->mac, mac) && use_lease(port, interface, address, is_ipv6))
		return true;
	return !has_port_security(port) || may_use(port, interface, mac, address, is_ipv6);
}
