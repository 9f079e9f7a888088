// A bucket's policy. Public reading is one statement in it, which `photon storage policy` also recognizes by its `Sid`.

import { photon } from "../../lib/command.js";
import { ApiError } from "../../lib/http.js";
import { Bucket } from "../../lib/s3.js";
import { deletion } from "../../ui/dialog.js";
import { live } from "../../ui/live.js";
import { badge, card, facts, mono } from "../../ui/widgets.js";

const PUBLIC_READ = { Sid: "PhotonEverybodyReads", Effect: "Allow", Principal: "*", Action: "s3:GetObject" };
const ACCESS_BLOCK = "publicAccessBlock";

/**
 * Separates the resources of the public-read statement from the rest of a policy.
 * @param {string} [text]
 */
function parsePolicy(text = '{"Version": "2012-10-17"}') {
  const { Statement = [], ...head } = JSON.parse(text);
  /** @type {Values[]} */
  const statements = [Statement].flat();
  return {
    head,
    others: statements.filter(({ Sid }) => Sid !== PUBLIC_READ.Sid),
    publicArns: /** @type {string[]} */ (statements.flatMap(({ Sid, Resource }) => (Sid === PUBLIC_READ.Sid ? Resource : []))),
  };
}

/** @type {(bucket: Bucket, policy: ReturnType<typeof parsePolicy>) => Promise<unknown>} */
function storePolicy(bucket, { head, others, publicArns }) {
  const Statement = publicArns.length ? [...others, { ...PUBLIC_READ, Resource: publicArns }] : others;
  return bucket.set("policy", Statement.length ? JSON.stringify({ ...head, Statement }) : undefined);
}

/** @type {(isBlocked: (setting: string) => boolean) => string} */
function accessBlock(isBlocked) {
  const settings = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];
  const elements = settings.map((setting) => `<${setting}>${isBlocked(setting)}</${setting}>`);
  return `<PublicAccessBlockConfiguration>${elements.join("")}</PublicAccessBlockConfiguration>`;
}

/** @type {(bucket: Bucket) => Action} */
const makePublic = (bucket) => ({
  label: "Make public",
  subject: bucket.name,
  text: "Anyone can read these objects without a key. Other statements that grant public access take effect too.",
  fields: [{ name: "prefix", label: "Key prefix", hint: "Empty: all objects." }],
  command: (input) => photon("storage policy public", [bucket.name], input),
  async run({ prefix = "" }) {
    if (/[*?]|\$\{/.test(prefix)) throw new ApiError({ field: "prefix", message: "Expected a prefix without wildcards." });
    const policy = parsePolicy(await bucket.setting("policy"));
    const publicArns = [...new Set([...policy.publicArns, `arn:aws:s3:::${bucket.name}/${prefix}*`])];
    const previous = await bucket.setting(ACCESS_BLOCK);
    // The bucket rejects a public policy while it blocks them.
    await bucket.set(
      ACCESS_BLOCK,
      accessBlock((setting) => setting.endsWith("Acls") && Boolean(previous?.includes(`<${setting}>true`))),
    );
    try {
      await storePolicy(bucket, { ...policy, publicArns });
    } catch (error) {
      await bucket.set(ACCESS_BLOCK, previous);
      throw error;
    }
  },
});

/** @type {(bucket: Bucket) => Action} */
const makePrivate = (bucket) => ({
  label: "Make private",
  subject: bucket.name,
  text: "This blocks all public access, whether a policy or an ACL grants it.",
  command: () => photon("storage policy private", [bucket.name]),
  async run() {
    const policy = parsePolicy(await bucket.setting("policy"));
    if (policy.publicArns.length) await storePolicy(bucket, { ...policy, publicArns: [] });
    await bucket.set(
      ACCESS_BLOCK,
      accessBlock(() => true),
    );
  },
});

/** @type {(bucket: Bucket, current?: string) => Action} */
const setPolicy = (bucket, current) => ({
  label: "Set policy",
  subject: bucket.name,
  fields: [{ name: "policy", label: "Policy", type: "textarea", value: current, required: true, hint: "In AWS's JSON format." }],
  command: () => photon("storage policy set", [bucket.name, "policy.json"]),
  run: ({ policy }) => bucket.set("policy", policy),
});

/** @param {string} name */
export function policyCard(name) {
  const bucket = new Bucket(name);
  const deletePolicy = deletion(name, photon("storage policy delete", [name]), () => bucket.set("policy"), {
    label: "Delete policy",
    text: "Only the project's own access keys keep their access.",
  });
  return live(
    () => Promise.all([bucket.setting("policy"), bucket.setting(ACCESS_BLOCK)]),
    ([text, block]) => {
      const isBlocked = block?.includes("<RestrictPublicBuckets>true");
      const paths = parsePolicy(text).publicArns.map((arn) => arn.replace("arn:aws:s3:::", ""));
      const pretty = text && JSON.stringify(JSON.parse(text), undefined, 2);
      const access = isBlocked ? badge("blocked", "good") : badge("allowed", "warn", paths.join(", "));
      return card(
        "Policy",
        [facts({ "Public access": access }), mono(pretty) || "No policy."],
        [makePublic(bucket), !isBlocked && makePrivate(bucket), setPolicy(bucket, pretty), text && deletePolicy],
      );
    },
  );
}
