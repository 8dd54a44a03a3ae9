// Elements that several sections use.

import { h } from "./dom.js";
import { capital, number } from "./format.js";

/** The server sends no more rows of one list. */
export const MAX_ROWS = 1000;

/**
 * @param {string} id
 * @param {string} title
 * @param {Child} aside Stands beside the title.
 * @param {(Child | Child[])[]} content
 */
export function section(id, title, aside, ...content) {
  const head = h("div.head", { "data-key": "head" }, h("h2", { id: `${id}-title` }, title), aside);
  return h("section", { id, "data-key": id, "aria-labelledby": `${id}-title` }, head, ...content);
}

/** @param {List<unknown>} list */
export function more({ count, rows }) {
  if (count === rows.length) return null;
  const next =
    rows.length < MAX_ROWS
      ? h("button", { "data-action": "more" }, "Show more")
      : "Search for the others by name.";
  return h("p.more", {}, `${number(rows.length)} of ${number(count)}. `, next);
}

/**
 * @param {Choices} choices
 * @param {string} text What to say if there is no search.
 */
export function empty({ find }, text) {
  return h("p.card.empty", {}, find ? `None for “${find.replace(/^=/, "")}”.` : text);
}

/** @param {Problem | null} problem */
export function health(problem) {
  if (!problem) return h("span.badge.good", {}, "Healthy");
  return h(`span.badge.${problem.urgent ? "bad" : "warn"}`, {}, capital(problem.label.toLowerCase()));
}

/**
 * The end of the address of a view; empty for the first view.
 * @param {Pick<Choices, "find" | "span">} choices
 */
export function fragment({ find, span }) {
  const kept = String(new URLSearchParams({ ...(find && { find }), ...(span === "hour" && { span }) }));
  return kept && `#${kept}`;
}

/**
 * @param {string} name
 * @param {Choices} choices
 */
export function nameLink(name, { span }) {
  return h("a", { href: fragment({ find: `=${name}`, span }), title: `Show only ${name}` }, name);
}

/**
 * @param {string} text
 * @param {Choices} choices
 */
export function command(text, { copied }) {
  const verb = copied === text ? "Copied" : "Copy";
  const copy = h("button", { "data-action": "copy", value: text, "aria-label": `${verb}: ${text}` }, verb);
  return h("span.command", {}, code(text), copy);
}

/** @param {string} text */
export function code(text) {
  // A line breaks between words, and not after the hyphens of an option.
  const words = text.split(/( )/).map((word) => (word === " " ? word : h("span", {}, word)));
  return h("code", {}, words);
}

/**
 * A part of a horizontal track, for the eye only: the figure stands beside it.
 * @param {string} tone
 * @param {number} from From 0 to 1.
 * @param {number} share From 0 to 1.
 */
export function bar(tone, from, share) {
  const width = share > 0 ? Math.min(Math.max(100 * share, 1), 100) : 0;
  const part = h("rect", {
    x: `${Math.min(100 * from, 100 - width)}%`,
    width: `${width}%`,
    height: "100%",
    rx: 3,
  });
  return h(`svg.bar.${tone}`, { "aria-hidden": true }, part);
}

/**
 * @param {string} term
 * @param {Child[]} description
 */
export function fact(term, ...description) {
  return h("div", { "data-key": term }, h("dt", {}, term), h("dd", {}, description));
}
