// The fixes for a request that is not served. All of them stay within the current project.

import { lb } from "../../lib/api.js";
import { operate } from "../instances/lifecycle.js";
import { NETWORK_FIXES } from "./network.js";

const ENABLED = { admin_state_up: true };

/** @param {string} cidrs */
const allowing = (cidrs) => ({ allowed_cidrs: { cidrs: cidrs.split(",") } });
/** @param {Values} values */
const allowLabel = ({ cidrs }) => `Allow ${cidrs.split(",").at(-1)}`;

/** @type {(verb: "Start" | "Resume") => Fix} */
const power = (verb) => ({
  pattern: `vm ${verb.toLowerCase()} INSTANCE`,
  label: ({ instance }) => `${verb} ${instance}`,
  run: ({ instance }, task) => operate(task, `Instances/${verb}Instance`, { instance }),
});

/** @type {Fix[]} */
export const REQUEST_FIXES = [
  ...NETWORK_FIXES,
  power("Start"),
  power("Resume"),
  {
    pattern: "lb update BALANCER --dns-name NAME",
    label: ({ name }) => `Publish ${name}`,
    run: ({ balancer, name }) =>
      lb.call("LoadBalancers/UpdateLoadBalancer", { load_balancer: balancer, spec: { dns_name: name } }),
  },
  {
    pattern: "lb update BALANCER --state on",
    label: ({ balancer }) => `Enable load balancer ${balancer}`,
    run: ({ balancer }) => lb.call("LoadBalancers/UpdateLoadBalancer", { load_balancer: balancer, spec: ENABLED }),
  },
  {
    pattern: "lb listener update LISTENER --state on",
    label: ({ listener }) => `Enable listener ${listener}`,
    run: ({ listener }) => lb.call("Listeners/UpdateListener", { listener, spec: ENABLED }),
  },
  {
    pattern: "lb listener update LISTENER --allow CIDRS",
    label: allowLabel,
    run: ({ listener, cidrs }) => lb.call("Listeners/UpdateListener", { listener, spec: allowing(cidrs) }),
  },
  {
    pattern: "lb access update LISTENER NAME --allow CIDRS",
    label: allowLabel,
    run: ({ listener, name, cidrs }) => lb.call("AccessRules/UpdateAccessRule", { listener, name, spec: allowing(cidrs) }),
  },
  {
    pattern: "lb policy update LISTENER POLICY --state off",
    label: ({ policy }) => `Disable policy ${policy}`,
    text: () => "All requests that it rejects are then admitted.",
    danger: true,
    run: ({ listener, policy }) => lb.call("Policies/UpdatePolicy", { listener, policy, spec: { admin_state_up: false } }),
  },
  {
    pattern: "lb listener update LISTENER --pool POOL",
    label: ({ listener }) => `Set the pool of ${listener}`,
    fields: [{ name: "pool", label: "Pool", required: true, options: lb.names("Pools/ListPools") }],
    run: ({ listener, pool }) => lb.call("Listeners/UpdateListener", { listener, spec: { default_pool: pool } }),
  },
  {
    pattern: "lb pool update POOL --state on",
    label: ({ pool }) => `Enable pool ${pool}`,
    run: ({ pool }) => lb.call("Pools/UpdatePool", { pool, spec: ENABLED }),
  },
  {
    pattern: "lb member update POOL MEMBER --state on",
    label: ({ member }) => `Enable member ${member}`,
    run: ({ pool, member }) => lb.call("Members/UpdateMember", { pool, member, spec: ENABLED }),
  },
  {
    pattern: "lb member update POOL MEMBER --weight 1",
    label: ({ member }) => `Stop draining ${member}`,
    run: ({ pool, member }) => lb.call("Members/UpdateMember", { pool, member, spec: { weight: 1 } }),
  },
];
