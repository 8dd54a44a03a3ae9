// Commits, latency and lag over time. Each plot lies under a slider, so that pointer, keyboard and
// screen reader can read any of its values.

import { h } from "./dom.js";
import { clock, count, duration, number } from "./format.js";
import { section } from "./parts.js";

/** A shorter history fills only the right part of a plot. */
const FEWEST_STEPS = 20;
const SPANS = { minutes: "5 min", hour: "1 hour" };

/**
 * @typedef {object} Plot
 * @property {string} title
 * @property {string} tone
 * @property {Values} values
 * @property {Values} [peaks]
 * @property {(value: number) => string} text
 * @property {string} none What a missing value means.
 */

/**
 * @param {Board} board
 * @param {Choices} choices
 */
export function activity(board, choices) {
  const { plots, summary } = board;
  /** @type {Plot[]} */
  const all = [
    { title: "Commits a second", tone: "good", values: plots.commits_per_s, text: number, none: "–" },
    {
      title: "Flush latency",
      tone: "accent",
      values: plots.flush_mean_us,
      peaks: plots.flush_longest_us,
      text: duration,
      none: "No flush",
    },
    {
      title: "Backup lag",
      tone: "violet",
      values: plots.lag_sets,
      text: (sets) => count(sets, "set"),
      none: "No backup",
    },
  ];
  const spans = Object.entries(SPANS).map(([value, text]) =>
    h("button", { "data-action": "span", value, "aria-pressed": value === choices.span }, text),
  );
  return section(
    "activity",
    choices.find ? `Activity of ${count(board.regions.count, "region")}` : "Activity",
    h("div.tools", {}, h("span.legend", {}, "takeover"), spans),
    h(
      "div.cards",
      {},
      all.map((it) => plot(it, board, choices.cursor_ms)),
    ),
    summary.unplotted > 0 &&
      h("p.more", {}, `The plots leave out ${count(summary.unplotted, "active region")}.`),
  );
}

/**
 * The time that a pointer or a key selects on a plot: null for now, undefined for any other key.
 * @param {PointerEvent | KeyboardEvent} event
 * @param {Element} slider
 * @param {Plots} plots
 */
export function selectedTime(event, slider, plots) {
  const [first, now] = [Number(slider.ariaValueMin), Number(slider.ariaValueNow)];
  /** @type {Record<string, number>} */
  const keys = {
    ArrowLeft: now - 1,
    ArrowDown: now - 1,
    ArrowRight: now + 1,
    ArrowUp: now + 1,
    PageDown: now - 10,
    PageUp: now + 10,
    Home: first,
    End: 0,
    Escape: 0,
  };
  const box = slider.getBoundingClientRect();
  const step = "key" in event ? keys[event.key] : ((event.clientX - box.right) / box.width) * width(plots);
  if (step === undefined) return undefined;
  return step >= 0 ? null : plots.end_ms + step * plots.step_ms;
}

/** @param {Plots} plots */
function width(plots) {
  return Math.max(plots.commits_per_s.length - 1, FEWEST_STEPS);
}

/**
 * In the drawing, x counts steps and is 0 now, and y goes from 0 at the bottom to -100.
 * @param {Plot} it
 * @param {Board} board
 * @param {number | null} cursorMs
 */
function plot({ title, tone, values, peaks, text, none }, { plots, takeovers }, cursorMs) {
  const [last, steps] = [values.length - 1, width(plots)];
  const x = (/** @type {number} */ ms) => Math.min((ms - plots.end_ms) / plots.step_ms, 0);
  const time = (/** @type {number} */ step) => clock(plots.end_ms + step * plots.step_ms);
  const cursor = Math.max(Math.round(x(cursorMs ?? plots.end_ms)), -last);
  const [value, peak] = [values[last + cursor] ?? null, peaks?.[last + cursor]];
  const reading = value === null ? none : text(value);
  const detail =
    `${peak ? `mean, longest ${text(peak)}` : ""} ${cursor < 0 ? `at ${time(cursor)}` : ""}`.trim();
  const highest = Math.max(...values.map((it) => it ?? 0));
  const top = roundedUp(highest);
  const lines = stretches(values, top);
  const changes = takeovers.rows.filter((it) => it.cause !== "outage");
  const marks = changes.map((it) => x(it.unix_ms)).filter((at) => at >= -steps);
  const drawing = h(
    "svg",
    { viewBox: `${-steps} -100 ${steps} 100`, preserveAspectRatio: "none", "aria-hidden": true },
    h("path.grid", { d: [0, -50, -100].map((y) => `M0 ${y}H${-steps}`).join("") }),
    h("path.area", { d: lines.map((line) => `M${line.join("L")}V0H${line[0]?.[0]}Z`).join("") }),
    h("path.mark", { d: marks.map((at) => `M${at} 0V-100`).join("") }),
    h("path.line", { d: lines.map((line) => `M${line.join("L")}h0`).join("") }),
    cursor < 0 && h("path.cursor", { d: `M${cursor} 0V-100` }),
  );
  const slider = {
    role: "slider",
    tabindex: 0,
    "aria-label": `${title} over time`,
    "aria-valuemin": -last,
    "aria-valuemax": 0,
    "aria-valuenow": cursor,
    // A value that changed every second would keep a screen reader talking.
    "aria-valuetext": cursor < 0 ? `${reading} ${detail}` : "now",
  };
  return h(
    `figure.card.plot.${tone}`,
    {},
    h("figcaption.muted", {}, title),
    h("p.reading", {}, h("strong", {}, reading), h("span.muted", {}, detail)),
    h("p.axis.top", { "aria-hidden": true }, highest > 0 && text(top)),
    h("div", slider, drawing),
    h("p.axis", { "aria-hidden": true }, h("span", {}, time(-steps)), h("span", {}, time(0))),
  );
}

/**
 * The points of each stretch without a missing value.
 * @param {Values} values
 * @param {number} top
 */
function stretches(values, top) {
  /** @type {[number, number][][]} */
  const lines = [[]];
  for (const [at, value] of values.entries()) {
    if (value === null) lines.push([]);
    else lines.at(-1)?.push([at + 1 - values.length, Math.round((-1000 * value) / top) / 10]);
  }
  return lines.filter((line) => line.length > 0);
}

/** @param {number} value */
function roundedUp(value) {
  const unit = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return Math.max(Math.ceil(value / unit), 1) * unit;
}
