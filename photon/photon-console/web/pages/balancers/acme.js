// The CA that issues certificates automatically.

import { lb, UNSCOPED } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { live } from "../../ui/live.js";
import { card, facts, mono } from "../../ui/widgets.js";

/** @type {RowAction<Partial<Lb.AcmeCa>>} */
export const enableAcme = (ca) => ({
  label: ca.enabled ? "Change CA" : "Enable ACME",
  role: "admin",
  isGlobal: true,
  text: "This accepts the CA's terms of service, for all projects.",
  fields: [
    { name: "directory", label: "Directory URL", value: ca.directory, hint: "Empty: Let's Encrypt." },
    { name: "contact", label: "Contact email", value: ca.contact },
    { name: "roots", label: "Root certificates", type: "file", hint: "PEM, for a private CA's server.", advanced: true },
  ],
  // In an array, an empty string is shown, and clears the setting.
  command: ({ directory, contact, roots }) =>
    photon("lb acme enable", [], {
      project: undefined,
      directory: directory || (ca.directory && [""]),
      contact: contact || (ca.contact && [""]),
      roots: roots?.name,
    }),
  run: async ({ directory = "", contact = "", roots }) =>
    lb.call("AcmeCas/EnableAcme", { ...UNSCOPED, directory, contact, roots: roots && `${await roots.text()}\n` }),
});

/** @type {Action} */
const DISABLE = {
  label: "Disable ACME",
  role: "admin",
  isGlobal: true,
  danger: true,
  text: "The certificates of all projects are no longer renewed.",
  command: () => photon("lb acme disable", [], { project: undefined }),
  run: () => lb.call("AcmeCas/DisableAcme", UNSCOPED),
};

export const acmeCard = () =>
  live(
    () => lb.call("AcmeCas/GetAcmeCa", UNSCOPED),
    (ca) =>
      card(
        "Automatic certificates",
        facts({ ACME: ca.enabled ? "enabled" : "disabled", Directory: mono(ca.directory), Contact: ca.contact }),
        [enableAcme(ca), ca.enabled && !ca.from_config_file && DISABLE],
      ),
  );
