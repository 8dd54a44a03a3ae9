// What needs a person: problems of the system, and of this page's connection.

import { h } from "./dom.js";
import { capital, clock, count } from "./format.js";
import { command, health, more } from "./parts.js";

/**
 * @param {Board} board
 * @param {Choices} choices
 */
export function attention(board, choices) {
  const { problems, summary } = board;
  const worst = problems.rows[0];
  const tone = worst?.urgent ? "bad" : "warn";
  return h(
    `section.banner.${summary.ok ? "good" : tone}`,
    { id: "attention", "data-key": "attention", "aria-label": "Attention" },
    h("h2", {}, verdict(board)),
    worst &&
      h(
        "ul",
        {},
        problems.rows.map((it) => problem(it, choices)),
      ),
    more(problems),
    summary.notes.map((note) => h("p", {}, `${capital(note)}.`)),
    summary.unlisted > 0 &&
      h("p", {}, `This page leaves out ${count(summary.unlisted, "region")}: see outlive region ls.`),
  );
}

/** @param {Board} board */
export function verdict({ problems, summary }) {
  if (summary.ok) return capital(summary.all_clear);
  return `${count(problems.count, "thing")} ${problems.count === 1 ? "needs" : "need"} attention`;
}

/**
 * @param {Problem} it
 * @param {Choices} choices
 */
function problem(it, choices) {
  const remedies = it.remedies.map((remedy) =>
    h(
      "p.remedy",
      {},
      `${remedy.advice}${remedy.command ? ": " : "."}`,
      remedy.command && command(remedy.command, choices),
    ),
  );
  const key = `${it.label} ${it.remedies[0]?.command}`;
  return h(
    "li.problem",
    { "data-key": key },
    health(it),
    h("div", {}, h("p", {}, `${capital(it.text)}.`), remedies),
  );
}

/**
 * Why the page is not live.
 * @param {State} state
 * @param {Choices} choices
 */
export function notice(state, choices) {
  /** @type {(tone: string, title: string, ...text: Child[]) => Element} */
  const banner = (tone, title, ...text) => h(`div.banner.${tone}`, {}, h("h2", {}, title), h("p", {}, text));
  switch (state.phase) {
    case "lost":
      return banner(
        "bad",
        "The server does not answer",
        !!state.now_ms && `Its last news is from ${clock(state.now_ms)}. `,
        "This page keeps trying, and goes on by itself when the server is back.",
      );
    case "standby":
      return banner(
        "warn",
        "This manager is not active",
        "It is a standby, waits for its units, or is ending. This finds the active manager's console: ",
        command("outlive console", choices),
      );
    case "login":
      return banner(
        "accent",
        "Log in",
        `${capital(state.why ?? "")}. Run this where your context file is, and open the link that it prints: `,
        command("outlive console", choices),
      );
    case "busy":
      return banner("warn", "Too many pages are open", "Close one of them. This page keeps trying.");
    default:
      return null;
  }
}
