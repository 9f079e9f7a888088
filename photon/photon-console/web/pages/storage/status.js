// Capacity and redundancy of the data on the disks.

import { storage } from "../../lib/api.js";
import { bytes, count } from "../../lib/format.js";
import { live } from "../../ui/live.js";
import { badge, card, facts, mono, size, warningBanners } from "../../ui/widgets.js";

/** @type {() => Promise<{status?: Store.StorageStatus}>} */
const loadStatus = () =>
  storage.call("Placement/GetStorageStatus", {}).then(
    (status) => ({ status }),
    (error) => {
      // An older server has no status.
      if (error.code === "unimplemented") return {};
      throw error;
    },
  );

/** @param {Store.StorageStatus} status */
function timeLeft({ degraded_bytes, moving_bytes, remaining_s }) {
  if (!Number(degraded_bytes) && !Number(moving_bytes)) return "";
  if (remaining_s === undefined) return "unknown";
  const minutes = Math.max(1, Math.round(Number(remaining_s) / 60));
  return minutes < 120 ? `about ${minutes} min` : `about ${count(minutes / 60)} h`;
}

/** @param {Store.StorageStatus} status */
function tolerance({ failures_tolerated: failures, scheme_failures_tolerated: expected, failure_domain }) {
  const text = `${failures} ${failure_domain}${failures === 1 ? "" : "s"}`;
  return failures < expected ? badge(text, failures ? "warn" : "bad", `The scheme tolerates ${expected}.`) : text;
}

/** @param {Store.StorageStatus} status */
function statusCard(status) {
  const { scheme, active_scheme, failure_domain, unreadable_bytes, maintenance_addresses } = status;
  return card("Storage status", [
    warningBanners(status.warnings),
    facts({
      "Usable space left": size(status.usable_bytes),
      "Stored data": size(status.data_bytes),
      Scheme: active_scheme === scheme ? scheme : `${active_scheme} (too few ${failure_domain}s for ${scheme})`,
      "Scheme cost": `${count(status.scheme_cost)} times the data`,
      "Failures tolerated": tolerance(status),
      Degraded: size(status.degraded_bytes),
      Moving: size(status.moving_bytes),
      "Time left": timeLeft(status),
      ...(Number(unreadable_bytes) > 0 && { Unreadable: badge(`up to ${bytes(unreadable_bytes)}`, "bad") }),
      ...(maintenance_addresses.length > 0 && { "In maintenance": mono(maintenance_addresses) }),
    }),
  ]);
}

export const storageStatus = () => live(loadStatus, ({ status }) => status && statusCard(status));
