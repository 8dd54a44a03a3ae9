// BullMQ's worker or producer, two contenders for redlocks, or a counter. For the events, see
// `events.py`.
const { appendFileSync } = require("node:fs");
const { setTimeout } = require("node:timers/promises");
const { Queue, QueueEvents, Worker } = require("bullmq");
const Redis = require("ioredis");
const Redlock = require("redlock");

const proxyUrl = process.env.REDIS_URL;
const connection = proxyUrl ? { url: proxyUrl } : require("../settings/ioredis.js").connection;

const PAUSE_MS = 50;
const MAX_BACKLOG = 20;
const DAY_MS = 86_400_000;

const record = (...words) => appendFileSync("events", `${words.join(" ")}\n`);
const report = (error) => console.error(String(error));
const connect = () => new Redis(proxyUrl ?? connection).on("error", report);

async function repeat(step) {
  for (let number = 0; ; number++) {
    await step(number).catch(report);
    await setTimeout(PAUSE_MS);
  }
}

function work() {
  const run = async (job) => record("bullmq", "ran", job.name);
  const stalls = proxyUrl ? {} : { maxStalledCount: 10 };
  new Worker("work", run, { connection, concurrency: 3, ...stalls })
    .on("error", report)
    .on("stalled", (id) => report(`job ${id} has stalled`))
    .on("failed", (_, error) => report(error));
}

function produce() {
  new QueueEvents("work", { connection })
    .on("error", report)
    .on("completed", ({ jobId }) => record("bullmq", "used", jobId));
  const queue = new Queue("work", { connection }).on("error", report);
  const kinds = [{}, { delay: 100 }, { priority: 1 }];
  repeat(async (number) => {
    if ((await queue.count()) >= MAX_BACKLOG) return;
    await queue.add(`job-${number}`, {}, { ...kinds[number % 3], removeOnComplete: 100 });
    record("bullmq", "acknowledged", `job-${number}`);
  });
}

// The same steps as `Contender.lock` in `grants.py`. A failed attempt does not say why it failed,
// but ioredis repeats each command until it has an answer.
function contend(contender) {
  const redlock = new Redlock([connect()], { retryCount: 0 });
  redlock.on("clientError", report);
  repeat(async (number) => {
    for (const name of [0, number - 2, number - 1, number]) {
      const lock = await redlock.lock(`redlock:${name}`, DAY_MS).catch(() => null);
      if (lock) record("redlock", "granted", name);
    }
    const own = await redlock.lock(`redlock:${contender}:${number}`, DAY_MS);
    await (await own.extend(DAY_MS)).unlock();
    record("redlock", "used", number);
  });
}

// Increments without a pause, so that each fault interrupts some commands. This client alone writes
// the key, and so knows each reply beforehand. ioredis reconnects silently, which is reported too.
async function count() {
  const redis = connect().on("close", () => report("the connection was closed"));
  const key = "ioredis-counter";
  for (let round = 0, last = 0; ; round++) {
    const values = await Promise.all([
      redis.incr(key),
      redis.eval("return redis.call('INCR', KEYS[1])", 1, key),
      redis
        .multi()
        .incr(key)
        .exec()
        .then(([[, value]]) => value),
    ]).catch(report);
    for (const value of values ?? []) {
      if (value !== last + 1) record("ioredis", "wrong", `${value}-after-${last}`);
      last = value;
    }
    if (round % 100 === 0) record("ioredis", "used", last);
  }
}

const roles = { work, produce, count, lock: () => ["a", "b"].forEach(contend) };
roles[process.argv[2]]();
