// Who may see the console, and how many at once.

import assert from "node:assert/strict";
import { on, once } from "node:events";
import { copyFileSync, readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { connect } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { kill, part, picture, Rig, sees } from "./rig.js";

/**
 * @param {string} url
 * @param {https.RequestOptions} options
 * @returns {Promise<http.IncomingMessage>}
 */
async function request(url, options = {}) {
  const sent = (url.startsWith("https") ? https : http).request(url, { agent: false, ...options });
  return (await once(sent.on("error", () => {}).end(), "response"))[0];
}

/**
 * The first event of a new stream, which stays open.
 * @param {string} url
 * @param {https.RequestOptions} options
 */
async function firstEvent(url, options = {}) {
  const stream = await request(`${url}events`, options);
  for await (const [line] of on(
    createInterface(stream).on("error", () => {}),
    "line",
  )) {
    if (line.includes("phase")) return { stream, ...JSON.parse(line.slice("data:".length)) };
  }
}

/**
 * Logs in without a browser. Returns the options of a request with that login.
 * @param {Rig} rig
 */
async function logIn(rig, options = "") {
  const [url, code] = (await rig.run(`console ${options}`)).url.split("#code=");
  const answer = await request(`${url}login`, { method: "POST", headers: { "outlive-code": code } });
  return { headers: { "outlive-token": (await answer.toArray()).join("") } };
}

test("a login shows only what its identity may see and ends with its rights", async (t) => {
  const rig = new Rig(t);
  const server = await rig.serve("--console-login");
  await rig.run("access issue tenant");
  await rig.run("region create shared --size 1MiB --reader tenant");
  const [primary, backup] = [await rig.member("hidden", "primary"), await rig.member("hidden", "backup")];
  const page = await rig.open(server.url);
  await sees(page.getByRole("alert"), "This browser is not logged in");
  await picture(page, "login");
  const link = (await rig.run("console")).url;
  await page.goto(link);
  await sees(part(page, "Pairs"), "Healthy");
  await kill(primary.child);
  await backup.event("role", "primary");
  rig.load(backup.address);
  await sees(part(page, "Takeovers"), "hidden");
  await sees(page.getByRole("figure"), /Commits a second[1-9]/);
  await page.waitForURL(server.url);

  // Unlike the browser here, these requests verify the server's certificate.
  const ca = readFileSync(join(rig.folder, "unit.media.trust/authority.pem"));
  const asBrowser = async () => ({
    ca,
    headers: { "outlive-token": String(await page.evaluate("localStorage.token")) },
  });
  const administrator = await asBrowser();
  assert.equal((await firstEvent(server.url, administrator)).phase, "live");
  // This stream stays open, so that there are frames which the tenant must not share.
  const other = await rig.open((await rig.run("console")).url);
  await sees(part(other, "Takeovers"), "hidden");
  await page.getByRole("button", { name: "Log out" }).click();
  await sees(page.getByRole("alert"), "not logged in");
  assert.equal((await firstEvent(server.url, administrator)).phase, "login");
  await page.goto(link);
  await sees(page.getByRole("alert"), "used already");

  await page.goto((await rig.run("console --context tenant.context.json")).url);
  await sees(page.getByRole("row"), "shared");
  const { stream: _, ...sent } = await firstEvent(server.url, await asBrowser());
  assert.doesNotMatch(JSON.stringify(sent), /hidden/);
  assert.deepEqual([sent.units, sent.takeovers.count, Math.max(...sent.plots.commits_per_s)], [[], 0, 0]);
  assert.match(
    readFileSync(join(rig.folder, "unit.media.trust/audit.jsonl"), "utf8"),
    /tenant.*console login/,
  );

  await kill(server.child);
  await sees(page.getByRole("status"), "Not connected");
  await server.again();
  await sees(page.getByRole("status"), "Live");
  await rig.run("region deny shared --reader tenant");
  await sees(part(page, "Regions"), "None yet");
  await rig.run("access revoke tenant --yes");
  await sees(page.getByRole("alert"), "tenant was revoked");
  assert.equal(await part(page, "Regions").count(), 0);
});

test("a logout that the server has not confirmed is an error and can be repeated", async (t) => {
  const rig = new Rig(t);
  const server = await rig.serve("--console-login");
  const page = await rig.view();
  await kill(server.child);
  await page.getByRole("button", { name: "Log out" }).click();
  await sees(page.getByRole("alert"), "You are still logged in");
  await server.again();
  await sees(page.getByRole("status"), "Live");
  await sees(page.getByRole("alert"), "You are still logged in");
  await page.getByRole("button", { name: "Log out" }).click();
  await sees(page.getByRole("alert"), /^Log inThis browser is not logged in/);
});

test("a login needs TLS and a certificate that is still trusted", async (t) => {
  const [rig, other] = [new Rig(t), new Rig(t)];
  const [{ url }] = await Promise.all([rig.serve("--console-login"), other.serve()]);
  assert.equal((await request(`${url.replace("https", "http")}events`)).statusCode, 400);
  await rig.run("access issue tenant");
  await rig.run("access revoke tenant --yes");
  await assert.rejects(rig.run("console --context tenant.context.json"), /revoked/);
  const page = await rig.open((await rig.run("console")).url);
  await sees(page.getByRole("status"), "Live");
  const authority = "unit.media.trust/authority.pem";
  copyFileSync(join(other.folder, authority), join(rig.folder, authority));
  await sees(page.getByRole("alert"), "not trusted any more");
});

test("loopback shows nothing without a login and changes nothing", async (t) => {
  const rig = new Rig(t);
  const { url } = await rig.serve();
  await rig.run("region create secret --size 1MiB");
  const stranger = await rig.open(url);
  await sees(stranger.getByRole("status"), /Live|Not logged in/);
  assert.doesNotMatch(await stranger.innerText("body"), /secret/);
  const page = await rig.view();
  await sees(page.getByRole("row"), "secret");
  // Another account's server on any port of this host would get a cookie.
  assert.deepEqual(await page.context().cookies(), []);
  for (const path of [url, `${url}events`]) {
    assert.equal((await request(path, { method: "POST" })).statusCode, 405);
  }
  assert.equal(
    (await request(`${url}events`, { headers: { "sec-fetch-site": "cross-site" } })).statusCode,
    403,
  );
  const policy = String((await request(url)).headers["content-security-policy"]);
  assert.match(policy, /^default-src 'none'.*trusted-types 'none'$/);
  assert.doesNotMatch(policy, /unsafe/);
});

test("streams are bounded and idle connections displace none", async (t) => {
  const rig = new Rig(t);
  const { url } = await rig.serve();
  const open = [];
  for (const name of ["a", "b", "c", "d"]) {
    await rig.run(`access issue ${name}`);
    const login = await logIn(rig, `--context ${name}.context.json`);
    for (let own = 0; own < 16; own++) open.push(await firstEvent(url, login));
    assert.equal((await firstEvent(url, login)).phase, "busy");
  }
  const { hostname, port } = new URL(url);
  for (let idle = 0; idle < 300; idle++)
    await once(
      connect(Number(port), hostname).on("error", () => {}),
      "connect",
    );
  const page = await rig.open((await rig.run("console")).url);
  await sees(page.getByRole("alert"), "Too many pages are open");
  open[0].stream.destroy();
  await sees(page.getByRole("status"), "Live");
});

test("wrong options say what to do", async (t) => {
  const taken = new URL((await new Rig(t).serve()).url).host;
  const rig = new Rig(t);
  const serve = "serve --media memory:size=16MiB --control 127.0.0.1:0 --data 127.0.0.1:0";
  for (const [options, advice] of Object.entries({
    [`--console ${taken}`]: /another process listens there/,
    [`--console ${taken} --metrics ${taken}`]: /give one another port/,
    "--console 7783": /write HOST:PORT/,
    "--console 0.0.0.0:0": /with --advertise-console/,
    "--console 127.0.0.1:0 --advertise-console https://a.example:1": /write HOST:PORT/,
    "--console-login": /required.*--console/,
  })) {
    await assert.rejects(rig.run(`${serve} ${options}`), { stderr: advice });
  }
  await rig.start(serve).event("event", "ready");
  await assert.rejects(rig.run("console"), /this server has no console/);
});
