// Logs in and out, follows the server's events, and connects again when they end.

/** The server sends at least one event a second. */
const SILENCE_MS = 5000;
const FIRST_RETRY_MS = 250;
const LONGEST_RETRY_MS = 2000;

/** The login's token, where the browser forbids storage. It then lasts until the page is loaded again. */
let unstoredToken = "";

/**
 * @param {Choices} choices
 * @param {(changed: State) => void} notify Gets the sections that have changed.
 * @returns {Following}
 */
export function follow(choices, notify) {
  /** @type {AbortController | null} Null between two attempts. */
  let attempt = null;
  let timer = 0;
  let retryMs = FIRST_RETRY_MS;

  function stop() {
    attempt?.abort();
    attempt = null;
    clearTimeout(timer);
  }

  function retry() {
    stop();
    timer = setTimeout(connect, retryMs);
    retryMs = Math.min(2 * retryMs, LONGEST_RETRY_MS);
  }

  function lose() {
    retry();
    notify({ phase: "lost" });
  }

  function expectEvent() {
    clearTimeout(timer);
    timer = setTimeout(lose, SILENCE_MS);
  }

  // A new stream that replaces another gets no more time than that had left.
  async function connect() {
    if (attempt) attempt.abort();
    else expectEvent();
    attempt = new AbortController();
    const { signal } = attempt;
    for await (const changed of events(choices, signal)) {
      if (signal.aborted) return;
      if (changed.phase === "login" || changed.phase === "busy") {
        retry();
      } else {
        expectEvent();
        retryMs = FIRST_RETRY_MS;
      }
      notify(changed);
    }
    if (!signal.aborted) lose();
  }

  connect();
  return { renew: connect, stop };
}

/**
 * The events of one stream, until it ends or fails. An `EventSource` could not send the token.
 * @param {Choices} choices
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<State>}
 */
async function* events({ find, span, rows }, signal) {
  try {
    const query = `span=${span}&rows=${rows}&find=${encodeURIComponent(find)}`;
    const answer = await fetch(`events?${query}`, { headers: credentials(), signal });
    if (!answer.ok || !answer.body) return;
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let part = await reader.read(); !part.done; part = await reader.read()) {
      const lines = (rest + part.value).split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines) if (line.startsWith("data:")) yield JSON.parse(line.slice("data:".length));
    }
  } catch {
    // The caller treats a stream that has failed like one that has ended.
  }
}

/**
 * Exchanges the code of a link for a token.
 * @param {string} code
 * @returns {Promise<string>} Why that failed; empty if it did not.
 */
export async function logIn(code) {
  try {
    const signal = AbortSignal.timeout(6 * SILENCE_MS);
    const answer = await fetch("login", {
      method: "POST",
      headers: { "outlive-code": encodeURIComponent(code) },
      signal,
    });
    const text = await answer.text();
    if (!answer.ok) return text;
    keepToken(text);
    return "";
  } catch {
    return "the server did not answer the login";
  }
}

/** Returns whether the server has ended the login. Otherwise the token stays, for another attempt. */
export async function logOut() {
  const request = { method: "DELETE", headers: credentials(), signal: AbortSignal.timeout(SILENCE_MS) };
  const answer = await fetch("login", request).catch(() => null);
  if (answer?.ok) keepToken("");
  return answer?.ok ?? false;
}

/** @param {string} token */
function keepToken(token) {
  try {
    localStorage.setItem("token", token);
  } catch {
    unstoredToken = token;
  }
}

function credentials() {
  try {
    return { "outlive-token": unstoredToken || (localStorage.getItem("token") ?? "") };
  } catch {
    return { "outlive-token": unstoredToken };
  }
}
