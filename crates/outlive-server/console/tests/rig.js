// Real processes on loopback, and a real browser, for one test each.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { chromium } from "playwright-core";

/** @import { ChildProcess } from "node:child_process" */
/** @import { BrowserContextOptions, Locator, Page } from "playwright-core" */

/** Only a page that is stuck takes this long. */
const PATIENCE_MS = 90_000;
const COMMAND = setting("OUTLIVE_COMMAND");

/** @param {string} name */
function setting(name) {
  return process.env[name] ?? assert.fail(`${name} is not set: run \`cargo xtask console\``);
}

export class Rig {
  folder = mkdtempSync(join(tmpdir(), "outlive-"));
  env = {
    ...process.env,
    HOME: this.folder,
    TMPDIR: this.folder,
    OUTLIVE_CONTEXT: join(this.folder, "context.json"),
  };
  /** Clients' own ports are on 127.0.0.1, so none takes a port here while its server restarts. */
  host = `127.1.${(process.pid >> 8) & 255}.${process.pid & 255}`;
  /** Of the commands that start from now on. */
  retryFor = "60s";
  /** @type {(() => unknown)[]} */
  #endings = [() => rmSync(this.folder, { recursive: true, maxRetries: 5 })];
  /** @type {string[]} */
  #faults = [];

  /** @param {import("node:test").TestContext} test */
  constructor(test) {
    test.after(async () => {
      for (const end of this.#endings.reverse()) await end();
      assert.deepEqual(this.#faults, []);
    });
  }

  /**
   * Runs a command to its end, and returns its result.
   * @param {string} line Arguments without blanks in them.
   * @param {string[]} more Any arguments.
   */
  async run(line, ...more) {
    const { stdout } = await promisify(execFile)(COMMAND, this.#words(line, more), {
      cwd: this.folder,
      env: this.env,
    });
    return JSON.parse(stdout);
  }

  /**
   * Starts a command that goes on.
   * @param {string} line
   * @param {string[]} more
   */
  start(line, ...more) {
    const child = spawn(COMMAND, this.#words(line, more), { cwd: this.folder, env: this.env });
    this.#endings.push(() => kill(child));
    let log = "";
    child.stderr.on("data", (text) => {
      log += text;
    });
    const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
    /** The next event whose field has this value. @type {(field: string, value: string) => Promise<any>} */
    const event = async (field, value) => {
      for (;;) {
        const found = JSON.parse((await lines.next()).value ?? assert.fail(`${line} has ended: ${log}`));
        if (found[field] === value) return found;
      }
    };
    return { child, event };
  }

  /**
   * @param {string} line
   * @param {string[]} more
   */
  #words(line, more) {
    const global = `--json --retry-for ${this.retryFor} --die-with-parent ${process.pid}`;
    return [...`${global} ${line}`.trim().split(" "), ...more];
  }

  /** @param {string} options */
  async serve(options = "", [control, data, page] = Array(3).fill(`${this.host}:0`)) {
    const listeners = `--control ${control} --data ${data} --console ${page}`;
    const { child, event } = this.start(`serve --media file:unit.media,size=128MiB ${listeners} ${options}`);
    const ready = await event("event", "ready");
    const url = String(ready.console);
    return { child, url, again: () => this.serve(options, [ready.control, ready.data, new URL(url).host]) };
  }

  /**
   * By default silence causes no takeover, because a busy machine may be the reason for it.
   * @param {string} pair
   * @param {string} role
   */
  async member(pair, role, suspectAfter = "10m", listen = `${this.host}:0`) {
    const { child, event } = this.start(
      `kv --pair ${pair} --size 8MiB --listen ${listen} --suspect-after ${suspectAfter}`,
    );
    const address = String((await event("event", "listening")).address);
    await event("role", role);
    return { child, event, address };
  }

  /**
   * Writes to a member for as long as it lives.
   * @param {string} address
   */
  load(address) {
    const { hostname, port } = new URL(`tcp://${address}`);
    const socket = connect(Number(port), hostname);
    let writes = 0;
    const write = () => socket.write(`SET key${writes++ % 700} ${"x".repeat(1000)}\r\n`);
    socket
      .on("connect", write)
      .on("data", write)
      .on("error", () => {});
    this.#endings.push(() => socket.destroy());
  }

  /**
   * Opens the active manager's page as the administrator.
   * @param {BrowserContextOptions} options
   */
  async view(options = {}) {
    const page = await this.open((await this.run("console")).url, options);
    await sees(page.getByRole("status"), "Live");
    return page;
  }

  /**
   * Opens a page. An exception in it, a breach of its policy, or a request to another server fails
   * the test.
   * @param {string} url
   * @param {BrowserContextOptions} options
   */
  async open(url, options = {}) {
    const args = ["--disable-gpu", "--disable-quic", "--no-proxy-server"];
    const browser = await chromium.launch({ executablePath: setting("OUTLIVE_BROWSER"), args });
    this.#endings.push(() => browser.close());
    const page = await browser.newPage({
      ignoreHTTPSErrors: true,
      viewport: { width: 1200, height: 800 },
      ...options,
    });
    page.setDefaultTimeout(PATIENCE_MS);
    page.on("pageerror", (error) => this.#faults.push(String(error.stack)));
    page.on("console", (line) => line.text().includes("Content Security") && this.#faults.push(line.text()));
    page.on("request", (it) => it.url().startsWith(new URL(url).origin) || this.#faults.push(it.url()));
    await page.goto(url);
    return page;
  }
}

/**
 * @param {ChildProcess} child
 * @param {NodeJS.Signals} signal
 */
export async function kill(child, signal = "SIGKILL") {
  if (child.kill(signal)) await once(child, "exit");
}

/**
 * Waits until the plots have so many more seconds.
 * @param {Page} page
 * @param {number} seconds
 */
export async function plotted(page, seconds) {
  const first = Number(await page.getByRole("slider").first().getAttribute("aria-valuemin"));
  await page.waitForFunction(
    (it) => Number(document.querySelector("[role=slider]")?.ariaValueMin) <= it,
    first - seconds,
  );
}

/**
 * Waits until a person can read the text there.
 * @param {Locator} place
 * @param {string | RegExp} text
 */
export async function sees(place, text) {
  try {
    await place.filter({ hasText: text }).first().waitFor();
  } catch (error) {
    assert.fail(`${error}\nThe page says:\n${await place.page().innerText("body")}`);
  }
}

/**
 * @param {Page} page
 * @param {string} name
 */
export function part(page, name) {
  return page.getByRole("region", { name });
}

/**
 * @param {Page} page
 * @param {string} name
 */
export async function picture(page, name) {
  const folder = setting("OUTLIVE_PICTURES");
  mkdirSync(folder, { recursive: true });
  await page.screenshot({ path: join(folder, `${name}.png`), fullPage: true, caret: "initial" });
}
