// The page says only what it knows.

import assert from "node:assert/strict";
import { test } from "node:test";
import { kill, part, picture, plotted, Rig, sees } from "./rig.js";

/** @import { Page } from "playwright-core" */

/**
 * Starts a server and a pair, and opens the page when it says that all is well.
 * @param {import("node:test").TestContext} test
 */
async function healthyPair(test) {
  const rig = new Rig(test);
  const server = await rig.serve();
  const [primary, backup] = [await rig.member("orders", "primary"), await rig.member("orders", "backup")];
  const page = await rig.view({ permissions: ["clipboard-read", "clipboard-write"] });
  await sees(page.getByRole("article", { name: "orders" }), /Healthy.*Primary.*Backup/);
  await sees(page.locator("#attention.good"), "Nothing needs attention");
  return { rig, server, primary, backup, page };
}

/** @param {Page} page */
async function seesOldVerdict(page) {
  await sees(part(page, "Attention"), /^Old: this was the state at \d\d:.*Nothing needs attention/);
  assert.equal(await page.locator("#attention.good, #board:not(.stale)").count(), 0);
  assert.doesNotMatch(await page.title(), /attention/);
}

/**
 * Where the takeover by this generation shows its time.
 * @param {Page} page
 * @param {string} region
 * @param {number} generation
 */
function takeoverTime(page, region, generation) {
  return page.locator(`[data-key="${region} ${generation}"] summary .total`);
}

test("a paused page marks its verdict as old", async (t) => {
  const { backup, page } = await healthyPair(t);
  await page.getByRole("button", { name: "Pause" }).click();
  await kill(backup.child);
  await seesOldVerdict(page);
  await picture(page, "paused");
  await page.getByRole("button", { name: "Pause" }).click();
  await sees(page.locator("#attention.warn"), "stops when its only member does");
});

test("typing does not keep the verdict of a server that hangs", async (t) => {
  const { server, page } = await healthyPair(t);
  server.child.kill("SIGSTOP");
  // Each letter asks for a new stream, well within the silence that the page tolerates.
  for (let letters = 0; (await page.getByRole("status").innerText()) === "Live"; letters++) {
    assert.ok(letters < 20, "the page still says that it is live");
    await page.getByRole("searchbox").pressSequentially("o", { delay: 500 });
  }
  await seesOldVerdict(page);
});

test("a server that stops cleanly leaves its last state, marked as old", async (t) => {
  const { server, page } = await healthyPair(t);
  await kill(server.child, "SIGTERM");
  await sees(page.getByRole("alert"), "The server does not answer");
  await seesOldVerdict(page);
  await sees(page.getByRole("article", { name: "orders" }), /Primary.*Backup/);
});

test("an outage of the server is no takeover, and a killed primary still is", async (t) => {
  const rig = new Rig(t);
  const server = await rig.serve();
  const page = await rig.view();
  rig.retryFor = "2s";
  const primary = await rig.member("orders", "primary");
  await kill(server.child, "SIGTERM");
  // The outage has outlasted the primary's patience, so it must open its region again.
  await primary.event("role", "starting");
  await server.again();
  await sees(part(page, "Takeovers"), /orders [a-z]/);
  assert.match(await part(page, "Takeovers").innerText(), /orders server outage/);
  await kill(primary.child);
  await rig.member("orders", "primary", "10m", primary.address);
  await sees(part(page, "Takeovers"), /orders primary lost.*orders server outage/);
});

test("a pair that was stopped is not called healthy", async (t) => {
  const { rig, page } = await healthyPair(t);
  await rig.run("stop orders --yes");
  await sees(part(page, "Attention"), "was stopped by an operator");
  assert.equal(await page.getByRole("article", { name: "orders" }).locator(".badge").innerText(), "Stopped");
});

test("a dead pair has the same problem and remedy after a restart of the server", async (t) => {
  const { server, primary, backup, page } = await healthyPair(t);
  const seesProblem = async () => {
    await sees(part(page, "Attention").getByRole("listitem"), "obody serves");
    assert.equal(await part(page, "Attention").locator(".badge.bad").innerText(), "No primary");
    assert.equal(await part(page, "Attention").locator("code").innerText(), "outlive status orders");
  };
  await kill(backup.child);
  await kill(primary.child);
  await seesProblem();
  await kill(server.child);
  await sees(page.getByRole("status"), "Not connected");
  await server.again();
  await seesProblem();
});

test("a command that retires a service is not offered for copying", async (t) => {
  const rig = new Rig(t);
  await rig.serve();
  const page = await rig.view();
  await rig.run("region create bills --size 1MiB");
  const service = rig.start("append bills --lines --owner billing");
  await sees(page.getByRole("cell"), "billing");
  await kill(service.child);
  await sees(part(page, "Attention"), "Only to retire it: outlive takeover bills");
  assert.equal(await page.getByRole("button", { name: "Copy" }).count(), 0);
});

