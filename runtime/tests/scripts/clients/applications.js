// The Node.js uses of `applications`. Arguments: a port, a number of keys, and the names of uses.
// Prints each one's error, or null, as JSON.
import assert from "node:assert/strict";
import { once } from "node:events";
import KeyvRedis from "@keyv/redis";
import { Queue } from "bullmq";
import { RedisStore as SessionStore } from "connect-redis";
import express from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import Redis from "ioredis";
import { Keyv } from "keyv";
import { RedisStore as RateLimitStore } from "rate-limit-redis";
import { RateLimiterRedis } from "rate-limiter-flexible";
import { createClient } from "redis";
import Redlock from "redlock";

const [host, port] = ["127.0.0.1", Number(process.argv[2])];
const url = `redis://${host}:${port}`;
// Longer than any run, so that no result depends on speed.
const TTL_SECONDS = 3600;
const TTL_MS = 1000 * TTL_SECONDS;
const USE_MS_MAX = 300_000;
const MANY = Array.from({ length: Number(process.argv[3]) }, (_, number) => `item${number}`);
const [CLIENTS, ROUNDS] = [4, 50];

// Runs concurrent clients, each with the step that `makeStep` returns. Returns how many steps have returned true.
async function countConcurrently(makeStep) {
  let count = 0;
  const run = async (step) => {
    for (let round = 0; round < ROUNDS; round++) if (await step()) count++;
  };
  await Promise.all(Array.from({ length: CLIENTS }, () => run(makeStep())));
  return count;
}

async function serve(app) {
  const server = app.listen(0, host);
  await once(server, "listening");
  return `http://${host}:${server.address().port}/`;
}

function keyv(namespace) {
  return new Keyv(new KeyvRedis(url), { namespace, ttl: TTL_MS });
}

const uses = {
  async "connect-redis: sessions, clear"() {
    const store = new SessionStore({ client: await createClient({ url }).connect() });
    const app = express().use(session({ store, secret: "test", resave: false, saveUninitialized: false }));
    app.get("/", (request, response) => response.json((request.session.visits = (request.session.visits ?? 0) + 1)));
    const site = await serve(app);
    const first = await fetch(site);
    assert.equal(await first.json(), 1);
    const headers = { cookie: first.headers.get("set-cookie").split(";")[0] };
    assert.equal(await (await fetch(site, { headers })).json(), 2);
    for (const id of MANY) await store.set(id, { cookie: {} });
    assert.equal(await store.length(), MANY.length + 1);
    await store.clear();
    for (const id of MANY) assert.equal(await store.get(id), null);
  },

  async "Keyv: get, set, clear"() {
    const cache = keyv("basics");
    for (const key of MANY) await cache.set(key, key);
    assert.deepEqual(await cache.get(MANY), MANY);
    await cache.clear();
    for (const key of MANY) assert.equal(await cache.get(key), undefined);
  },

  async "Keyv: setMany"() {
    const [cache, keys] = [keyv("many"), MANY];
    await cache.setMany(keys.map((key) => ({ key, value: key, ttl: TTL_MS })));
    assert.deepEqual(await cache.get(keys), keys);
  },

  async "rate-limiter-flexible: consume"() {
    const limiter = new RateLimiterRedis({ storeClient: new Redis(url), points: 1, duration: TTL_SECONDS });
    assert.equal((await limiter.consume("ada")).remainingPoints, 0);
    await assert.rejects(limiter.consume("ada"), (refusal) => refusal.consumedPoints === 2);
    const allowed = await countConcurrently(() => {
      const shared = new RateLimiterRedis({ storeClient: new Redis(url), points: 150, duration: TTL_SECONDS });
      return () => shared.consume("crowd").catch((refusal) => assert.ok(refusal.consumedPoints > 150, String(refusal)));
    });
    assert.equal(allowed, 150);
  },

  async "rate-limit-redis: requests"() {
    const client = await createClient({ url }).connect();
    const store = new RateLimitStore({ sendCommand: (...command) => client.sendCommand(command) });
    const app = express().use(rateLimit({ store, limit: 150, windowMs: TTL_MS }));
    const site = await serve(app.get("/", (_, response) => response.end()));
    assert.equal(await countConcurrently(() => async () => (await fetch(site)).ok), 150);
    assert.equal((await fetch(site)).status, 429);
  },

  async "redlock: lock"() {
    const redlock = new Redlock([new Redis(url)], { retryCount: 0 });
    const lock = await redlock.lock("resource", TTL_MS);
    await assert.rejects(redlock.lock("resource", TTL_MS));
    await lock.unlock();
    await countConcurrently(() => {
      const client = new Redis(url);
      const patient = new Redlock([client], { retryCount: -1, retryDelay: 5, retryJitter: 5 });
      return async () => {
        const held = await patient.lock("resource", TTL_MS);
        await client.set("guarded", Number(await client.get("guarded")) + 1);
        await held.unlock();
      };
    });
    assert.equal(Number(await new Redis(url).get("guarded")), CLIENTS * ROUNDS);
  },

  async "BullMQ: add"() {
    const queue = new Queue("mail", { connection: { host, port } });
    const job = await queue.add("welcome", { to: "ada" });
    assert.deepEqual((await queue.getJob(job.id)).data, { to: "ada" });
  },
};

function errorOf(use) {
  return new Promise((resolve) => {
    const fail = (error) => resolve(String(error));
    // Some libraries send commands in the background and leave their errors unhandled.
    process.removeAllListeners("unhandledRejection").on("unhandledRejection", fail);
    setTimeout(fail, USE_MS_MAX, "timed out");
    use().then(() => resolve(null), fail);
  });
}

const errors = {};
for (const name of process.argv.slice(4).filter((name) => name in uses)) errors[name] = await errorOf(uses[name]);
// Exiting closes the connections and servers that the uses leave open.
process.stdout.write(`${JSON.stringify(errors)}\n`, () => process.exit(0));
