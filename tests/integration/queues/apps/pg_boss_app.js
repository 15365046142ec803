const fs = require("node:fs");
const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { PgBoss } = require("pg-boss");

const { BROKER_URL, JOBS, POLICY } = process.env;
const boss = new PgBoss(BROKER_URL).on("error", console.error);
const note = (what, name) => fs.appendFileSync(`${JOBS}/log`, `${what} ${name} ${Date.now() / 1000}\n`);

async function work([{ data: { name, seconds } }]) {
  note("start", name);
  const end = Date.now() + seconds * 1000;
  while (Date.now() < end && !fs.existsSync(`${JOBS}/${name}.go`)) await sleep(50);
  note("end", name);
}

async function takeOrders() {
  for (const queue of ["default", "other"]) await boss.createQueue(queue, { policy: POLICY || "standard" });
  console.log();
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const { name, seconds, queue, delay, priority } = JSON.parse(line);
    const singletonKey = name.startsWith("locked") ? "one" : name;
    if (name === "pause") await boss.pauseQueue(queue);
    else await boss.send(queue, { name, seconds }, { startAfter: delay, priority, singletonKey });
    console.log();
  }
}

async function serve() {
  await boss.work("default", work);
  process.once("SIGTERM", () => boss.stop({ timeout: 3600_000 }));
}

boss.start().then(process.argv[2] === "worker" ? serve : takeOrders);
