// What a person sees and does on the page.

import assert from "node:assert/strict";
import { exec } from "node:child_process";
import { once } from "node:events";
import { rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import axe from "axe-core";
import { kill, part, picture, plotted, Rig, sees } from "./rig.js";

/** @import { Page } from "playwright-core" */

const shell = promisify(exec);

/** @param {Page} page */
async function assertAccessible(page) {
  await page.evaluate(axe.source);
  /** @type {axe.AxeResults} */
  const { violations } = await page.evaluate("axe.run({ preload: false })");
  assert.deepEqual(
    violations.map(({ id, nodes }) => `${id}: ${nodes[0]?.html} ${nodes[0]?.failureSummary}`),
    [],
  );
  assert.ok(await page.evaluate("document.documentElement.scrollWidth <= innerWidth"), "it is too wide");
}

test("a kill shows with its steps and with what to do", async (t) => {
  const rig = new Rig(t);
  await rig.serve();
  await rig.run("region create training --size 48MiB");
  await rig.run("save training -- echo weights");
  await rig.member("sessions", "primary");
  await rig.member("sessions", "backup");
  const [primary, backup] = [await rig.member("orders", "primary"), await rig.member("orders", "backup")];
  rig.load(primary.address);
  const page = await rig.view({ permissions: ["clipboard-read", "clipboard-write"] });
  await sees(page.getByRole("article", { name: "orders" }), /Healthy.*Primary.*Backup.*Lag\d.*Journal[1-9]/);
  await sees(page.getByRole("figure"), /Commits a second[1-9]/);
  await sees(page.getByRole("figure"), /Flush latency[1-9]/);
  await sees(page.getByRole("figure"), /Backup lag\d/);
  await sees(page.getByRole("row"), /training.*1 copy48 MiB0\d+ (s|min) ago/);
  await sees(part(page, "Units"), /Healthy.*free.*Persistent/);
  await sees(part(page, "Units"), /build \d/);
  await sees(page.getByRole("article", { name: "orders" }), /Primary.*build \d.*Backup.*build \d/);
  await plotted(page, 4);
  await sees(page.getByRole("article", { name: "sessions" }), "Healthy");
  await rig.run("switchover sessions --timeout 60s");
  await sees(part(page, "Takeovers"), "sessions handed over");
  await plotted(page, 4);

  const killed = performance.now();
  await kill(primary.child);
  backup.event("role", "primary").then(() => rig.load(backup.address));
  await page.waitForFunction(() => document.body.textContent?.includes("orders primary lost"));
  t.diagnostic(`the kill showed after ${Math.round(performance.now() - killed)} ms`);
  await sees(page.getByRole("log"), `${backup.address} took over orders`);
  await sees(part(page, "Attention"), "Pair orders stops when its only member does");
  await page.getByRole("button", { name: "Copy: outlive kv" }).click();
  const copied = await page.evaluate("navigator.clipboard.readText()");
  assert.equal(copied, `outlive kv --pair orders --listen ${primary.address} --detach`);
  await page.getByText("primary lost").click();
  await sees(page.getByRole("list", { name: "Steps" }), /Detect\d.*Fence[1-9].*Read[1-9].*Resume[1-9]/);
  for (const text of [`${primary.address}, generation 1`, "connection to the unit broke", "up to sequence"]) {
    await sees(page.getByRole("definition"), text);
  }

  await plotted(page, 6);
  await page.getByRole("heading", { name: "Outlive" }).click();
  for (const [device, width] of Object.entries({ desktop: 1200, phone: 360 })) {
    await page.setViewportSize({ width, height: 800 });
    for (const colorScheme of /** @type {const} */ (["dark", "light"])) {
      await page.emulateMedia({ colorScheme });
      await picture(page, `${device}-${colorScheme}`);
      await assertAccessible(page);
    }
  }
  await rig.member("orders", "backup");
  await sees(part(page, "Attention"), "Nothing needs attention");
});

test("a silent primary is named as the cause and the keyboard reaches everything", async (t) => {
  const rig = new Rig(t);
  await rig.serve();
  const page = await rig.view();
  const primary = await rig.member("cache", "primary");
  await rig.member("cache", "backup", "5s");
  primary.child.kill("SIGSTOP");
  await sees(part(page, "Takeovers"), "primary silent");
  const tabTo = async (/** @type {string} */ selector) => {
    for (let presses = 0; (await page.locator(`${selector}:focus`).count()) === 0; presses++) {
      assert.ok(presses < 30, `Tab does not reach ${selector}`);
      await page.keyboard.press("Tab");
    }
  };
  await tabTo("[role=slider]");
  await page.keyboard.press("Home");
  await sees(page.getByRole("figure"), /at \d\d:\d\d:\d\d/);
  await tabTo("summary");
  await page.keyboard.press("Enter");
  await plotted(page, 2);
  await sees(page.locator("details[open]:focus-within"), "Its heartbeats stopped");
  await page.keyboard.type("/other");
  await sees(part(page, "Regions"), "None for “other”");

  await page.getByRole("button", { name: "1 hour" }).press("Enter");
  await page.getByLabel("Colours").selectOption("Dark");
  await page.reload();
  await sees(page.getByRole("button", { pressed: true }), "1 hour");
  assert.equal(await page.evaluate("getComputedStyle(document.body).colorScheme"), "dark");
  await page.getByRole("button", { name: "Pause" }).press("Space");
  await sees(page.getByRole("status"), "Paused");
});

test("hostile names stay text", async (t) => {
  const rig = new Rig(t);
  await rig.serve();
  const page = await rig.view({ viewport: { width: 320, height: 640 } });
  const markup = `"><img src=x onerror=alert(1)><script>alert(1)</script>`;
  // The name of a region cannot hold markup. That of its owner can.
  await assert.rejects(rig.run("region create --size 1MiB", markup));
  const name = `javascript:alert//${"W".repeat(40)}`;
  await rig.run("region create --size 1MiB", name);
  rig.start(`append ${name} --lines --owner`, markup).child.stdin.write("line\n");
  await sees(page.getByRole("cell"), markup);
  await sees(page.getByRole("cell"), /just now|ago/);
  await rig.run(`append ${name} --take-over -- echo line`);
  await page.getByText("on request").click();
  await sees(page.getByRole("definition"), markup);
  await page.getByRole("link", { name }).click();
  await sees(page.getByRole("heading"), "Activity of 1 region");
  await assertAccessible(page);
  await page.getByRole("searchbox").fill(markup);
  await sees(part(page, "Regions"), `None for “${markup}”`);
  assert.equal(await page.locator("main img, main script").count(), 0);
});

test("a lost server is said and comes back by itself", async (t) => {
  const rig = new Rig(t);
  const server = await rig.serve();
  await rig.run("region create kept --size 1MiB");
  await rig.run("append kept -- echo line");
  const page = await rig.view();
  await sees(page.getByRole("row"), "kept");
  server.child.kill("SIGSTOP");
  await sees(page.getByRole("alert"), "The server does not answer");
  server.child.kill("SIGCONT");
  await sees(page.getByRole("status"), "Live");
  await kill(server.child);
  await sees(page.getByRole("alert"), "The server does not answer");
  assert.equal(await page.getByText("needs attention").and(page.getByRole("heading")).count(), 0);
  await picture(page, "lost");
  await server.again();
  await sees(page.getByRole("status"), "Live");
  await sees(page.getByRole("row"), /kept.*over \d+ (s|min) ago/);
});

test("a failed medium is not taken for a unit to restart", async (t) => {
  const rig = new Rig(t);
  await rig.serve();
  const page = await rig.view();
  rmSync(join(rig.folder, "unit.media"));
  await sees(part(page, "Attention"), "no working unit");
  await assert.rejects(rig.run("region create late --size 1MiB"));
  await plotted(page, 2);
  await sees(part(page, "Attention"), "copy the medium before you stop the unit");
  await picture(page, "failed");
});

test("a manager shows copies and a lost unit once it is active", async (t) => {
  const rig = new Rig(t);
  const unit = async () => {
    const options = "--admin 127.0.0.1:0 --data 127.0.0.1:0 --trust trust --audit-log off";
    const { child, event } = rig.start(`unit --media memory:size=32MiB ${options}`);
    return { child, admin: (await event("event", "ready")).admin };
  };
  const [a, b, c] = [await unit(), await unit(), await unit()];
  const free = createServer().listen(0, rig.host);
  await once(free, "listening");
  const control = `${rig.host}:${Object(free.address()).port}`;
  await once(free.close(), "close");
  a.child.kill("SIGSTOP");
  const line = `manager --unit ${a.admin} --trust trust --control ${control} --manager ${control}`;
  const manager = rig.start(`${line} --console ${rig.host}:0`);
  const page = await rig.open((await manager.event("event", "standing_by")).console);
  await sees(page.getByRole("alert"), "This browser is not logged in");
  a.child.kill("SIGCONT");
  await manager.event("event", "ready");
  await page.goto((await rig.run("console")).url);
  await rig.run(`unit add ${b.admin} --host b`);
  await rig.run(`unit add ${c.admin} --host c --witness`);
  await rig.run("region create orders --size 8MiB --copies 2");
  rig.load((await rig.member("orders", "primary")).address);
  await sees(page.getByRole("row"), /2 copies.*b in sync.*c votes.*just now/);
  await kill(b.child);
  await sees(part(page, "Attention"), /on b does not answer/);
  await sees(page.getByRole("row"), "b away");
  await picture(page, "unit-away");
  await Promise.all([kill(a.child), kill(c.child)]);
  await sees(part(page, "Attention"), "No majority");
  await kill(manager.child);
  rig.start(`${line} --console ${new URL(page.url()).host}`);
  await sees(page.getByRole("alert"), "This manager is not active");
  await sees(part(page, "Attention"), /^Old/);
});

test("the demo opens the page while it kills primaries", async (t) => {
  const rig = new Rig(t);
  const browser = join(rig.folder, "browser");
  writeFileSync(browser, '#!/bin/sh\necho "$1" > opened\n', { mode: 0o700 });
  Object.assign(rig.env, { BROWSER: browser });
  await shell("mkfifo opened", { cwd: rig.folder });
  rig.start("demo --watch --slow-disk 0 --clients 1 --kills 300 --seconds 600");
  const page = await rig.open(
    (await shell("cat opened", { cwd: rig.folder, timeout: 90_000 })).stdout.trim(),
  );
  await sees(part(page, "Takeovers"), "primary lost");
});
