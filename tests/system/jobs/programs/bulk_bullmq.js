// bulk.py describes the variables and the files.
const assert = require("assert");
const { randomUUID } = require("crypto");
const fs = require("fs");
const { setTimeout } = require("timers/promises");
const { FlowProducer, Queue } = require("bullmq");
const Redis = require("ioredis");

const size = Number(process.env.BULK_JOBS);
const data = { padding: "x".repeat(process.env.JOB_BYTES) };
const connection = { url: process.env.REDIS_URL };
const queue = new Queue("jobs", { connection });
const redis = new Redis(process.env.REDIS_URL);

async function timed(call, action, count = size) {
  const start = performance.now();
  const result = await action();
  const seconds = ((performance.now() - start) / 1000).toFixed(1);
  fs.appendFileSync("calls", `${call}, ${count} jobs: ${seconds} s\n`);
  return result;
}

function expect(expected, actual) {
  fs.appendFileSync("found", `${JSON.stringify({ expected, actual })}\n`);
}

// The name of a job is its random ID. The sender's jobs have numbers as IDs.
const newIds = (count = size) => Array.from({ length: count }, () => randomUUID());
const isOurs = (id) => Number.isNaN(Number(id));
const jobOf = (id, options) => ({ name: id, data, opts: { jobId: id, ...options } });
const idsIn = async (state) => (await queue.getRanges([state], 0, -1)).filter(isOurs);

// Move the jobs directly to a finished state. Running them would take longer than the tested calls.
async function finishWaitingJobs(state) {
  const key = queue.toKey("wait");
  const [[, ids]] = await redis.multi().lrange(key, 0, -1).del(key).exec();
  await redis.zadd(queue.toKey(state), ids.flatMap((id, index) => [index + 1, id]));
}

async function writeWaitingJobs() {
  const ids = newIds();
  const transaction = redis.multi();
  for (const id of ids) {
    transaction.hset(queue.toKey(id), { name: id, data: JSON.stringify(data), timestamp: 1 });
  }
  await transaction.lpush(queue.toKey("wait"), ids).exec();
  return ids;
}

async function expectRemoved(ids, state) {
  expect([], await idsIn(state));
  assert.equal(await queue.getJob(ids.at(-1)), undefined);
}

async function addRetryAndClean() {
  const ids = newIds();
  await timed("addBulk", () => queue.addBulk(ids.map((id) => jobOf(id))));
  const jobs = await timed("getJobs", () => queue.getJobs(["wait"]));
  expect(ids, jobs.map((job) => job.name));
  await finishWaitingJobs("failed");
  await timed("retryJobs", () => queue.retryJobs());
  expect(ids, await idsIn("wait"));
  await finishWaitingJobs("failed");
  const removed = await timed("clean", () => queue.clean(0, 0, "failed"));
  expect(ids, removed.filter(isOurs));
  await expectRemoved(removed, "failed");
}

async function schedulePromoteAndDrain() {
  const ids = newIds();
  const options = { timestamp: Date.now(), delay: 86_400_000 };
  await timed("addBulk for one moment", () => queue.addBulk(ids.map((id) => jobOf(id, options))));
  expect(ids, await idsIn("delayed"));
  await timed("promoteJobs", () => queue.promoteJobs());
  const waiting = await idsIn("wait");
  expect(ids, waiting);
  await timed("drain", () => queue.drain());
  await expectRemoved(waiting.reverse(), "wait");
}

async function cleanWaitingJobs() {
  const ids = await writeWaitingJobs();
  const removed = await timed("clean of waiting jobs", () => queue.clean(0, 0, "wait"));
  expect(ids, removed.filter(isOurs));
  await expectRemoved(ids, "wait");
}

async function removeOnComplete() {
  const ids = await writeWaitingJobs();
  await finishWaitingJobs("completed");
  await timed("removeOnComplete", async () => {
    const job = await queue.add("last", data, { removeOnComplete: 1, lifo: true });
    while (["waiting", "active"].includes(await job.getState())) await setTimeout(200);
  });
  await expectRemoved(ids, "completed");
}

async function addAndRemoveFlow() {
  const ids = newIds(Math.floor(size / 2));
  const children = ids.map((id) => ({ ...jobOf(id), queueName: queue.name }));
  const flow = { name: "parent", queueName: queue.name, children };
  const producer = new FlowProducer({ connection });
  const { job } = await timed("FlowProducer.add", () => producer.add(flow), ids.length);
  expect(ids, await idsIn("wait"));
  const found = await timed("getDependencies", () => job.getDependencies(), ids.length);
  assert.equal(Object.keys(found.processed).length + found.unprocessed.length, ids.length);
  await timed("removeUnprocessedChildren", () => job.removeUnprocessedChildren(), ids.length);
  // Once its children are removed, the parent job is queued and the worker runs it.
  while (!(await job.isCompleted())) await setTimeout(200);
  await expectRemoved(ids, "wait");
}

async function obliterate() {
  const ids = await writeWaitingJobs();
  await timed("obliterate", () => queue.obliterate({ force: true }));
  await expectRemoved(ids, "wait");
}

async function main() {
  await addRetryAndClean();
  await schedulePromoteAndDrain();
  await cleanWaitingJobs();
  await removeOnComplete();
  await addAndRemoveFlow();
  assert.equal(await queue.getFailedCount(), 0);
  assert.ok((await queue.getActiveCount()) <= 1, "the worker has lost the lock of a job");
  await obliterate();
  process.exit();
}

main();
