// The time line of takeovers, and of owners that came back after an outage of the server.

import { h } from "./dom.js";
import { ago, clock, count, duration, number, size } from "./format.js";
import { bar, empty, fact, more, section } from "./parts.js";

const CAUSES = {
  lost: {
    tone: "bad",
    brief: "primary lost",
    why: "Its connection to the unit broke: its process, its network or the unit failed.",
  },
  silent: {
    tone: "bad",
    brief: "primary silent",
    why: "Its heartbeats stopped: it hung, or its host or network failed.",
  },
  closed: { tone: "accent", brief: "handed over", why: "The primary gave the region up in good order." },
  asked: {
    tone: "warn",
    brief: "on request",
    why: "It was still connected, and the new owner asked for the region.",
  },
  outage: {
    tone: "warn",
    brief: "server outage",
    why: "The server was away. The same owner has opened the region again, and no other took over.",
  },
  unknown: { tone: "muted", brief: "taken over", why: "The new owner has not reported the cause." },
};

const STEPS = /** @type {const} */ ([
  ["Detect", "detect_us", "From the old primary's last heartbeat until the takeover began"],
  ["Fence", "fence_us", "Stopping the old primary's connections at the unit"],
  ["Read", "read_us", "Reading the unread sets, and making them persistent"],
  ["Resume", "resume_us", "Until the new primary serves"],
]);

/**
 * @param {Board} board
 * @param {Choices} choices
 */
export function takeovers({ takeovers, now_ms }, choices) {
  const list = h(
    "ol.card.flush.timeline",
    {},
    takeovers.rows.map((it) => takeover(it, now_ms)),
  );
  const content = takeovers.count > 0 ? list : empty(choices, "None since this manager began its work.");
  return section("takeovers", "Takeovers and outages", number(takeovers.count), content, more(takeovers));
}

/**
 * @param {Takeover} it
 * @param {number} nowMs
 */
function takeover(it, nowMs) {
  const { tone, brief, why } = CAUSES[it.cause];
  const { steps } = it;
  const summary = h(
    "summary",
    {},
    h("time.muted", { datetime: new Date(it.unix_ms).toISOString() }, clock(it.unix_ms)),
    h("span.what", {}, h("strong", {}, it.region), " ", h(`span.badge.${tone}`, {}, brief)),
    h("span.muted.ago", {}, ago(nowMs - it.unix_ms)),
    h("strong.total", {}, steps ? duration(steps.total_us) : "–"),
  );
  const entry = (/** @type {Child[]} */ ...opened) =>
    h(
      "li",
      { "data-key": `${it.region} ${it.generation}` },
      h("details", {}, summary, h("div.opened", {}, opened)),
    );
  const owner = [h("bdi", {}, it.owner), `, generation ${it.generation}`];
  if (it.cause === "outage") return entry(h("dl.rows", {}, fact("Why", why), fact("Owner", ...owner)));
  const facts = h(
    "dl.rows",
    {},
    fact(
      "Fenced",
      h("bdi", {}, it.fenced_owner || "The previous owner"),
      steps && `, generation ${steps.fenced_generation}`,
    ),
    fact("Why", why),
    fact("New owner", ...owner),
    steps && fact("Unread", unread(steps)),
  );
  const times = steps ? waterfall(steps) : h("p.muted", {}, "The new owner has not reported its steps.");
  return entry(times, facts);
}

/** @param {Steps} steps */
function unread({ unread_sets, unread_bytes, last_sequence, torn_sets }) {
  const read =
    unread_sets > 0
      ? `${count(unread_sets, "set")} (${size(unread_bytes)}), read`
      : "Nothing: the backup had all";
  const torn = torn_sets > 0 ? `; ${count(torn_sets, "torn set")} dropped, never acknowledged` : "";
  return `${read} up to sequence ${number(last_sequence)}${torn}`;
}

/** @param {Steps} steps */
function waterfall(steps) {
  const total = Math.max(steps.total_us, 1);
  let elapsed = 0;
  const rows = STEPS.map(([name, field, title]) => {
    const track = bar("accent", elapsed / total, steps[field] / total);
    elapsed += steps[field];
    return h("li", { title }, h("span.muted", {}, name), track, h("span.total", {}, duration(steps[field])));
  });
  return h("ol.steps", { "aria-label": "Steps" }, rows);
}
