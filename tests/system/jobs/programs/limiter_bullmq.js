// Prints how many jobs a worker with a rate limiter fetches before it starts the first job.
const { Queue, Worker } = require("bullmq");

const { url, backlog, concurrency, max, slowFetches } = JSON.parse(process.argv[2]);
const connection = { url };
const HOUR_MS = 3_600_000;
const queue = new Queue("jobs", { connection });

// Ends the period of the limiter before each fetch, as if a fetch took longer than a period.
class SlowWorker extends Worker {
  async moveToActive(...parameters) {
    await queue.removeRateLimitKey();
    return super.moveToActive(...parameters);
  }
}

async function main() {
  await queue.addBulk(Array.from({ length: backlog }, () => ({ name: "job", data: {} })));
  let fetched = 0;
  const report = () => {
    console.log(String(fetched));
    process.exit();
  };
  const limiter = { max, duration: HOUR_MS };
  const options = { connection, concurrency, limiter, lockDuration: HOUR_MS };
  const WorkerClass = slowFetches ? SlowWorker : Worker;
  new WorkerClass("jobs", report, options).on("active", () => fetched++);
}

main();
