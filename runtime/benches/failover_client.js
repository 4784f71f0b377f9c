// A cluster-mode ioredis client for `failover`. Writes continuously to many keys. For each line of input, prints the
// longest time in ms without an acknowledgement since the previous line. Arguments: the ports.
import Redis from "ioredis";

const ports = process.argv.slice(2);
const cluster = new Redis.Cluster(ports.map((port) => ({ host: "127.0.0.1", port: Number(port) })));
cluster.on("error", () => {});

let last = process.hrtime.bigint();
let longest = 0n;
const recordGap = () => {
  const now = process.hrtime.bigint();
  if (now - last > longest) longest = now - last;
  return now;
};

(async () => {
  for (let number = 0; ; number++) {
    try {
      await cluster.set(`gap${number % 997}`, "x");
      last = recordGap();
    } catch {
      // The write failed, so the gap continues.
    }
  }
})();

process.stdin.on("data", () => {
  recordGap();
  console.log(Number(longest) / 1e6);
  longest = 0n;
});
process.stdin.on("end", () => process.exit());
