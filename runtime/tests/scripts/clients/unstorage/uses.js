// The use of unstorage in `applications`, with the arguments and the output of ../applications.js.
import assert from "node:assert/strict";
import { createStorage } from "unstorage";
import redisDriver from "unstorage/drivers/redis";

const url = `redis://127.0.0.1:${process.argv[2]}`;
const MANY = Array.from({ length: Number(process.argv[3]) }, (_, number) => `item${number}`);

async function use() {
  const storage = createStorage({ driver: redisDriver({ url, base: "unstorage", ttl: 3600 }) });
  for (const key of MANY) await storage.setItem(key, { key });
  assert.deepEqual(await storage.getItem("item7"), { key: "item7" });
  assert.deepEqual((await storage.getKeys()).sort(), MANY.toSorted());
  await storage.clear();
  for (const key of MANY) assert.equal(await storage.hasItem(key), false);
}

const error = await use().then(() => null, String);
process.stdout.write(`${JSON.stringify({ "unstorage: items, keys, clear": error })}\n`, () => process.exit(0));
