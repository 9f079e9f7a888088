// Creating and changing a site with all its parts.

import { lb, nameLookup, nameOf } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { words } from "../../lib/format.js";
import { changedFields, changedFlags, editForm, listOf } from "../../ui/edit.js";
import { missingZoneFixes } from "../dns.js";
import { MEMBER_FIELDS, memberOperand, memberSpec } from "./pools.js";

const HOUR_MS = 3_600_000;
/** The value of the certificate's field that orders one. No name has a slash. */
const ACME = "/acme";

/** @type {Lb.Input.SiteSettings} */
const NEW_SITE = {
  timeout_client_data_ms: 50_000,
  timeout_client_pause_ms: HOUR_MS,
  timeout_member_connect_ms: 5000,
  timeout_member_data_ms: HOUR_MS,
};

/** @type {(current: Values) => Setting[]} */
function listenerSettings(current) {
  /** @type {(name: string, label: string, hint?: string) => Setting} */
  const number = (name, label, hint) => ({
    name,
    label,
    hint,
    type: "number",
    value: Number(current[name] ?? 0),
    advanced: true,
  });
  return [
    {
      name: "access_log",
      label: "Access log",
      type: "checkbox",
      value: Boolean(current.access_log),
      toFlag: String,
      advanced: true,
    },
    {
      name: "trusted_proxies",
      label: "Trusted proxies",
      flag: "trusted-proxy",
      hint: "CIDRs whose forwarding headers are kept.",
      advanced: true,
      ...listOf(current.trusted_proxies?.cidrs ?? [], (cidrs) => ({ cidrs })),
    },
    number("timeout_client_data_ms", "Client timeout (ms)"),
    number("timeout_client_pause_ms", "Paused download timeout (ms)"),
    number("timeout_member_connect_ms", "Member connect timeout (ms)"),
    number("timeout_member_data_ms", "Member timeout (ms)"),
    number("request_body_limit", "Request body limit (bytes)", "0: no limit."),
  ];
}

/** @type {(site?: Lb.Site, address?: string) => Setting[]} */
const siteSettings = (site, address) => [
  {
    name: "dns_names",
    label: "DNS names",
    flag: "dns-name",
    hint: "Names in your zones that resolve to the site.",
    ...listOf(site?.dns_names ?? [], (names) => ({ names })),
  },
  {
    name: "replace_dns_records",
    label: "Replace the records that these names have",
    type: "checkbox",
    toFlag: Boolean,
    advanced: true,
  },
  {
    name: "vip_address",
    label: "Address",
    flag: "address",
    hint: "Empty: all addresses of all nodes.",
    value: address,
    advanced: true,
  },
  { name: "address_pool", label: "Virtual IP from address pool", advanced: true },
];

/** @type {(input: Values) => Lb.Input.SiteMembers} */
function membersOf(input) {
  const { members, add_groups, add_hosts, bucket } = memberSpec(input);
  return { members, groups: add_groups, hosts: add_hosts, bucket };
}

/** @type {Field[]} */
const CONTENT_FIELDS = [
  ...MEMBER_FIELDS.map((field) =>
    field.name === "kind" && Array.isArray(field.options)
      ? { ...field, options: [...field.options, /** @type {[string, string]} */ (["redirect", "Another URL"])] }
      : field,
  ),
  { name: "redirect_prefix", label: "Redirect to", required: true, when: ({ kind }) => kind === "redirect" },
];

/** @type {Action} */
export const createSite = {
  label: "Create site",
  fields: [
    { name: "host_names", label: "Host names", required: true, hint: "The first one names the site." },
    ...CONTENT_FIELDS,
    { name: "certificate", label: "Certificate", options: lb.names("Certificates/ListCertificates"), blank: "Order one by ACME" },
    ...siteSettings(),
    { name: "https_only", label: "Do not listen on port 80", type: "checkbox", advanced: true },
    { name: "compression", label: "Compress text", type: "checkbox", advanced: true, when: ({ kind }) => kind !== "bucket" },
    ...listenerSettings(NEW_SITE),
  ],
  fixes: missingZoneFixes,
  command: (input) =>
    photon("lb site add", [words(input.host_names).join()], {
      member: input.kind !== "redirect" && memberOperand(input),
      redirect: input.redirect_prefix,
      certificate: input.certificate,
      "https-only": input.https_only,
      compression: input.compression,
      ...changedFlags([...siteSettings(), ...listenerSettings(NEW_SITE)], input),
      "access-log": input.access_log,
    }),
  run: (input) =>
    lb.call("LoadBalancers/CreateSite", {
      spec: {
        host_names: { names: words(input.host_names) },
        members: input.kind === "redirect" ? undefined : membersOf(input),
        redirect_prefix: input.redirect_prefix,
        certificate: input.certificate || undefined,
        https_only: input.https_only,
        ...changedFields(siteSettings(), input),
        settings: { compression: input.compression || undefined, ...changedFields(listenerSettings(NEW_SITE), input) },
      },
    }),
};

/** @type {(balancer: Lb.LoadBalancer, listeners: Lb.Listener[], certificates: Lb.Certificate[]) => Action | undefined} */
export function editSite(balancer, listeners, certificates) {
  const site = balancer.site;
  if (!site) return undefined;
  const https = listeners.find(({ default_certificate_id }) => default_certificate_id);
  /** @type {Values} */
  const current = site.settings ?? { ...https, trusted_proxies: { cidrs: https?.trusted_proxies } };
  /** @type {Setting[]} */
  const inherited = [
    { name: "compression", label: "Compress text", type: "checkbox", value: Boolean(current.compression) },
    ...listenerSettings(current),
  ];
  /** @type {Setting[]} */
  const settings = [
    { name: "host_names", label: "Host names", flag: "host", required: true, ...listOf(site.host_names, (names) => ({ names })) },
    {
      name: "certificate",
      label: "Certificate",
      value: nameLookup(certificates)(site.certificate_id),
      options: [...certificates.map(nameOf), [ACME, "Order one by ACME"]],
    },
    { name: "redirect_prefix", label: "Redirect to", flag: "redirect", hint: "Empty: no redirect.", value: site.redirect_prefix },
    ...siteSettings(site, balancer.vip_address),
    {
      name: "https_only",
      label: "Do not listen on port 80",
      type: "checkbox",
      value: listeners.every(({ protocol_port }) => protocol_port !== 80),
    },
    ...inherited,
  ];
  /** @param {Values} changes */
  function send(changes) {
    /** @param {[string, unknown]} entry */
    const isInherited = ([key]) => inherited.some(({ name }) => name === key);
    const entries = Object.entries(changes);
    const spec = {
      ...Object.fromEntries(entries.filter((entry) => !isInherited(entry))),
      ...(changes.certificate === ACME && { certificate: undefined, new_certificate: { acme: { dns_names: [] } } }),
      settings: Object.fromEntries(entries.filter(isInherited)),
    };
    return lb.call("LoadBalancers/UpdateSite", { load_balancer: balancer.id, spec });
  }
  /** @param {Values} input */
  const command = (input) =>
    photon("lb site update", [nameOf(balancer)], {
      ...changedFlags(settings, input),
      ...(input.certificate === ACME && { certificate: undefined, acme: true }),
    });
  return editForm(
    { subject: nameOf(balancer), verb: "lb site update", settings, send },
    { label: "Edit site", fixes: missingZoneFixes, command },
  );
}
