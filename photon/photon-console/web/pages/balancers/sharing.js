// An HTTP listener's host names and forwarding headers.

import { words } from "../../lib/format.js";

/**
 * Without a listener, the fields follow the form's protocol.
 * @type {(listener?: Lb.Listener) => Field[]}
 */
export const sharingFields = (listener) => {
  /** @param {Values} input */
  const isHttp = (input) => /http/i.test((listener ?? input).protocol);
  return [
    {
      name: "host_names",
      label: "Host names",
      hint: "Listeners with host names share their port. Empty: any name.",
      value: listener?.host_names?.join(" "),
      when: isHttp,
    },
    {
      name: "replace_forwarded_headers",
      label: "Replace the client's forwarding headers",
      type: "checkbox",
      value: listener ? listener.replace_forwarded_headers : true,
      advanced: true,
      when: isHttp,
    },
    {
      name: "trusted_proxies",
      label: "Trusted proxies",
      hint: "CIDRs whose forwarding headers are kept.",
      value: listener?.trusted_proxies?.join(" "),
      advanced: true,
      when: (input) => input.replace_forwarded_headers,
    },
  ];
};

/**
 * Only the settings that differ from the listener's, so that other edits work during a rolling upgrade.
 * @type {(input: Values, listener?: Partial<Lb.Listener>) => Lb.Input.ListenerSpec}
 */
export function sharingSpec(input, listener = {}) {
  /** @param {"host_names" | "trusted_proxies"} name */
  const differs = (name) => `${words(input[name])}` !== `${listener[name] ?? []}`;
  const replaces = Boolean(input.replace_forwarded_headers);
  return {
    host_names: differs("host_names") ? { names: words(input.host_names) } : undefined,
    replace_forwarded_headers: replaces === Boolean(listener.replace_forwarded_headers) ? undefined : replaces,
    trusted_proxies: differs("trusted_proxies") ? { cidrs: words(input.trusted_proxies) } : undefined,
  };
}

/** @type {(input: Values, listener?: Lb.Listener) => Values} */
export function sharingFlags(input, listener) {
  const { host_names, replace_forwarded_headers, trusted_proxies } = sharingSpec(input, listener);
  // In an array, an empty string is shown, and clears the list.
  return {
    host: host_names && [host_names.names?.join()],
    "replace-forwarded-headers": replace_forwarded_headers?.toString(),
    "trusted-proxy": trusted_proxies && [trusted_proxies.cidrs?.join()],
  };
}
