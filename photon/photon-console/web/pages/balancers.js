// The list of load balancers, and the page of one.

import { lb, nameOf } from "../lib/api.js";
import { photon } from "../lib/command.js";
import { toEnum } from "../lib/format.js";
import { deletion } from "../ui/dialog.js";
import { editForm, enabled, naming } from "../ui/edit.js";
import { NAME } from "../ui/fields.js";
import { live } from "../ui/live.js";
import { table } from "../ui/table.js";
import { badge, heading, link, mono, tabs, warningBanners } from "../ui/widgets.js";
import { html } from "../vendor/preact.js";
import { acmeCard } from "./balancers/acme.js";
import { Certificates } from "./balancers/certificates.js";
import { BalancerHealth, balancerHealth } from "./balancers/health.js";
import { LISTENER_FIELDS, listenerPort, Listeners, listenerSpec } from "./balancers/listeners.js";
import { createPool, MEMBER_FIELDS, memberOperand, memberSpec, Pool } from "./balancers/pools.js";
import { sharingFlags } from "./balancers/sharing.js";
import { createSite, editSite } from "./balancers/sites.js";
import { accessLog, trafficCharts } from "./balancers/traffic.js";
import { Why } from "./balancers/why.js";
import { missingZoneFixes } from "./dns.js";

/** @type {Action} */
const createBalancer = {
  label: "Create load balancer",
  fields: [
    NAME,
    ...LISTENER_FIELDS,
    ...MEMBER_FIELDS,
    { name: "dns_name", label: "DNS name", hint: "A name in one of your zones." },
    { name: "address_pool", label: "Virtual IP from address pool", hint: "Default: the addresses of all nodes.", advanced: true },
    { name: "url_path", label: "HTTP health check path", hint: "Default: a connection check.", advanced: true },
  ],
  fixes: missingZoneFixes,
  command: (input) =>
    photon("lb create", [input.name], {
      listen: `${input.port}/${input.protocol}`,
      certificate: input.certificate,
      ...sharingFlags(input),
      member: memberOperand(input),
      "dns-name": input.dns_name,
      "address-pool": input.address_pool,
      check: input.url_path && `http:${input.url_path}`,
    }),
  run(input) {
    const { name, dns_name, address_pool, url_path, protocol } = input;
    /** @type {Lb.Input.HealthMonitorSpec} */
    const health_monitor = url_path ? { type: "HEALTH_MONITOR_TYPE_HTTP", url_path } : {};
    const pool = {
      name,
      protocol: toEnum(protocol.replace("https", "http"), "POOL_PROTOCOL"),
      health_monitor,
      ...memberSpec(input),
    };
    return lb.call("LoadBalancers/CreateLoadBalancer", {
      spec: { name, dns_name, address_pool, listeners: [listenerSpec(name, { ...input, pool: name })], pools: [pool] },
    });
  },
};

/** @type {RowAction<Lb.LoadBalancer>} */
const editBalancer = (balancer) =>
  editForm(
    {
      subject: nameOf(balancer),
      verb: "lb update",
      settings: [
        ...naming(balancer),
        { name: "dns_name", label: "DNS name", value: balancer.dns_name, hint: "A name in one of your zones." },
        enabled(balancer),
      ],
      send: (spec) => lb.call("LoadBalancers/UpdateLoadBalancer", { load_balancer: balancer.id, spec }),
    },
    { label: "Edit load balancer", fixes: missingZoneFixes },
  );

/** @type {RowAction<Lb.LoadBalancer>} */
const deleteBalancer = (row) =>
  deletion(
    nameOf(row),
    photon("lb delete", [nameOf(row)], { cascade: true }),
    () => lb.call("LoadBalancers/DeleteLoadBalancer", { load_balancer: row.id, cascade: true }),
    { text: "Its listeners and pools are deleted too. This cannot be undone.", next: "balancers" },
  );

const Balancers = () =>
  live(
    () => Promise.all([lb.list("LoadBalancers/ListLoadBalancers"), lb.list("Listeners/ListListeners")]),
    ([rows, listeners]) =>
      table(rows, {
        noun: "load balancers",
        empty: "Create a site to publish instances or a bucket over HTTPS, or a load balancer for other ports.",
        actions: [createSite, createBalancer],
        columns: {
          Name: (row) => link(nameOf(row), "balancers/balancer", { id: row.id }),
          Health: (row) => html`<${BalancerHealth} balancer=${row} />`,
          Address: (row) => mono(row.vip_address) || "all nodes",
          Ports: (row) =>
            listeners
              .filter((listener) => listener.load_balancer_id === row.id)
              .map(listenerPort)
              .join(", "),
          "DNS name": (row) => row.dns_name,
        },
        rowActions: (row) => [deleteBalancer(row)],
      }),
  );

/** @type {Page} */
const Balancer = ({ id }) =>
  live(
    () =>
      Promise.all([
        lb.call("LoadBalancers/GetLoadBalancerStatus", { load_balancer: id }),
        lb.list("Certificates/ListCertificates"),
      ]),
    ([status, certificates]) => {
      const { load_balancer, listeners, pools, problems } = status;
      const ownListeners = listeners.flatMap(({ listener }) => listener ?? []);
      return (
        load_balancer && [
          heading(
            nameOf(load_balancer),
            [
              editSite(load_balancer, ownListeners, certificates),
              editBalancer(load_balancer),
              createPool(load_balancer),
              deleteBalancer(load_balancer),
            ],
            [badge(...balancerHealth(status)), mono(load_balancer.dns_name || load_balancer.vip_address)],
          ),
          warningBanners(problems),
          tabs({
            Members: () => [pools.map((entry) => html`<${Pool} key=${entry.pool?.id} ...${entry} />`), trafficCharts(id)],
            Listeners: () =>
              html`<${Listeners} balancer=${load_balancer} statuses=${listeners} pools=${pools.flatMap(({ pool }) => pool ?? [])} />`,
            "Access log": () => accessLog(id, listeners),
          }),
        ]
      );
    },
  );

/** @type {Section} */
export const balancers = {
  title: "Load balancers",
  icon: "split",
  tabs: {
    list: ["Load balancers", Balancers],
    certificates: ["Certificates", () => [Certificates(), acmeCard()]],
    why: ["Check a URL", Why],
  },
  details: { balancer: Balancer },
};
