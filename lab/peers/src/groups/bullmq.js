// The client of the group `bullmq`. Each line of input names a function below and its arguments,
// and is answered with a line that holds a number.
const { createInterface } = require("node:readline");
const { Queue, Worker } = require("bullmq");

const PATIENCE_MS = 60_000;
const DATA = { text: "x".repeat(64) };
const defaultJobOptions = { removeOnComplete: true };

function completions(worker, count) {
  let left = count;
  return new Promise((resolve) => {
    worker.removeAllListeners("completed").on("completed", () => --left === 0 && resolve());
  });
}

// Adds jobs for some time and then finishes them, both with the same concurrency. Returns the jobs
// a second over both phases.
async function rate(...words) {
  const [port, concurrency, addingMs] = words.map(Number);
  const connection = { host: "127.0.0.1", port };
  const queue = new Queue("rate", { connection, defaultJobOptions });
  const worker = new Worker("rate", async () => {}, { connection, concurrency, autorun: false });
  await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);
  const began = performance.now();
  let jobs = 0;
  const add = async () => {
    do {
      await queue.add("job", DATA);
      jobs++;
    } while (performance.now() - began < addingMs);
  };
  await Promise.all(Array.from({ length: concurrency }, add));
  await Promise.race([completions(worker, jobs), worker.run()]);
  const seconds = (performance.now() - began) / 1000;
  await Promise.all([worker.close(), queue.close()]);
  return jobs / seconds;
}

let followers;

// Connects a producer and a worker through sentinels, with the settings of the guide.
function follow(name, ...sentinels) {
  process.env.KV_MEMBERS = sentinels.join(",");
  const connection = { ...require("../../../queues/settings/ioredis.js").connection, name };
  followers = [
    new Queue("gap", { connection, defaultJobOptions }),
    new Worker("gap", async () => {}, { connection }),
  ];
  // Connections fail at each kill.
  for (const follower of followers) follower.on("error", () => {});
}

// Adds one job, and waits until the server has recorded it as finished.
async function finish() {
  const [queue, worker] = followers;
  await Promise.all([completions(worker, 1), queue.add("job", DATA)]);
}

async function main() {
  for await (const line of createInterface({ input: process.stdin })) {
    const [name, ...words] = line.split(" ");
    const watchdog = setTimeout(() => {
      throw new Error(`no result of "${line}" within a minute`);
    }, PATIENCE_MS);
    console.log(String((await { rate, follow, finish }[name](...words)) ?? 0));
    clearTimeout(watchdog);
  }
  process.exit();
}

main();
