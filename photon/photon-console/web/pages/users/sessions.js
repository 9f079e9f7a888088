// The table of sessions.

import { cloud } from "../../lib/api.js";
import { photon } from "../../lib/command.js";
import { deletion } from "../../ui/dialog.js";
import { liveTable } from "../../ui/table.js";
import { badge, mono, time } from "../../ui/widgets.js";

/** Browsers also name the ones that they descend from, so the order matters. */
const BROWSERS = { Edg: "Edge", Firefox: "Firefox", Chrome: "Chrome", Safari: "Safari" };
const SYSTEMS = { Android: "Android", iPhone: "iOS", Windows: "Windows", Macintosh: "macOS", Linux: "Linux" };

/**
 * Shortens a browser's User-Agent.
 * @param {string} client
 */
function describeClient(client) {
  const [browser, system] = [BROWSERS, SYSTEMS].map(
    (names) => Object.entries(names).find(([word]) => client.includes(word))?.[1],
  );
  return browser && system ? `${browser} on ${system}` : client;
}

/** @type {(session: Cloud.UserSession) => Action} */
const endSession = ({ id, user_name, address }) =>
  deletion(
    `session of ${user_name} from ${address}`,
    photon("session end", [id]),
    () => cloud.call("UserSessions/EndSession", { id }),
    { label: "End", role: "viewer", text: "Services refuse the session within seconds." },
  );

/**
 * The sessions of one user, or of all.
 * @param {string} [user]
 */
export const sessionTable = (user) =>
  liveTable(() => cloud.list("UserSessions/ListSessions", { user }), {
    noun: "sessions",
    heading: user && "Sessions",
    empty: "Logins with a token are not listed.",
    columns: {
      ...(!user && { User: (row) => row.user_name }),
      Address: (row) => mono(row.address),
      Client: (row) => describeClient(row.client),
      Started: (row) => time(row.created_unix_ms),
      "Last used": (row) => (row.is_current ? badge("this session", "neutral") : time(row.last_used_unix_ms)),
      Expires: (row) => time(row.expires_unix_ms),
    },
    rowActions: (row) => [endSession(row)],
  });
