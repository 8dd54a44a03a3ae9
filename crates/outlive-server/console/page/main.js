// Holds the state and the viewer's choices. Events change them, and `render` shows them.

import { attention, logoutFailure, notice, verdict } from "./attention.js";
import { follow, logIn, logOut } from "./connection.js";
import { h, update } from "./dom.js";
import { managers, pairs, regions, units } from "./inventory.js";
import { fragment, MAX_ROWS } from "./parts.js";
import { activity, selectedTime } from "./plots.js";
import { takeovers } from "./takeovers.js";

const PHASES = {
  connecting: ["Connecting", "muted"],
  live: ["Live", "good"],
  paused: ["Paused", "warn"],
  lost: ["Not connected", "bad"],
  standby: ["Standby", "warn"],
  login: ["Not logged in", "muted"],
  busy: ["Waiting", "warn"],
};
const TYPING_MS = 150;
const COPIED_MS = 2000;
/** An older takeover is no news, even if a search brings it up. */
const RECENT_MS = 120_000;
/** Lines kept for screen readers. */
const NEWS_KEPT = 10;

const byId = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));
const search = /** @type {HTMLInputElement} */ (byId("find"));
const theme = /** @type {HTMLSelectElement} */ (byId("theme"));

/** @type {State} */
let state = { phase: "connecting" };
/** @type {Choices} */
const choices = { find: "", span: "minutes", rows: 20, cursor_ms: null, copied: "" };
let isPaused = false;
let loginFailure = "";
let hasLogoutFailed = false;
let edition = "";
let typing = 0;
/** @type {Following | null} */
let following = null;

/** @type {Record<string, (button: HTMLButtonElement) => unknown>} */
const ACTIONS = {
  copy,
  logout: async () => {
    hasLogoutFailed = !(await logOut());
    if (hasLogoutFailed) return render();
    state = { phase: "connecting" };
    choose({});
  },
  more: () => choose({ rows: Math.min(5 * choices.rows, MAX_ROWS) }),
  span: (button) => choose({ span: button.value }),
  pause: () => {
    isPaused = !isPaused;
    connect();
  },
};

/**
 * @param {State} state
 * @returns {state is Board}
 */
function hasBoard(state) {
  return "summary" in state;
}

function render() {
  const board = hasBoard(state) && state;
  const [phase = "", tone] = PHASES[state.phase];
  const headline = board && state.phase === "live" ? verdict(board) : phase;
  document.title = `${headline} · Outlive`;
  update(byId("phase"), [new Text(phase)]);
  byId("phase").className = `badge ${tone}`;
  byId("pause").ariaPressed = String(isPaused);
  byId("logout").hidden = !state.identity;
  update(byId("logout"), [new Text(`Log out ${state.identity ?? ""}`)]);
  const why = loginFailure || state.why;
  update(byId("notice"), [hasLogoutFailed && logoutFailure(), notice({ ...state, why }, choices)]);
  byId("board").classList.toggle("stale", state.phase !== "live");
  const sections = [attention, activity, pairs, takeovers, regions, units, managers];
  update(byId("board"), board ? sections.map((section) => section(board, choices)) : []);
}

/** @param {State} changed */
function receive(changed) {
  edition ||= changed.edition ?? "";
  if (changed.edition && changed.edition !== edition) return location.reload();
  const before = state;
  // The last state stays for as long as the viewer may see it.
  state = changed.phase === "login" ? changed : { ...state, ...changed };
  if (state.phase === "login") hasLogoutFailed = false;
  if (state.phase === "live") loginFailure = "";
  if (hasBoard(before) && hasBoard(state)) announceChanges(before, state);
  render();
}

/**
 * @param {Board} before
 * @param {Board} now
 */
