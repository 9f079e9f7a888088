// Asks the user before a call that interrupts more than it is meant to stop.

import { ApiError, send } from "./http.js";
import { currentProject, update } from "./state.js";

/** The calls that can take something away. Each must be among its service's dry runs. */
const ASSESSED = new RegExp(
  `/(${[
    "Update(LoadBalancer|Site|Listener|Pool|Member|Policy|Certificate|Network|Subnet|Port|Router|AddressGroup|FloatingIp)",
    "Delete(Listener|Member|Port|Rule|FloatingIp|Instance)",
    "(Stop|Restart|Pause|Move|Rebuild)Instance",
    "Create(Policy|Router|FloatingIp)|(Connect|Disconnect)Subnet|DetachInterface|RestoreSnapshot",
    "CreateZone|CreateProjectZone|AssignZone|DeleteZone|ChangeRecordSets",
  ].join("|")})$`,
);

/**
 * The calls of a bulk action overlap, so each is assessed together with those that have not ended.
 * @type {Set<{project: string, call: [string, object]}>}
 */
const pending = new Set();
/** @type {Set<string>} */
const accepted = new Set();
/** @type {Promise<unknown>} */
let previousQuestion = Promise.resolve();

/** @type {(project: string, question: object) => Promise<void>} */
async function ask(project, question) {
  const response = await send("/interruptions", { body: JSON.stringify({ project, ...question }), project });
  const lines = /** @type {string[]} */ (await response.json()).filter((line) => !accepted.has(line));
  if (!lines.length) return;
  const isAccepted = await new Promise((answer) => update({ question: { lines, answer } }));
  update({ question: undefined });
  if (!isAccepted) throw new ApiError({ code: "aborted", message: "Nothing was changed." });
  if (pending.size > 1) lines.forEach((line) => accepted.add(line));
}

/** @type {(question: () => Promise<void>) => Promise<void>} */
function inTurn(question) {
  const answered = previousQuestion.then(question);
  previousQuestion = answered.catch(() => undefined);
  return answered;
}

/** @type {(path: string) => boolean} */
export const isAssessed = (path) => ASSESSED.test(path);

/**
 * Runs `act` unless the user declines the interruptions of its call.
 * @type {<T>(project: string, call: [string, object], act: () => Promise<T>) => Promise<T>}
 */
export async function withConsent(project, call, act) {
  const entry = { project, call };
  pending.add(entry);
  try {
    await inTurn(() => {
      const calls = [...pending].filter((other) => other.project === project).map((other) => other.call);
      return ask(project, { calls });
    });
    return await act();
  } finally {
    pending.delete(entry);
    if (!pending.size) accepted.clear();
  }
}

/** @type {(kind: "bucket", name: string) => Promise<void>} */
export function confirmDeletion(kind, name) {
  const project = currentProject();
  return inTurn(() => ask(project, { deletions: [[kind, name]] }));
}
