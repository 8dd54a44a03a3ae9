// What needs a person: problems of the system, and of this page's connection.

import { h } from "./dom.js";
import { capital, clock, count } from "./format.js";
import { code, command, health, more } from "./parts.js";

/**
 * @param {Board} board
 * @param {Choices} choices
 */
export function attention(board, choices) {
  const { problems, summary } = board;
  const worst = problems.rows[0];
  const tone = worst?.urgent ? "bad" : "warn";
  const attributes = { id: "attention", "data-key": "attention", "aria-label": "Attention" };
  if (board.phase !== "live") {
    // A remedy may no longer fit, so none is offered.
    return h(
      "section.banner",
      attributes,
      h("h2", {}, `Old: this was the state at ${clock(board.now_ms)}`),
      h("p", {}, `The verdict then was “${verdict(board)}”.`),
      problems.rows.map((it) => h("p", {}, `${capital(it.text)}.`)),
    );
  }
  return h(
    `section.banner.${summary.ok ? "good" : tone}`,
    attributes,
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
      // A command that gives the subject up must not look like the repair.
      remedy.command && (it.retires ? code(remedy.command) : command(remedy.command, choices)),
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

export function logoutFailure() {
  return banner(
    "bad",
    "You are still logged in",
    "The server did not confirm the logout, so the login may stay valid. Log out again when it answers.",
  );
}

/**
 * @param {string} tone
 * @param {string} title
 * @param {Child[]} text
 */
function banner(tone, title, ...text) {
  return h(`div.banner.${tone}`, { "data-key": title }, h("h2", {}, title), h("p", {}, text));
}
