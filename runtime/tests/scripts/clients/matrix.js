// Tests ioredis and node-redis, in standalone and cluster mode with RESP 2 and 3, against each node whose port is given.

import assert from 'node:assert';
import { findPackageJSON } from 'node:module';
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import Redis from 'ioredis';
import { createClient, createCluster } from 'redis';

const ports = process.argv.slice(2).map(Number);

// A map is an object in RESP 3, and an array of alternating names and values in RESP 2.
function fields(reply) {
  if (!Array.isArray(reply)) return reply;
  return Object.fromEntries(reply.flatMap((name, at) => (at % 2 ? [] : [[name, reply[at + 1]]])));
}

// In the checks below, `call` sends a raw command whose first argument is its key.

async function checkTtl(client, call) {
  assert.equal(await call('SET', 'js:t', '1', 'EX', '100'), 'OK');
  assert.ok(await client.ttl('js:t') > 90);
  assert.ok(await client.persist('js:t'));
  assert.equal(await client.ttl('js:t'), -1);
  assert.ok(await client.expire('js:t', 50));
  const { ttl } = fields(await call('Q.GET', 'js:t', 'META'));
  assert.ok(ttl > 40000 && ttl <= 50000, ttl);
  await call('Q.PUT', 'js:t', '2', 'TTL', '50');
  await sleep(60);
  assert.equal(await client.get('js:t'), null);
  assert.equal(await client.ttl('js:t'), -2);
}

async function checkSiblings(client, call) {
  await client.del('sib:js');
  for (const value of ['a', 'b']) await call('Q.PUT', 'sib:js', value);
  const { values, ctx } = fields(await call('Q.GET', 'sib:js', 'META'));
  assert.deepEqual(values.sort(), ['a', 'b']);
  await assert.rejects(client.expire('sib:js', 50), /2 unmerged siblings/);
  // A write with the context of both siblings replaces both.
  await call('Q.PUT', 'sib:js', 'ab', 'CTX', ctx);
  assert.deepEqual(await call('Q.SIBLINGS', 'sib:js'), ['ab']);
  assert.ok(await client.expire('sib:js', 50));
  assert.ok(await client.ttl('sib:js') > 40);
}

async function checkLevels(call) {
  const written = fields(await call('Q.PUT', 'js:l', 'v', 'LEVEL', 'all', 'META'));
  assert.deepEqual([written.level, written.acks], ['all', 3]);
  for (const [level, replicas] of [['one', 1], ['quorum', 2], ['all', 3]]) {
    const read = fields(await call('Q.GET', 'js:l', 'LEVEL', level, 'META'));
    assert.deepEqual([read.values, read.version, read.level], [['v'], written.version, level]);
    assert.ok(read.acks >= replicas && read.via.length === read.acks, JSON.stringify(read));
  }
  await assert.rejects(call('Q.PUT', 'js:l', 'w', 'W', '4'), /LEVEL/);
  await assert.rejects(call('Q.GET', 'js:l', 'LEVEL', 'linearizable'), /LEVEL/);
}

async function checkTtlSiblingsAndLevels(client, call) {
  await checkTtl(client, call);
  await checkSiblings(client, call);
  await checkLevels(call);
}

// Standalone clients only: the level is set per connection, and a cluster-mode client has several.
async function checkConnectionLevel(call) {
  await call('Q.CONSISTENCY', 'READ', 'one', 'WRITE', 'all');
  assert.equal(fields(await call('Q.PUT', 'js:l', 'v', 'META')).acks, 3);
  assert.equal(fields(await call('Q.GET', 'js:l', 'META')).level, 'one');
}

async function ioredisStandalone(port, options, protocol) {
  const client = new Redis(port, options);
  assert.equal(fields(await client.call('HELLO')).proto, protocol);
  assert.equal(await client.set('js:a', '1'), 'OK');
  assert.equal(await client.get('js:a'), '1');
  assert.equal(await client.del('js:a'), 1);
  const pipe = client.pipeline();
  for (let at = 0; at < 100; at++) pipe.set(`js:${at}`, at).get(`js:${at}`);
  (await pipe.exec()).forEach(([error, value], at) => {
    assert.ifError(error);
    assert.equal(value, at % 2 ? String((at - 1) / 2) : 'OK');
  });
  assert.deepEqual(await client.mget('js:1', 'js:none'), ['1', null]);
  const call = (...args) => client.call(...args);
  await checkTtlSiblingsAndLevels(client, call);
  await client.del('cas:js');
  assert.equal(await client.set('cas:js', '1', 'NX'), 'OK');
  assert.equal(await client.set('cas:js', '2', 'NX'), null);
  assert.equal(await client.incr('cas:js'), 2);
  await checkConnectionLevel(call);
  client.disconnect();
}

async function ioredisCluster(port, redisOptions) {
  const client = new Redis.Cluster([{ host: '127.0.0.1', port }], { redisOptions });
  for (let at = 0; at < 100; at++) await client.set(`jc:${at}`, at);
  for (let at = 0; at < 100; at++) assert.equal(await client.get(`jc:${at}`), String(at));
  assert.equal(client.nodes().length, 3);
  await checkTtlSiblingsAndLevels(client, (...args) => client.call(...args));
  client.disconnect();
}

async function nodeRedis(port, RESP) {
  const client = createClient({ url: `redis://127.0.0.1:${port}`, RESP });
  await client.connect();
  await client.set('nr:a', '1');
  assert.equal(await client.get('nr:a'), '1');
  assert.equal(await client.del('nr:a'), 1);
  await client.set('nr:t', '1', { EX: 100 });
  assert.ok(await client.expire('nr:t', 50) && await client.ttl('nr:t') <= 50);
  const call = (...args) => client.sendCommand(args);
  await checkTtlSiblingsAndLevels(client, call);
  await checkConnectionLevel(call);
  await client.close();
  const cluster = createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${port}` }], defaults: { RESP } });
  await cluster.connect();
  for (let at = 0; at < 50; at++) await cluster.set(`nc:${at}`, String(at));
  for (let at = 0; at < 50; at++) assert.equal(await cluster.get(`nc:${at}`), String(at));
  await checkTtlSiblingsAndLevels(cluster, (...args) => cluster.sendCommand(args[1], false, args));
  await cluster.close();
}

for (const port of ports) {
  // The default of ioredis is RESP 3.
  for (const [options, protocol] of [[{}, 3], [{ protocol: 2 }, 2]]) {
    await ioredisStandalone(port, options, protocol);
    await ioredisCluster(port, options);
    await nodeRedis(port, protocol);
  }
}
const version = (name) => JSON.parse(readFileSync(findPackageJSON(name, import.meta.url))).version;
console.log(`ioredis ${version('ioredis')}, node-redis ${version('redis')} ok: standalone and cluster, RESP 2 and 3, ${ports.length} nodes`);
