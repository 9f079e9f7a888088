// Starting, stopping, moving and deleting instances.

import { cloud, nameOf, UNSCOPED, vm } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { toEnum } from "../../lib/format.js";
import { asApiError } from "../../lib/http.js";
import { deletion } from "../../ui/dialog.js";

const POLL_INTERVAL_MS = 500;

/** @typedef {{[Rpc in keyof Vm.Calls]: Vm.Calls[Rpc]["response"] extends Vm.Operation ? Rpc : never}[keyof Vm.Calls]} Operating */

/**
 * Starts an operation and follows it in the task list.
 * @type {<Rpc extends Operating>(task: Task, rpc: Rpc, request: Vm.Calls[Rpc]["request"]) => Promise<void>}
 */
export async function operate(task, rpc, request) {
  const operation = await vm.call(rpc, request);
  task.detach();
  await follow(task, operation, rpc === "Instances/DeleteInstance");
}

/**
 * Waits for an operation's end. It polls, because browsers allow only six open streams to a server.
 * @type {(task: Task, started: Vm.Operation, isDeletion?: boolean) => Promise<void>}
 */
export async function follow(task, started, isDeletion) {
  let operation = started;
  while (operation.state === "OPERATION_STATE_RUNNING") {
    task.report(operation.phase, operation.percent / 100);
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
    try {
      operation = await vm.call("Operations/GetOperation", { ...UNSCOPED, id: operation.id }, { project: started.project_id });
    } catch (thrown) {
      const { code, message } = asApiError(thrown);
      if (code === "not_found" && isDeletion) return;
      if (code !== "unavailable" || Date.now() >= Number(operation.deadline_unix_ms)) throw thrown;
      operation = { ...operation, phase: message };
    }
  }
  if (operation.state !== "OPERATION_STATE_DONE") throw new Error(operation.error || "A newer change superseded this one.");
}

/** @type {(instance: Vm.Instance, verb: "Start" | "Stop" | "Restart" | "Pause" | "Resume") => Action} */
export const power = (instance, verb) => ({
  label: verb,
  isBulk: true,
  subject: nameOf(instance),
  fields:
    verb === "Stop" || verb === "Restart"
      ? [{ name: "now", label: "Power off without waiting for the guest", type: "checkbox" }]
      : [],
  command: (input) => photon(`vm ${verb.toLowerCase()}`, [nameOf(instance)], input),
  run: ({ now }, task) => operate(task, `Instances/${verb}Instance`, { instance: instance.id, patience_s: now ? 0 : undefined }),
});

/** @type {RowAction<Vm.Instance>} */
export function togglePower(instance) {
  if (instance.power === "POWER_PAUSED") return power(instance, "Resume");
  return power(instance, instance.power === "POWER_OFF" || /OFF|FAILED/.test(instance.state) ? "Start" : "Stop");
}

/** @type {RowAction<Vm.Instance>} */
export const move = (instance) => ({
  label: "Move",
  subject: nameOf(instance),
  fields: [
    {
      name: "machine",
      label: "Node",
      blank: "Any with capacity",
      options: cloud.names("Nodes/ListNodes", ({ name }) => name !== instance.machine),
    },
    { name: "mode", label: "Mode", blank: "Live if possible", options: ["live", "paused", "restart"] },
  ],
  command: ({ machine, mode }) => photon("vm move", [nameOf(instance), machine], { mode }),
  run: ({ machine, mode }, task) =>
    operate(task, "Instances/MoveInstance", { instance: instance.id, machine, mode: toEnum(mode, "MOVE_MODE") }),
});

/** @type {RowAction<Vm.Instance>} */
export const deleteInstance = (instance) =>
  deletion(
    nameOf(instance),
    photon("vm delete", [nameOf(instance)]),
    (_, task) => operate(task, "Instances/DeleteInstance", { instance: instance.id }),
    { text: "The volumes and ports created with it are deleted too. This cannot be undone.", next: "instances/list" },
  );
