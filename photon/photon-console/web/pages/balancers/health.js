// The health of members, listeners and whole load balancers. Receiving traffic is not health: a pool can fail open.

import { lb } from "../../lib/api.js";
import { fixActions, fixButtons } from "../../ui/fixes.js";
import { useLive } from "../../ui/live.js";
import { badge } from "../../ui/widgets.js";
import { html } from "../../vendor/preact.js";
import { NETWORK_FIXES } from "../fixes/network.js";

/** @typedef {[text: string, tone: Tone]} Health */

/**
 * FiberLB's messages, of which the first match counts. A message that is not known is never shown as healthy.
 * @type {[RegExp, ...Health][]}
 */
const STATES = [
  [/^down:/, "down", "bad"],
  [/^temporarily ejected/, "ejected", "bad"],
  [/^(up|not checked)[^;]*; /, "blocked", "bad"],
  [/^no pool/, "no pool", "bad"],
  [/^draining/, "draining", "warn"],
  [/^this node has not applied/, "pending", "warn"],
  [/^unknown/, "unknown", "warn"],
  [/^(the [a-z ]+ is )?disabled/, "disabled", "neutral"],
  [/^no enabled listener/, "unused", "neutral"],
  [/\(on standby\)$/, "standby", "neutral"],
  [/^not checked/, "not checked", "neutral"],
  [/^up$/, "up", "good"],
  [/^(listening|serving \/metrics)$/, "listening", "good"],
];

/** @type {(finding: Lb.Finding) => Health} */
function healthOf({ gets_traffic, message }) {
  const known = STATES.find(([pattern]) => pattern.test(message));
  if (known) return [known[1], known[2]];
  return gets_traffic ? ["degraded", "warn"] : ["not serving", "bad"];
}

/**
 * A badge for each group of nodes that agree, with the cause and its fix.
 * @type {(findings: Lb.Finding[]) => Content}
 */
export function health(findings) {
  if (!findings.length) return badge("unknown", "warn", "No node reports on it.");
  return findings.map((finding) => {
    const [text, tone] = healthOf(finding);
    const buttons = fixButtons(fixActions(NETWORK_FIXES, finding.fix));
    const message = finding.message.replace(new RegExp(`^${text}(: |$)`), "");
    const nodes = findings.length > 1 && finding.machines.join(", ");
    return html`<div>${badge(text, tone, [nodes, message].filter(Boolean).join(": "))}${buttons}</div>`;
  });
}

/** @type {(finding: Lb.Finding) => boolean} */
const isFailure = (finding) => healthOf(finding)[1] === "bad";
/** @type {(finding: Lb.Finding) => boolean} */
const isWorking = (finding) => finding.gets_traffic && !isFailure(finding);

/**
 * The findings of each pool that a listener uses.
 * @type {(status: Lb.GetLoadBalancerStatusResponse) => Lb.Finding[][]}
 */
function usedPools({ listeners, pools }) {
  const defaults = listeners.map(({ listener }) => listener?.admin_state_up && listener.default_pool_id);
  return pools
    .filter(({ pool, members }) => members.length > 0 || defaults.includes(pool?.id))
    .map(({ members }) => members.flatMap(({ findings }) => findings))
    .filter((findings) => !findings.some((finding) => healthOf(finding)[0] === "unused"));
}

/** @type {(status: Lb.GetLoadBalancerStatusResponse) => Health} */
export function balancerHealth(status) {
  if (!status.load_balancer?.admin_state_up) return ["disabled", "neutral"];
  if (!status.listeners.length) return ["no listeners", "neutral"];
  const listeners = status.listeners.flatMap(({ findings }) => findings);
  const pools = usedPools(status);
  const findings = [...listeners, ...pools.flat()];
  const states = findings.map((finding) => healthOf(finding)[0]);
  const hasFailure = findings.some(isFailure);
  if (states.includes("pending") && !hasFailure) return ["pending", "warn"];
  const deadPools = pools.filter((members) => !members.some(isWorking)).length;
  if (!listeners.some(isWorking) || (deadPools > 0 && deadPools === pools.length)) return ["down", "bad"];
  if (hasFailure || deadPools > 0 || status.problems.length > 0 || states.includes("degraded")) return ["degraded", "warn"];
  if (states.includes("unknown")) return ["unknown", "warn"];
  return states.includes("not checked") ? ["not checked", "neutral"] : ["healthy", "good"];
}

/** @type {(balancer: Lb.LoadBalancer) => Promise<Lb.GetLoadBalancerStatusResponse>} */
export const loadStatus = ({ id, project_id }) =>
  lb.call("LoadBalancers/GetLoadBalancerStatus", { project: project_id, load_balancer: id });

/**
 * Each row loads its own status, so a long list requests only those of its current page.
 * @type {(props: {balancer: Lb.LoadBalancer}) => Content}
 */
export function BalancerHealth({ balancer }) {
  const { data, error } = useLive(() => loadStatus(balancer));
  if (error) return badge("unknown", "warn", error.message);
  return data ? badge(...balancerHealth(data)) : html`<span aria-busy="true">…</span>`;
}
