// Certificates: uploaded, or ordered by ACME.

import { base64, lb, nameOf } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { toEnum, words } from "../../lib/format.js";
import { deletion } from "../../ui/dialog.js";
import { NAME } from "../../ui/fields.js";
import { liveTable } from "../../ui/table.js";
import { badge, mono, time } from "../../ui/widgets.js";
import { enableAcme } from "./acme.js";

const EXPIRY_WARNING_MS = 14 * 86_400_000;

/** @type {Field[]} */
const FILES = [
  { name: "certificate", label: "Certificate", type: "file", required: true, hint: "With its chain: PEM, DER or PKCS#12." },
  { name: "private_key", label: "Private key", type: "file", hint: "Unless it is in the certificate's file." },
];
/** @param {Values} input */
const fileFlags = ({ certificate, private_key }) => ({ certificate: certificate.name, key: private_key?.name });
/** @param {Values} input */
const fileSpec = async ({ name, certificate, private_key }) => ({
  name,
  certificate: await base64(certificate),
  private_key: await base64(private_key),
});

/** @type {Actions} */
const ACTIONS = [
  {
    label: "Upload certificate",
    fields: [NAME, ...FILES],
    command: (input) => photon("lb certificate create", [input.name], fileFlags(input)),
    run: async (input) => lb.call("Certificates/CreateCertificate", { spec: await fileSpec(input) }),
  },
  {
    label: "Order by ACME",
    fixes: ({ kind }) => [kind === "enable_acme" && enableAcme({})],
    fields: [
      NAME,
      {
        name: "acme",
        label: "Host names",
        required: true,
        hint: "A wildcard such as *.example.org needs its zone in this cloud, or an alias.",
      },
      { name: "challenge", label: "Challenge", options: ["tls-alpn-01", "http-01", "dns-01"], blank: "Automatic" },
      {
        name: "dns_alias",
        label: "DNS alias",
        hint: "For zones elsewhere: point _acme-challenge.NAME at _acme-challenge.ALIAS in this cloud, by CNAME.",
        when: ({ challenge }) => challenge === "dns-01",
      },
    ],
    command: ({ name, acme, challenge, dns_alias }) =>
      photon("lb certificate create", [name], { acme: words(acme), "acme-challenge": challenge, "acme-dns-alias": dns_alias }),
    run: ({ name, acme, challenge, dns_alias }) =>
      lb.call("Certificates/CreateCertificate", {
        spec: { name, acme: { dns_names: words(acme), challenge: toEnum(challenge, "ACME_CHALLENGE"), dns_alias } },
      }),
  },
];

/** @param {Lb.Certificate} certificate */
export function validity({ acme, not_after_unix_ms }) {
  if (acme?.placeholder) return acme.failure ? badge("order failing", "bad", acme.failure) : badge("ordered", "warn");
  const leftMs = Number(not_after_unix_ms) - Date.now();
  if (leftMs < 0) return Number(not_after_unix_ms) > 0 && badge("expired", "bad", acme?.failure);
  if (leftMs < EXPIRY_WARNING_MS) return badge("expires soon", "warn", acme?.failure);
  return acme?.failure ? badge("renewal failing", "warn", acme.failure) : badge("valid", "good");
}

export const Certificates = () =>
  liveTable(() => lb.list("Certificates/ListCertificates"), {
    noun: "certificates",
    empty: "Upload or order a certificate to serve HTTPS.",
    actions: ACTIONS,
    columns: {
      Name: nameOf,
      State: validity,
      Hosts: (row) => mono((row.acme ?? row).dns_names),
      Expires: (row) => time(row.not_after_unix_ms),
      Renewal: (row) => (row.acme ? "automatic" : "manual"),
    },
    rowActions: (row) => [
      {
        label: "Replace",
        subject: nameOf(row),
        fields: FILES,
        command: (input) => photon("lb certificate update", [nameOf(row)], fileFlags(input)),
        run: async (input) =>
          lb.call("Certificates/UpdateCertificate", {
            project: row.project_id,
            certificate: row.id,
            spec: await fileSpec(input),
          }),
      },
      deletion(nameOf(row), photon("lb certificate delete", [nameOf(row)]), () =>
        lb.call("Certificates/DeleteCertificate", { certificate: row.id }),
      ),
    ],
  });
