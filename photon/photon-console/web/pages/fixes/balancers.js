// The fixes for a request that is not served. All of them stay within the current project.

import { lb } from "../../lib/api.js";
import { operate } from "../instances/lifecycle.js";
import { NETWORK_FIXES } from "./network.js";

const ENABLED = { admin_state_up: true };

/** @param {string} cidrs */
const allowing = (cidrs) => ({ allowed_cidrs: { cidrs: cidrs.split(",") } });
/** @param {Values} values */
const allowLabel = ({ cidrs }) => `Allow ${cidrs.split(",").at(-1)}`;

/** @type {Fix[]} */
export const REQUEST_FIXES = [
  ...NETWORK_FIXES,
  {
    kind: "start_instance",
    command: "vm start INSTANCE",
    label: ({ instance }) => `Start ${instance}`,
    run: ({ instance }, task) => operate(task, "Instances/StartInstance", { instance }),
  },
  {
    kind: "resume_instance",
    command: "vm resume INSTANCE",
    label: ({ instance }) => `Resume ${instance}`,
    run: ({ instance }, task) => operate(task, "Instances/ResumeInstance", { instance }),
  },
  {
    kind: "publish_name",
    command: "lb update BALANCER --dns-name NAME",
    label: ({ name }) => `Publish ${name}`,
    run: ({ balancer, name }) =>
      lb.call("LoadBalancers/UpdateLoadBalancer", { load_balancer: balancer, spec: { dns_name: name } }),
  },
  {
    kind: "enable_balancer",
    command: "lb update BALANCER --state on",
    label: ({ balancer }) => `Enable load balancer ${balancer}`,
    run: ({ balancer }) => lb.call("LoadBalancers/UpdateLoadBalancer", { load_balancer: balancer, spec: ENABLED }),
  },
  {
    kind: "enable_listener",
    command: "lb listener update LISTENER --state on",
    label: ({ listener }) => `Enable listener ${listener}`,
    run: ({ listener }) => lb.call("Listeners/UpdateListener", { listener, spec: ENABLED }),
  },
  {
    kind: "set_allowlist",
    command: "lb listener update LISTENER --allow CIDRS",
    label: allowLabel,
    run: ({ listener, cidrs }) => lb.call("Listeners/UpdateListener", { listener, spec: allowing(cidrs) }),
  },
  {
    kind: "set_rule_allowlist",
    command: "lb access update LISTENER NAME --allow CIDRS",
    label: allowLabel,
    run: ({ listener, name, cidrs }) => lb.call("AccessRules/UpdateAccessRule", { listener, name, spec: allowing(cidrs) }),
  },
  {
    kind: "disable_policy",
    command: "lb policy update LISTENER POLICY --state off",
    label: ({ policy }) => `Disable policy ${policy}`,
    text: () => "All requests that it rejects are then admitted.",
    danger: true,
    run: ({ listener, policy }) => lb.call("Policies/UpdatePolicy", { listener, policy, spec: { admin_state_up: false } }),
  },
  {
    kind: "set_pool",
    command: "lb listener update LISTENER --pool POOL",
    label: ({ listener }) => `Set the pool of ${listener}`,
    fields: [{ name: "pool", label: "Pool", required: true, options: lb.names("Pools/ListPools") }],
    run: ({ listener, pool }) => lb.call("Listeners/UpdateListener", { listener, spec: { default_pool: pool } }),
  },
  {
    kind: "enable_pool",
    command: "lb pool update POOL --state on",
    label: ({ pool }) => `Enable pool ${pool}`,
    run: ({ pool }) => lb.call("Pools/UpdatePool", { pool, spec: ENABLED }),
  },
  {
    kind: "remove_member",
    command: "lb member remove POOL MEMBER",
    label: () => "Remove the member",
    run: ({ pool, member }) => lb.call("Members/DeleteMember", { pool, member }),
  },
  {
    kind: "enable_member",
    command: "lb member update POOL MEMBER --state on",
    label: ({ member }) => `Enable member ${member}`,
    run: ({ pool, member }) => lb.call("Members/UpdateMember", { pool, member, spec: ENABLED }),
  },
  {
    kind: "stop_draining",
    command: "lb member update POOL MEMBER --weight 1",
    label: ({ member }) => `Stop draining ${member}`,
    run: ({ pool, member }) => lb.call("Members/UpdateMember", { pool, member, spec: { weight: 1 } }),
  },
];
