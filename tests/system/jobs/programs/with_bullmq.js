const { randomUUID } = require("crypto");
const fs = require("fs");
const readline = require("readline");
const { setTimeout } = require("timers/promises");
const { Queue, Worker } = require("bullmq");

const connection = { url: process.env.REDIS_URL };
const prefix = process.env.KEY_PREFIX ?? "bull";
const padding = "x".repeat(process.env.JOB_BYTES ?? 0);
const delay = (process.env.DELAY ?? 0) * 1000;

function work() {
  const recordRun = async (job) => {
    fs.appendFileSync("ran", `${job.name} ${process.env.WORKER}\n`);
    if (process.env.JOB_SECONDS) await setTimeout(process.env.JOB_SECONDS * 1000);
    while (process.env.PAUSABLE && fs.existsSync("paused")) await setTimeout(10);
  };
  const lockDuration = process.env.TIMEOUT * 1000;
  const concurrency = Number(process.env.CONCURRENCY ?? 1);
  const options = { connection, prefix, lockDuration, concurrency };
  if (process.env.FAST_RECOVERY) options.stalledInterval = 100;
  new Worker("jobs", recordRun, options).on("error", console.error);
}

async function send() {
  const queue = new Queue("jobs", { connection, prefix }).on("error", console.error);
  for await (const name of readline.createInterface({ input: process.stdin })) {
    try {
      const jobId = process.env.JOB_IDS === "random" ? randomUUID() : undefined;
      await queue.add(name, { padding }, { delay, jobId });
      fs.appendFileSync("accepted", `${name}\n`);
    } catch (error) {
      if (!error.message.includes("maxmemory")) throw error;
      fs.appendFileSync("refused", `${name}\n`);
    }
  }
}

({ work, send })[process.argv[2]]();
