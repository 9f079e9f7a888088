/* SPDX-License-Identifier: Apache-2.0 */
/* Counts datagrams, and drops them. */
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u64);
} dropped SEC(".maps");

SEC("xdp")
int sink(struct xdp_md *ctx)
{
	const struct ethhdr *ether = (void *)(long)ctx->data;
	const struct iphdr *ip = (void *)(ether + 1);
	if ((void *)(ip + 1) > (void *)(long)ctx->data_end || ether->h_proto != bpf_htons(ETH_P_IP) || ip->protocol != IPPROTO_UDP)
		return XDP_PASS;
	const __u32 first = 0;
	__u64 *so_far = bpf_map_lookup_elem(&dropped, &first);
	if (so_far)
		(*so_far)++;
	return XDP_DROP;
}

char LICENSE[] SEC("license") = "Apache-2.0";
