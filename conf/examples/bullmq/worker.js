// A sample application that runs shell commands. To submit a job, call `queue.add("run", { command: "sleep 5" })`.
const { exec } = require("node:child_process");
const { promisify } = require("node:util");
const { Worker } = require("bullmq");

const connection = { url: process.env.REDIS_URL };
const worker = new Worker("default", (job) => promisify(exec)(job.data.command), { connection });

// close() stops the worker from taking new jobs, and waits until the current job has finished.
process.once("SIGTERM", () => worker.close().then(() => process.exit(0)));
