// The routes of a listener, which the API calls L7 policies.

import { lb, nameLookup, nameOf } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { fromEnum } from "../../lib/format.js";
import { deletion } from "../../ui/dialog.js";
import { liveTable } from "../../ui/table.js";
import { mono } from "../../ui/widgets.js";
import { rewriteFields, rewriteFlags, rewriteSpec, rewriteSummary } from "./rewrite.js";

const TARGETS = {
  POLICY_ACTION_REDIRECT_TO_POOL: "Send to pools",
  POLICY_ACTION_REDIRECT_PREFIX: "Redirect, keeping the path",
  POLICY_ACTION_REDIRECT_TO_URL: "Redirect to one URL",
  POLICY_ACTION_REJECT: "Reject",
};

/** @param {Values} input */
const isToPools = ({ action }) => action === "POLICY_ACTION_REDIRECT_TO_POOL";
/** @param {Values} input */
const isRedirect = ({ action }) => /PREFIX|URL/.test(action);

/** @param {Lb.PolicyRule} rule */
const condition = ({ invert, type, key, compare_type, value }) =>
  [invert && "not", fromEnum(type, "RULE_TYPE"), key, fromEnum(compare_type, "COMPARE_TYPE"), value].filter(Boolean).join(" ");

/** @type {(route?: Lb.Policy) => Field[]} */
function conditionFields(route) {
  const rules = route?.rules ?? [];
  const path = rules.find((rule) => condition(rule).startsWith("path starts-with "));
  const host = rules.find((rule) => condition(rule).startsWith("host-name equal-to "));
  // Other conditions come from the CLI or the API, and are kept as they are.
  if (route && (!path || rules.some((rule) => rule !== path && rule !== host))) return [];
  return [
    { name: "path", label: "Path starts with", value: path?.value ?? "/", required: true },
    { name: "host", label: "Host", value: host?.value, hint: "Empty: any." },
  ];
}

/** @type {(listener: Lb.Listener, pools: Lb.Pool[], route?: Lb.Policy) => Field[]} */
function targetFields(listener, pools, route) {
  const weights = new Map(route?.weighted_pools.map(({ pool, weight }) => [pool, weight]));
  if (!weights.size) weights.set(route?.redirect_pool_id || listener.default_pool_id, 100);
  return [
    { name: "action", label: "Action", value: route?.action, options: Object.entries(TARGETS) },
    ...pools.map((pool, index) => ({
      name: `weight${index}`,
      label: `Weight of ${nameOf(pool)}`,
      type: /** @type {const} */ ("number"),
      value: weights.get(pool.id) ?? 0,
      when: isToPools,
    })),
    {
      name: "url",
      label: "URL",
      value: route?.redirect_url || route?.redirect_prefix,
      required: true,
      hint: "{host} stands for the requested host, as in https://{host}.",
      apiNames: ["redirect_url", "redirect_prefix"],
      when: isRedirect,
    },
    {
      name: "code",
      label: "Status",
      value: `${route?.redirect_http_code || 302}`,
      options: ["301", "302", "303", "307", "308"],
      when: isRedirect,
    },
    { name: "position", label: "Position", type: "number", value: route?.position, hint: "Default: last.", advanced: true },
    ...rewriteFields(route?.rewrite).map((field) => ({ ...field, when: isToPools })),
  ];
}

/**
 * Without a route, the form adds one.
 * @type {(listener: Lb.Listener, pools: Lb.Pool[], route?: Lb.Policy) => Action}
 */
function routeForm(listener, pools, route) {
  /** @param {Values} input */
  const split = (input) =>
    pools.map((pool, index) => ({ pool: nameOf(pool), weight: input[`weight${index}`] })).filter(({ weight }) => weight);
  /** @param {Values} input */
  const urls = ({ action, url }) => (action === "POLICY_ACTION_REDIRECT_PREFIX" ? { prefix: url } : { url });
  const clearsRewrite = Boolean(route?.rewrite);
  return {
    label: route ? "Edit route" : "Add route",
    subject: route ? `route ${route.position} of ${nameOf(listener)}` : nameOf(listener),
    text: "Rejections are checked first, then redirects, then routes to pools.",
    fields: [...conditionFields(route), ...targetFields(listener, pools, route)],
    command: (input) =>
      photon(route ? "lb policy update" : "lb policy create", [nameOf(listener), route?.id], {
        if: [input.path && `path starts with ${input.path}`, input.host && `host = ${input.host}`].filter(Boolean),
        split: split(input)
          .map(({ pool, weight }) => `${pool}=${weight}`)
          .join(),
        "to-prefix": urls(input).prefix,
        "to-url": urls(input).url,
        reject: input.action === "POLICY_ACTION_REJECT",
        code: input.code,
        position: input.position,
        "clear-rewrite": clearsRewrite,
        ...rewriteFlags(input),
      }),
    run(input) {
      /** @type {Lb.Input.PolicyRule[]} */
      const rules = [{ type: "RULE_TYPE_PATH", compare_type: "COMPARE_TYPE_STARTS_WITH", value: input.path }];
      if (input.host) rules.push({ type: "RULE_TYPE_HOST_NAME", compare_type: "COMPARE_TYPE_EQUAL_TO", value: input.host });
      const spec = {
        action: input.action,
        rules: input.path && { rules },
        weighted_pools: split(input),
        redirect_prefix: urls(input).prefix,
        redirect_url: urls(input).url,
        redirect_http_code: input.code && Number(input.code),
        position: input.position,
        clear_rewrite: clearsRewrite,
        rewrite: rewriteSpec(input),
      };
      if (!route) return lb.call("Policies/CreatePolicy", { listener: listener.id, spec });
      return lb.call("Policies/UpdatePolicy", { listener: listener.id, policy: route.id, expected_version: route.version, spec });
    },
  };
}

/** @type {(props: {listener: Lb.Listener, port: string, pools: Lb.Pool[]}) => Content} */
export function Routes({ listener, port, pools }) {
  const name = nameLookup(pools);
  // Without names, the table keeps the order of the positions.
  const load = async () =>
    (await lb.list("Policies/ListPolicies", { listener: listener.id })).map((policy) => ({ ...policy, name: "" }));
  return liveTable(load, {
    noun: "routes",
    heading: `Routes of ${port}`,
    empty: "All requests go to the default pool. Add a route to send some elsewhere.",
    actions: [routeForm(listener, pools)],
    columns: {
      Position: (row) => row.position,
      Conditions: (row) => mono(row.rules.map(condition)),
      Target: (row) =>
        row.weighted_pools.map(({ pool, weight }) => `${name(pool)}=${weight}`).join(", ") ||
        name(row.redirect_pool_id) ||
        row.redirect_url ||
        row.redirect_prefix ||
        "reject",
      Rewrite: rewriteSummary,
    },
    rowActions: (route) => [
      routeForm(listener, pools, route),
      deletion(`route ${route.position}`, photon("lb policy delete", [nameOf(listener), route.id]), () =>
        lb.call("Policies/DeletePolicy", { listener: listener.id, policy: route.id }),
      ),
    ],
  });
}
