// Counts with ioredis in three ways until the key "stop" exists; prints the number of rounds.
const assert = require("node:assert/strict");
const Redis = require("ioredis");

async function main() {
  const redis = new Redis(process.argv[2]);
  redis.defineCommand("hit", { numberOfKeys: 1, lua: "return redis.call('incr', KEYS[1])" });
  let rounds = 0;
  while (!(await redis.exists("stop"))) {
    rounds += 1;
    assert.equal(await redis.hit("by script"), rounds);
    const replies = await redis.multi().incr("in multi").set("last", rounds, "EX", 999).exec();
    assert.deepEqual(replies, [[null, rounds], [null, "OK"]]);
    assert.deepEqual(await redis.mget("last", "missing"), [String(rounds), null]);
    assert.equal(await redis.incr("rounds"), rounds);
  }
  assert.deepEqual((await redis.scanStream({ match: "la*" }).toArray()).flat(), ["last"]);
  await redis.quit();
  console.log(rounds);
}

main();
