// What there is now: pairs, regions, units and managers.

import { h } from "./dom.js";
import { age, ago, capital, count, number, size } from "./format.js";
import { bar, empty, fact, health, more, nameLink, section } from "./parts.js";

/** @type {Record<string, string>} */
const ROLE_TONES = {
  primary: "good",
  active: "good",
  backup: "accent",
  standby: "accent",
  gone: "bad",
  missing: "bad",
  fenced: "bad",
  stopped: "muted",
};
/** A pair that serves nobody is not healthy, even if that is no problem. */
const IDLE = { served: "", stopped: "Stopped", unserved: "Not served" };
const COLUMNS = ["Region", "Owner", "Generation", "Copies", "Size", "Commits/s", "Last commit"];

/**
 * @param {Board} board
 * @param {Choices} choices
 */
export function pairs({ pairs }, choices) {
  const none = pairs.count === 0 && empty(choices, "None yet. Start one with outlive kv or outlive run.");
  const cards = pairs.rows.map((it) => pair(it, choices));
  return section("pairs", "Pairs and programs", number(pairs.count), none, cards, more(pairs));
}

/**
 * @param {Pair} it
 * @param {Choices} choices
 */
function pair(it, choices) {
  const idle = !it.problem && IDLE[it.service];
  const badge = idle ? h("span.badge.muted", {}, idle) : health(it.problem);
  const limit = it.state && `No size yet; up to ${size(it.state.max_bytes)}`;
  return h(
    "article.card",
    { "data-key": it.name, "aria-label": it.name },
    h("div.title", {}, h("h3", {}, nameLink(it.name, choices)), badge),
    h("ul", {}, it.members.map(member)),
    h(
      "dl.facts",
      {},
      fact("Lag", it.lag_sets === null ? "–" : count(it.lag_sets, "set")),
      it.state?.used_bytes ? fill("State", it.state) : fact("State", limit ?? "–"),
      it.journal && fill("Journal", it.journal),
      it.protections.length > 0 && fact("Protection", capital(it.protections.join("; "))),
    ),
  );
}

/** @param {Member} it */
function member(it) {
  const where = [it.kind, `process ${it.process_id}`, it.host && `on ${it.host}`];
  const served = it.last_served ? `, last served: ${it.last_served}` : "";
  const over = it.transport ? `, over ${it.transport}` : "";
  return h(
    "li.member",
    { "data-key": it.id },
    h(`span.role.${ROLE_TONES[it.role] ?? "warn"}`, {}, capital(it.role)),
    h("bdi", {}, it.address),
    h("span.muted", {}, withBuild(it.why || where.filter(Boolean).join(" "), it.build) + served + over),
    it.fallbacks.map((text) => h("span.muted", {}, capital(text))),
  );
}

/**
 * @param {string} term
 * @param {Fill} fill
 */
function fill(term, { used_bytes, max_bytes }) {
  const share = used_bytes / max_bytes;
  return fact(
    term,
    `${size(used_bytes)} of ${size(max_bytes)}`,
    bar(share > 0.8 ? "warn" : "accent", 0, share),
  );
}

/**
 * @param {Board} board
 * @param {Choices} choices
 */
export function regions({ regions, now_ms }, choices) {
  const head = h(
    "tr",
    {},
    COLUMNS.map((name) => h("th", { scope: "col" }, name)),
  );
  const rows = regions.rows.map((it) => region(it, now_ms, choices));
  const table = h(
    "table",
    { "aria-labelledby": "regions-title" },
    h("thead", {}, head),
    h("tbody", {}, rows),
  );
  const content =
    regions.count > 0
      ? h("div.card.flush", {}, table)
      : empty(choices, "None yet. Make one with outlive region create.");
  return section("regions", "Regions", number(regions.count), content, more(regions));
}

/**
 * @param {Region} it
 * @param {number} nowMs
 * @param {Choices} choices
 */
function region(it, nowMs, choices) {
  const rate = it.commits_per_s === null ? "–" : number(it.commits_per_s);
  const owner = it.owner === "-" ? "–" : it.owner;
  const cells = [
    owner,
    String(it.generation),
    it.copies ?? "1 copy",
    size(it.size),
    rate,
    lastCommit(it, nowMs),
  ];
  return h(
    "tr",
    { "data-key": it.name },
    h("th", { scope: "row" }, nameLink(it.name, choices)),
    cells.map((text, at) => h("td", { "data-label": COLUMNS[at + 1] ?? "" }, text)),
  );
}

/**
 * @param {Region} region
 * @param {number} nowMs
 */
function lastCommit({ kind, generation, last_commit: last }, nowMs) {
  if (kind === "raw") return "raw region";
  if (!last) return generation === 0 ? "never" : "none seen";
  return "at" in last ? ago(nowMs - last.at) : `over ${age(nowMs - last.before)} ago`;
}

/**
 * Only administrators get units.
 * @param {Board} board
 */
export function units({ units }) {
  return (
    units.length > 0 && section("units", "Units", number(units.length), h("div.cards", {}, units.map(unit)))
  );
}

/** @param {Unit} it */
function unit(it) {
  const notes = [
    it.host && `on ${it.host}`,
    it.witness && "only votes",
    it.draining && "is being drained",
    it.media,
    it.growable_bytes > 0 && `can grow by ${size(it.growable_bytes)}`,
  ];
  const used = (it.media_bytes - it.free_bytes) / (it.media_bytes + it.growable_bytes);
  const facts = [
    fact(
      "Room",
      `${size(it.free_bytes)} of ${size(it.media_bytes)} free`,
      bar(used > 0.9 ? "warn" : "accent", 0, used),
    ),
    fact(
      "Level",
      it.level === "persistent" ? "Persistent: survives power loss" : "Placed: lost at power loss",
    ),
    fact("Connections", number(it.connections)),
  ];
  return h(
    "article.card",
    { "data-key": it.id },
    h("div.title", {}, h("h3", {}, it.address || "The manager's own unit"), health(it.problem)),
    h("p.muted", {}, withBuild(notes.filter(Boolean).join(" · "), it.build)),
    it.media_bytes > 0 && h("dl.facts", {}, facts),
  );
}

/**
 * Only administrators get managers. A single one is the server of this page.
 * @param {Board} board
 */
export function managers({ managers }) {
  const list = h("div.card", {}, h("ul", {}, managers.map(manager)));
  return managers.length > 1 && section("managers", "Managers", number(managers.length), list);
}

/** @param {Manager} it */
function manager(it) {
  return h(
    "li.member",
    { "data-key": it.address },
    h(`span.role.${ROLE_TONES[it.role] ?? "warn"}`, {}, capital(it.role)),
    h("bdi", {}, it.address),
    h("span.muted", {}, withBuild(it.why ?? `on ${it.host_name}`, it.build)),
  );
}

/**
 * @param {string} text
 * @param {Build | null | undefined} build
 */
function withBuild(text, build) {
  return build ? `${text} · build ${build.version}` : text;
}
