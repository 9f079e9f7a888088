// The access rules of a listener.

import { lb, nameLookup, nameOf } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { deletion } from "../../ui/dialog.js";
import { changedFields, changedFlags, listOf } from "../../ui/edit.js";
import { NAME } from "../../ui/fields.js";
import { liveTable } from "../../ui/table.js";
import { mono } from "../../ui/widgets.js";

/** @param {Values} input */
const isBasic = ({ login }) => login === "basic";
/** @param {Values} input */
const isForward = ({ login }) => login === "forward";

/** @param {Lb.AccessRule} [rule] */
const loginOf = (rule) => (rule?.users.length ? "basic" : rule?.auth_pool_id ? "forward" : "none");

/**
 * @param {"hosts" | "paths" | "except_paths" | "except_methods" | "allowed_cidrs" | "denied_cidrs" | "no_login_cidrs" | "auth_headers"} name
 * @param {string} item The field of the list's message.
 * @param {Lb.AccessRule} [rule]
 */
const list = (name, item, rule) => ({ name, ...listOf(rule?.[name] ?? [], (items) => ({ [item]: items })) });

/** @type {(rule?: Lb.AccessRule) => Setting[]} */
const scopeSettings = (rule) => [
  { ...list("hosts", "hosts", rule), label: "Hosts", flag: "host", hint: "Empty: all." },
  { ...list("paths", "paths", rule), label: "Path prefixes", flag: "path", hint: "Such as /admin. Empty: all." },
  { ...list("except_paths", "paths", rule), label: "Except these paths", flag: "except-path", advanced: true },
  {
    ...list("except_methods", "methods", rule),
    label: "Except these methods",
    flag: "except-method",
    hint: "Such as OPTIONS, for browsers' preflights.",
    advanced: true,
  },
  { ...list("allowed_cidrs", "cidrs", rule), label: "Allowed clients", flag: "allow", hint: "CIDRs. Empty: all." },
  { ...list("denied_cidrs", "cidrs", rule), label: "Denied clients", flag: "deny", hint: "CIDRs.", advanced: true },
];

/** @type {(pools: Lb.Pool[], rule?: Lb.AccessRule) => Setting[]} */
const loginSettings = (pools, rule) => [
  { name: "user_header", label: "Header for the user name", value: rule?.user_header, advanced: true, when: isBasic },
  {
    name: "auth_pool",
    label: "Pool of auth servers",
    flag: "forward-auth",
    value: rule?.auth_pool_id && nameLookup(pools)(rule.auth_pool_id),
    options: pools.map(nameOf),
    // The first pool is the application's, whose 200 would admit every request.
    blank: "Choose a pool",
    required: true,
    when: isForward,
  },
  {
    name: "auth_path",
    label: "Auth path",
    value: rule?.auth_path,
    hint: "For Authelia: /api/authz/forward-auth. Default: /.",
    when: isForward,
  },
  {
    ...list("auth_headers", "names", rule),
    label: "Headers to copy",
    flag: "auth-header",
    hint: "From the auth server to the members, such as Remote-User.",
    when: isForward,
  },
  {
    ...list("no_login_cidrs", "cidrs", rule),
    label: "No login from",
    flag: "no-login-from",
    hint: "CIDRs.",
    advanced: true,
    when: ({ login }) => login !== "none",
  },
];

/**
 * Without a rule, the form adds one.
 * @type {(listener: Lb.Listener, pools: Lb.Pool[], rule?: Lb.AccessRule) => Action}
 */
function ruleForm(listener, pools, rule) {
  const settings = [...scopeSettings(rule), ...loginSettings(pools, rule)];
  const before = loginOf(rule);
  /** @param {Values} input */
  const removed = ({ login }) => ({
    users: before === "basic" && login !== "basic",
    pool: before === "forward" && login !== "forward",
    exemptions: Boolean(rule?.no_login_cidrs.length) && login === "none",
  });
  return {
    label: rule ? "Edit access rule" : "Add access rule",
    subject: rule?.name ?? nameOf(listener),
    text: "A request must pass every rule that covers it.",
    fields: [
      ...(rule ? [] : [NAME]),
      ...scopeSettings(rule),
      {
        name: "login",
        label: "Login",
        value: before,
        options: [
          ["none", "None"],
          ["basic", "Basic auth"],
          ["forward", "Forward auth"],
        ],
      },
      {
        name: "htpasswd",
        label: "htpasswd file",
        type: "file",
        required: before !== "basic",
        hint: "As htpasswd -B writes it. It replaces all users.",
        when: isBasic,
      },
      ...loginSettings(pools, rule),
    ],
    command: (input) =>
      photon(rule ? "lb access update" : "lb access create", [nameOf(listener), rule?.name ?? input.name], {
        // In an array, an empty string is shown, and clears the setting.
        htpasswd: removed(input).users ? [""] : input.htpasswd?.name,
        "forward-auth": removed(input).pool && [""],
        "no-login-from": removed(input).exemptions && [""],
        ...changedFlags(settings, input),
      }),
    async run(input) {
      const { users, pool, exemptions } = removed(input);
      const spec = {
        // An empty text would remove the login, so an empty file is sent as a blank line, which is refused.
        htpasswd: users ? "" : input.htpasswd && `${await input.htpasswd.text()}\n`,
        auth_pool: pool ? "" : undefined,
        no_login_cidrs: exemptions ? { cidrs: [] } : undefined,
        ...changedFields(settings, input),
      };
      const target = { project: listener.project_id, listener: listener.id, spec };
      if (!rule) return lb.call("AccessRules/CreateAccessRule", { ...target, name: input.name });
      return lb.call("AccessRules/UpdateAccessRule", { ...target, name: rule.name, expected_version: rule.version });
    },
  };
}

/** @type {(included: string[], excluded: string[]) => Content} */
const scope = (included, excluded) => [mono(included) || "all", excluded.length > 0 && [" except ", mono(excluded)]];

/** @type {(props: {listener: Lb.Listener, port: string, pools: Lb.Pool[]}) => Content} */
export const AccessRules = ({ listener, port, pools }) =>
  liveTable(() => lb.list("AccessRules/ListAccessRules", { listener: listener.id }), {
    noun: "access rules",
    heading: `Access rules of ${port}`,
    empty: "Add a rule to protect hosts or paths by client address, basic auth or forward auth.",
    actions: [ruleForm(listener, pools)],
    columns: {
      Name: (rule) => rule.name,
      Hosts: (rule) => scope(rule.hosts, []),
      Paths: (rule) => scope(rule.paths, [...rule.except_paths, ...rule.except_methods]),
      Clients: (rule) => scope(rule.allowed_cidrs, rule.denied_cidrs),
      Login: (rule) =>
        ({
          none: "none",
          basic: `basic auth: ${rule.users.length} ${rule.users.length === 1 ? "user" : "users"}`,
          forward: `forward auth: ${nameLookup(pools)(rule.auth_pool_id)}${rule.auth_path}`,
        })[loginOf(rule)],
    },
    rowActions: (rule) => [
      ruleForm(listener, pools, rule),
      deletion(rule.name, photon("lb access delete", [nameOf(listener), rule.name]), () =>
        lb.call("AccessRules/DeleteAccessRule", { listener: listener.id, name: rule.name }),
      ),
    ],
  });
