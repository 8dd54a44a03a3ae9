// BullMQ's worker or producer, or two contenders for redlocks. For the events, see `events.py`.
const { appendFileSync } = require("node:fs");
const { setTimeout } = require("node:timers/promises");
const { Queue, QueueEvents, Worker } = require("bullmq");
const Redis = require("ioredis");
const Redlock = require("redlock");
const { connection } = require("../settings/ioredis.js");

const PAUSE_MS = 50;
const MAX_BACKLOG = 20;
const DAY_MS = 86_400_000;

const record = (...words) => appendFileSync("events", `${words.join(" ")}\n`);
const report = (error) => console.error(String(error));

async function repeat(step) {
  for (let number = 0; ; number++) {
    await step(number).catch(report);
    await setTimeout(PAUSE_MS);
  }
}

function work() {
  const run = async (job) => record("bullmq", "ran", job.name);
  new Worker("work", run, { connection, concurrency: 3, maxStalledCount: 10 }).on("error", report);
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
  const redlock = new Redlock([new Redis(connection).on("error", report)], { retryCount: 0 });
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

const roles = { work, produce, lock: () => ["a", "b"].forEach(contend) };
roles[process.argv[2]]();
