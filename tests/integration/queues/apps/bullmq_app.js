const fs = require("node:fs");
const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const { BROKER_URL, JOBS, KEY_PREFIX } = process.env;
const options = { connection: { url: BROKER_URL }, prefix: KEY_PREFIX || "bull" };
const note = (what, name) => fs.appendFileSync(`${JOBS}/log`, `${what} ${name} ${Date.now() / 1000}\n`);

async function work({ name, data }) {
  note("start", name);
  const end = Date.now() + data.seconds * 1000;
  while (Date.now() < end && !fs.existsSync(`${JOBS}/${name}.go`)) await sleep(50);
  note("end", name);
}

async function takeOrders() {
  const queues = {};
  console.log();
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const { name, seconds, queue, delay, priority } = JSON.parse(line);
    queues[queue] ??= new Queue(queue, options);
    if (name === "pause") await queues[queue].pause();
    else await queues[queue].add(name, { seconds }, { delay: delay * 1000, priority });
    console.log();
  }
}

if (process.argv[2] === "worker") {
  const worker = new Worker("default", work, options);
  // Without this, the signal would end the job too.
  process.once("SIGTERM", () => worker.close().then(() => process.exit(0)));
} else {
  takeOrders();
}
