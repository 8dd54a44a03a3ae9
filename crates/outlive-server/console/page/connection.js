// Follows the server's events, and connects again when they end.

/** The server sends at least one event a second. */
const SILENCE_MS = 5000;
const FIRST_RETRY_MS = 250;
const LONGEST_RETRY_MS = 2000;

/**
 * @param {Choices} choices
 * @param {(changed: State) => void} notify Gets the sections that have changed.
 * @returns {() => void} Stops following.
 */
export function follow({ find, span, rows }, notify) {
  /** @type {EventSource} */
  let source;
  let timer = 0;
  let retryMs = FIRST_RETRY_MS;

  function stop() {
    source.close();
    clearTimeout(timer);
  }

  // The browser's own retries end after an error status, and never notice a silent server.
  function retry() {
    stop();
    timer = setTimeout(connect, retryMs);
    retryMs = Math.min(2 * retryMs, LONGEST_RETRY_MS);
  }

  function lose() {
    retry();
    notify({ phase: "lost" });
  }

  function connect() {
    source = new EventSource(`events?span=${span}&rows=${rows}&find=${encodeURIComponent(find)}`);
    timer = setTimeout(lose, SILENCE_MS);
    source.onerror = lose;
    source.onmessage = (event) => {
      /** @type {State} */
      const changed = JSON.parse(event.data);
      if (changed.phase === "login" || changed.phase === "busy") {
        retry();
      } else {
        clearTimeout(timer);
        timer = setTimeout(lose, SILENCE_MS);
        retryMs = FIRST_RETRY_MS;
      }
      notify(changed);
    };
  }

  connect();
  return stop;
}

/**
 * Exchanges the code of a link for a cookie.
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
    return answer.ok ? "" : await answer.text();
  } catch {
    return "the server did not answer the login";
  }
}

/** The stream of events then shows the outcome: a login that has ended, or a lost server. */
export async function logOut() {
  await fetch("login", { method: "DELETE" }).catch(() => undefined);
}
