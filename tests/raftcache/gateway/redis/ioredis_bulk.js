// Writes, reads, lists and deletes so many keys with ioredis.
const assert = require("node:assert/strict");
const Redis = require("ioredis");

async function main() {
  const pool = [new Redis(process.argv[2]), new Redis(process.argv[2])];
  const names = Array.from({ length: Number(process.argv[3]) }, (_, n) => `item:${n}`);
  const replies = await pool[0].multi(names.map((name) => ["set", name, name, "EX", 999])).exec();
  assert.deepEqual(replies, names.map(() => [null, "OK"]));
  assert.deepEqual(await pool[1].mget(names), names);
  const found = [];
  for (let cursor = "0", page, turn = 0; turn === 0 || cursor !== "0"; turn += 1) {
    [cursor, page] = await pool[turn % 2].scan(cursor, "MATCH", "item:*", "COUNT", 5000);
    found.push(...page);
  }
  assert.equal(await pool[0].unlink(found), names.length);
  await Promise.all(pool.map((redis) => redis.quit()));
}

main();
