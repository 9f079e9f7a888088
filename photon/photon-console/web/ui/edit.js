// Forms that change the settings of a resource. The command and the request both hold exactly the settings that were changed.

import { photon } from "../lib/command.js";
import { words } from "../lib/format.js";
import { ApiError } from "../lib/http.js";

/** @type {(current: {name: string, description: string}) => Setting[]} */
export const naming = ({ name, description }) => [
  { name: "name", label: "Name", value: name, required: Boolean(name) },
  { name: "description", label: "Description", value: description },
];

/** @type {(current: {admin_state_up: boolean}) => Setting} */
export const enabled = ({ admin_state_up }) => ({
  name: "admin_state_up",
  label: "Enabled",
  type: "checkbox",
  value: admin_state_up,
  flag: "state",
  toFlag: (isOn) => (isOn ? "on" : "off"),
});

/**
 * The part of a setting that holds a list. `wrap` builds the request's value, and `split` parses the input.
 * @type {(current: string[], wrap: (items: string[]) => unknown, split?: (text: string) => string[]) => Partial<Setting>}
 */
export const listOf = (current, wrap, split = words) => ({
  value: current.join(split === words ? " " : "\n"),
  type: split === words ? undefined : "textarea",
  // An empty string clears the list.
  toFlag: (text) => (split(text).length ? split(text) : [""]),
  toRequest: (text) => wrap(split(text)),
});

/** @type {(settings: Setting[], input: Values) => [Setting, string | number | boolean][]} */
const changedSettings = (settings, input) =>
  settings.flatMap((setting) => {
    const { name, type, when } = setting;
    if (when && !when(input)) return [];
    const empty = type === "number" ? 0 : type === "checkbox" ? false : "";
    const value = input[name] ?? empty;
    return value === (setting.value ?? empty) ? [] : [[setting, value]];
  });

/** @type {(setting: Setting, value: unknown) => [string, unknown]} */
function flagOf({ name, flag, toFlag }, value) {
  // A request has the unit in the field's name, and a command has it in the value.
  const suffix = name.endsWith("_ms") ? "ms" : "";
  const option = flag ?? name.replace(/_ms$/, "").replaceAll("_", "-");
  // In an array, an empty string and `false` are shown too.
  return [option, toFlag ? toFlag(value) : [`${value}${suffix}`]];
}

/** @type {(settings: Setting[], input: Values) => Values} */
export const changedFlags = (settings, input) =>
  Object.fromEntries(changedSettings(settings, input).map(([setting, value]) => flagOf(setting, value)));

/** @type {(settings: Setting[], input: Values) => Values} */
export const changedFields = (settings, input) =>
  Object.fromEntries(
    changedSettings(settings, input).map(([{ name, toRequest }, value]) => [name, toRequest ? toRequest(value) : value]),
  );

/**
 * @param {object} form
 * @param {string} form.subject The name by which the command finds the resource.
 * @param {string} form.verb
 * @param {Setting[]} form.settings
 * @param {(changes: Values) => Promise<unknown>} form.send
 * @param {Partial<Action>} [more]
 * @returns {Action}
 */
export const editForm = ({ subject, verb, settings, send }, more) => ({
  label: "Edit",
  subject,
  fields: settings,
  command: (input) => photon(verb, [subject], changedFlags(settings, input)),
  run(input) {
    const changes = changedFields(settings, input);
    if (!Object.keys(changes).length) throw new ApiError({ code: "aborted", message: "Nothing was changed." });
    return send(changes);
  },
  ...more,
});
