// Finds a gateway among those at the given ports, and prints the port of each one that it uses.
const fs = require("fs");
const Redis = require("ioredis");

const [certificate, token, ...ports] = process.argv.slice(2);
const tls = { ca: fs.readFileSync(certificate) };
const redis = new Redis({
  name: "mymaster",
  sentinels: ports.map((port) => ({ host: "127.0.0.1", port: Number(port) })),
  sentinelTLS: tls,
  sentinelPassword: token,
  enableTLSForSentinelMode: true,
  tls,
  password: token,
});

async function main() {
  for (let last; ; ) {
    try {
      await redis.get("a");
      const [, port] = /tcp_port:(\d+)/.exec(await redis.info());
      if (port !== last) console.log((last = port));
    } catch (error) {
      console.error(error.message);
    }
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
}

setTimeout(() => process.exit(1), 300_000); // Only a defect reaches it.
main();