function announceChanges(before, now) {
  const [newest, known] = [now, before].map((board) => board.takeovers.rows[0]);
  const isRecent = newest && now.now_ms - newest.unix_ms < RECENT_MS;
  if (isRecent && newest.unix_ms > (known?.unix_ms ?? 0)) {
    announce(`${newest.owner} ${newest.cause === "outage" ? "is back in" : "took over"} ${newest.region}.`);
  }
  const [worst, worstBefore] = [now, before].map((board) => board.problems.rows[0]);
  if (now.problems.count !== before.problems.count || worst?.label !== worstBefore?.label) {
    announce(`${verdict(now)}. ${worst?.text ?? ""}`);
  }
}

/** @param {string} text */
function announce(text) {
  const news = byId("news");
  news.append(h("p", {}, text));
  if (news.childElementCount > NEWS_KEPT) news.firstChild?.remove();
}

/** A hidden tab gives its stream up, because a browser has only six connections to one server. */
function connect() {
  if (isPaused || document.hidden) {
    following?.stop();
    following = null;
    state = { ...state, phase: "paused" };
  } else if (following) {
    following.renew();
  } else {
    state = { ...state, phase: "connecting" };
    following = follow(choices, receive);
  }
  render();
}

/**
 * Keeps the choices in the address, so that a view can be bookmarked.
 * @param {Partial<Choices>} changed
 */
function choose(changed) {
  history.replaceState(null, "", fragment(Object.assign(choices, changed)) || location.pathname);
  isPaused = false;
  connect();
}

async function readAddress() {
  const given = new URLSearchParams(location.hash.slice(1));
  const code = given.get("code");
  if (code) {
    loginFailure = await logIn(code);
    // A link to log in keeps the view that was open.
    if (given.size === 1) return choose({});
  }
  search.value = (given.get("find") ?? "").slice(0, search.maxLength);
  choose({ find: search.value, span: given.get("span") === "hour" ? "hour" : "minutes" });
}

/** @param {HTMLButtonElement} button */
async function copy(button) {
  const show = (/** @type {string} */ copied) => {
    choices.copied = copied;
    render();
  };
  try {
    await navigator.clipboard.writeText(button.value);
    show(button.value);
    setTimeout(show, COPIED_MS, "");
  } catch {
    getSelection()?.selectAllChildren(button.previousSibling ?? button);
    announce("The browser did not allow copying. The command is selected.");
  }
}

/** @param {PointerEvent | KeyboardEvent} event */
function moveCursor(event) {
  const slider = event.target instanceof Element && event.target.closest("[role=slider]");
  const time = slider && hasBoard(state) ? selectedTime(event, slider, state.plots) : null;
  if (time === undefined) return;
  if (slider && "key" in event) event.preventDefault();
  if (time === choices.cursor_ms) return;
  choices.cursor_ms = time;
  render();
}

/** @param {string} [chosen] */
function applyTheme(chosen) {
  try {
    if (chosen) localStorage.setItem("theme", chosen);
    theme.value = localStorage.getItem("theme") ?? "auto";
  } catch {
    // Where the browser forbids storage, the choice lasts until the page is loaded again.
  }
  document.documentElement.dataset.theme = theme.value;
}

addEventListener("click", ({ target }) => {
  if (target instanceof HTMLButtonElement) ACTIONS[target.dataset.action ?? ""]?.(target);
});
addEventListener("keydown", (event) => {
  if (event.altKey || event.ctrlKey || event.metaKey) return;
  if (event.key !== "/" || event.target === search) return moveCursor(event);
  event.preventDefault();
  search.focus();
});
addEventListener("pointermove", moveCursor);
addEventListener("pointerdown", moveCursor);
addEventListener("hashchange", readAddress);
document.addEventListener("visibilitychange", connect);
search.addEventListener("input", () => {
  clearTimeout(typing);
  typing = setTimeout(() => choose({ find: search.value.trim() }), TYPING_MS);
});
theme.addEventListener("change", () => applyTheme(theme.value));

applyTheme();
await readAddress();