test("a takeover's time is what clients waited", async (t) => {
  const { rig, primary, backup, page } = await healthyPair(t);
  const atLeastTwoSeconds = /^([2-9]|\d\d+)(\.\d)? s$/;
  // A backup process that is held up suspects the primary late.
  backup.child.kill("SIGSTOP");
  await plotted(page, 1);
  await kill(primary.child);
  await plotted(page, 4);
  backup.child.kill("SIGCONT");
  await sees(takeoverTime(page, "orders", 2), /\d/);
  assert.match(await takeoverTime(page, "orders", 2).innerText(), atLeastTwoSeconds);

  // One that is held back suspects it immediately, and takes over late.
  await rig.member("orders", "backup");
  await rig.run("pause orders");
  await kill(backup.child);
  await plotted(page, 4);
  await rig.run("resume orders");
  await sees(takeoverTime(page, "orders", 3), /\d/);
  assert.match(await takeoverTime(page, "orders", 3).innerText(), atLeastTwoSeconds);
});

test("the remedy for a missing backup process starts one", async (t) => {
  const { rig, backup, page } = await healthyPair(t);
  await kill(backup.child);
  await part(page, "Attention").getByRole("button", { name: "Copy" }).click();
  const command = String(await page.evaluate("navigator.clipboard.readText()"));
  assert.match(command, /^outlive kv .* --detach$/);
  // In the foreground, so that it ends with the test.
  rig.start(command.slice("outlive ".length, -" --detach".length));
  await sees(page.locator("#attention.good"), "Nothing needs attention");
});

test("a bookmark keeps its time span", async (t) => {
  const { page } = await healthyPair(t);
  const span = page.getByRole("region", { name: "Activity" }).getByRole("button", { pressed: true });
  await page.getByRole("link", { name: "orders" }).first().click();
  await sees(page.getByRole("heading"), "Activity of 1 region");
  const minutes = page.url();
  await page.getByRole("button", { name: "1 hour" }).click();
  await sees(span, "1 hour");
  const hour = await page.getByRole("link", { name: "orders" }).first().getAttribute("href");
  await page.goto(minutes);
  await sees(span, "5 min");
  await page.goto(new URL(String(hour), minutes).href);
  await sees(span, "1 hour");
});

test("the first commits of a region that is older than the server are counted", async (t) => {
  const rig = new Rig(t);
  const server = await rig.serve();
  await rig.run("region create older --size 1MiB");
  await kill(server.child, "SIGTERM");
  await server.again();
  const page = await rig.view();
  await sees(page.getByRole("row"), /older.*never/);
  await plotted(page, 1);
  await rig.run("append older --lines -- seq 7");
  await sees(page.getByRole("row"), /older.*(just now|ago)/);
  assert.doesNotMatch(await page.getByRole("row", { name: "older" }).innerText(), /over/);
  await sees(page.getByRole("figure", { name: "Commits a second" }).locator(".axis.top"), /[1-9]/);
});

test("three hosts show a lost host, and the next manager shows the takeover", async (t) => {
  const rig = new Rig(t);
  const host = async (/** @type {number} */ number, joining = "") => {
    const address = rig.host.replace("127.1.", `127.${number}.`);
    const own = `--media file:${number}.media,size=128MiB --context ${number}.json --site ${address}`;
    const { child, event } = rig.start(`serve ${own} --console ${address}:0 ${joining}`);
    return { child, address, ...(await event("event", "ready")) };
  };
  const first = await host(2);
  await host(3, "--join 2.media.trust/second-host.token");
  await host(4, "--join 2.media.trust/third-host.token");
  rig.env.OUTLIVE_CONTEXT = "3.json";
  const [primary] = [await rig.member("orders", "primary"), await rig.member("orders", "backup")];
  await rig.run("status --check --wait 90s");
  const page = await rig.view();
  assert.equal(new URL(page.url()).hostname, first.address);
  await sees(page.locator("#attention.good"), "Nothing needs attention");
  await sees(part(page, "Managers"), /Active.*Standby.*Standby/);
  await sees(page.getByRole("row"), /orders.*2 copies.*in sync.*in sync.*votes/);
  assert.equal(await part(page, "Units").getByText("Healthy").count(), 3);
  await picture(page, "three-hosts");

  await kill(first.child);
  await seesOldVerdict(page);
  const next = await rig.view();
  assert.notEqual(new URL(next.url()).hostname, first.address);
  await sees(part(next, "Attention"), `on ${first.address} does not answer`);
  await kill(primary.child);
  await sees(part(next, "Takeovers"), "orders primary lost");
  await picture(next, "host-lost");

  await host(2);
  await rig.member("orders", "backup");
  await sees(next.locator("#attention.good"), "Nothing needs attention");
});
