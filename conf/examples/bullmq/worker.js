// An application to try the example with: `queue.add("run", { command: "sleep 5" })` runs a line of shell.
const { exec } = require("node:child_process");
const { promisify } = require("node:util");
const { Worker } = require("bullmq");

const connection = { url: process.env.REDIS_URL };
const worker = new Worker("default", (job) => promisify(exec)(job.data.command), { connection });

// close() takes no further job, and waits for the one that runs.
process.once("SIGTERM", () => worker.close().then(() => process.exit(0)));
