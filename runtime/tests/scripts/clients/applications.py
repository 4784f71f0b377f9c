"""The Python uses of `applications`. Arguments: a port, a number of keys, and the names of uses.

Prints each one's error, or null, as JSON. Each use imports its own library, so that a subset needs only its packages.
"""
import asyncio, http.server, json, signal, sys, threading, time
from concurrent.futures import ThreadPoolExecutor

import redis

PORT = int(sys.argv[1])
URL = f"redis://127.0.0.1:{PORT}/0"
# Longer than any run, so that no result depends on speed.
TTL = 3600
USE_SECONDS_MAX = 300
MANY = {f"item{number}": number for number in range(int(sys.argv[2]))}
THREADS, ROUNDS = 4, 50
TOTAL = THREADS * ROUNDS
FEW = {"a": 1, "b": 2, "c": 3}
USES = {}


def use(name):
    return lambda function: USES.setdefault(name, function)


def connect():
    return redis.Redis(host="127.0.0.1", port=PORT)


def concurrently(step):
    """Returns the results of TOTAL calls of `step` from several threads."""
    with ThreadPoolExecutor(THREADS) as pool:
        return list(pool.map(lambda _: step(), range(TOTAL)))


def assert_expires(key):
    assert 0 < connect().ttl(key) <= TTL, f"{key} has no TTL"


def django_cache(alias="default"):
    from django.conf import settings
    from django.core.cache import caches

    if not settings.configured:
        backends = {"default": "django.core.cache.backends.redis.RedisCache", "other": "django_redis.cache.RedisCache"}
        settings.configure(
            SECRET_KEY="test",
            CACHES={name: {"BACKEND": backend, "LOCATION": URL, "TIMEOUT": TTL} for name, backend in backends.items()},
        )
    return caches[alias]


def cachelib_cache(prefix):
    from cachelib import RedisCache

    return RedisCache(host="127.0.0.1", port=PORT, default_timeout=TTL, key_prefix=prefix)


@use("recipe: SET NX PX lock")
def lock_recipe():
    client = connect()
    assert client.set("lock", "first", nx=True, px=TTL * 1000)
    assert not connect().set("lock", "second", nx=True, px=TTL * 1000)
    assert client.get("lock") == b"first"
    assert client.set("abandoned", "first", nx=True, px=200)
    while not client.set("abandoned", "second", nx=True, px=TTL * 1000):
        time.sleep(0.05)
    assert client.get("abandoned") == b"second"


@use("redis-py: get, set, ttl")
def redis_py_basics():
    client = connect()
    assert client.set("greeting", "hello", ex=TTL)
    assert client.get("greeting") == b"hello"
    assert_expires("greeting")


@use("redis-py: incr, expire")
def redis_py_counter():
    client = connect()
    assert client.incr("hits") == 1
    assert client.expire("hits", TTL)
    assert sorted(concurrently(lambda: client.incr("hits"))) == list(range(2, 2 + TOTAL))
    assert_expires("hits")


@use("redis-py: pipeline on one key")
def redis_py_pipeline():
    assert connect().pipeline().set("piped", "1").get("piped").execute() == [True, b"1"]


@use("redis-py: transaction")
def redis_py_transaction():
    client, seen = connect(), []
    client.set("balance", 10)

    def withdraw(pipeline):
        seen.append(int(pipeline.get("balance")))
        if len(seen) == 1:
            connect().set("balance", 20)
        pipeline.multi()
        pipeline.set("balance", seen[-1] - 1)

    client.transaction(withdraw, "balance")
    assert (seen, client.get("balance")) == ([10, 20], b"19")


def redis_py_lock(name, timeout):
    with connect().lock(name, timeout=timeout):
        assert not connect().lock(name).acquire(blocking=False)
    assert not connect().lock(name).locked()
    client = connect()

    def add_one():
        with client.lock(name, timeout=timeout, sleep=0.005):
            client.set(f"{name}-total", int(client.get(f"{name}-total") or 0) + 1)

    concurrently(add_one)
    assert int(client.get(f"{name}-total")) == TOTAL


use("redis-py: Lock with a timeout")(lambda: redis_py_lock("timed-lock", TTL))
use("redis-py: Lock without a timeout")(lambda: redis_py_lock("plain-lock", None))


@use("Django: get, set, touch, get_many, delete")
def django_basics():
    cache = django_cache()
    cache.set("page", {"title": "home"}, 2 * TTL)
    assert cache.get("page") == {"title": "home"}
    assert cache.touch("page", TTL)
    assert_expires(cache.make_key("page"))
    assert cache.get_many(["page", "absent"]) == {"page": {"title": "home"}}
    assert cache.delete("page") and cache.get("page") is None


@use("Django: add, get_or_set")
def django_add():
    cache = django_cache()
    assert cache.add("once", "first") and not cache.add("once", "second")
    assert [cache.get_or_set("once", "third"), cache.get_or_set("computed", "new")] == ["first", "new"]
    assert_expires(cache.make_key("computed"))


@use("Django: sessions")
def django_sessions():
    django_cache()
    from django.contrib.sessions.backends.cache import SessionStore

    session = SessionStore()
    session["user"] = "ada"
    session.save()
    first_key = session.session_key
    session.cycle_key()
    assert SessionStore(session.session_key)["user"] == "ada" and not session.exists(first_key)
    second_key = session.session_key
    session.flush()
    assert "user" not in SessionStore(second_key)


@use("Django: incr")
def django_incr():
    cache = django_cache()
    cache.set("views", 1)
    assert [cache.incr("views"), cache.incr("views", 10), cache.decr("views")] == [2, 12, 11]
    assert max(concurrently(lambda: django_cache().incr("views"))) == 11 + TOTAL
    assert_expires(cache.make_key("views"))


@use("Django: set_many")
def django_set_many():
    cache = django_cache()
    cache.set_many(FEW | MANY)
    assert cache.get_many(FEW | MANY) == FEW | MANY
    assert_expires(cache.make_key("c"))


@use("Django: clear")
def django_clear():
    cache = django_cache()
    for key, value in MANY.items():
        cache.set(key, value)
    assert cache.get_many(MANY) == MANY
    cache.clear()
    assert cache.get_many(MANY) == {}


@use("django-redis: get, set, ttl")
def django_redis_basics():
    cache = django_cache("other")
    assert cache.set("profile", {"name": "ada"})
    assert cache.get("profile") == {"name": "ada"} and 0 < cache.ttl("profile") <= TTL


@use("django-redis: incr")
def django_redis_incr():
    cache = django_cache("other")
    cache.set("clicks", 0)
    concurrently(lambda: django_cache("other").incr("clicks"))
    assert cache.get("clicks") == TOTAL
    assert_expires(str(cache.make_key("clicks")))


@use("django-redis: delete_pattern")
def django_redis_delete_pattern():
    cache = django_cache("other")
    for key, value in [*MANY.items(), ("kept", 1)]:
        cache.set(key, value)
    assert cache.delete_pattern("item*") == len(MANY)
    assert cache.get_many([*MANY, "kept"]) == {"kept": 1}


@use("Flask-Session: sessions")
def flask_session():
    import flask, flask_session

    app = flask.Flask(__name__)
    app.config.update(TESTING=True, SESSION_TYPE="redis", SESSION_REDIS=connect())
    flask_session.Session(app)

    @app.get("/")
    def count_visits():
        flask.session["visits"] = flask.session.get("visits", 0) + 1
        return str(flask.session["visits"])

    browser = app.test_client()
    assert [browser.get("/").text, browser.get("/").text, app.test_client().get("/").text] == ["1", "2", "1"]


@use("Flask-Caching: memoize")
def flask_caching():
    import flask, flask_caching

    app, calls = flask.Flask(__name__), []
    cache = flask_caching.Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": URL})

    @cache.memoize(TTL)
    def square(number):
        calls.append(number)
        return number * number

    with app.app_context():
        assert ([square(3), square(3), square(4)], calls) == ([9, 9, 16], [3, 4])


@use("cachelib: set, set_many, get_many")
def cachelib_basics():
    cache = cachelib_cache("basics/")
    assert cache.set("d", 4) and cache.set_many(FEW) == list(FEW)
    assert cache.get_many(*FEW, "d") == [1, 2, 3, 4]


@use("cachelib: add")
def cachelib_add():
    cache = cachelib_cache("add/")
    assert cache.add("once", "first") and not cache.add("once", "second")
    assert cache.get("once") == "first"
    assert_expires("add/once")


@use("cachelib: clear")
def cachelib_clear():
    cache = cachelib_cache("clear/")
    assert cache.set_many(MANY) == list(MANY) and cache.clear()
    assert set(cache.get_many(*MANY)) == {None}


@use("dogpile.cache: get, set")
def dogpile_basics():
    from dogpile.cache import make_region

    region = make_region().configure("dogpile.cache.redis", arguments={"url": URL, "redis_expiration_time": TTL})
    region.set("dogpile", [1, 2])
    assert region.get("dogpile") == [1, 2]
    assert_expires("dogpile")


@use("aiocache: get, set")
async def aiocache_basics():
    from aiocache import Cache

    async with Cache(Cache.REDIS, endpoint="127.0.0.1", port=PORT) as cache:
        assert await cache.set("aiocache", [1, 2], ttl=TTL)
        assert await cache.get("aiocache") == [1, 2]
    assert_expires("aiocache")


@use("cashews: get, set")
async def cashews_basics():
    from cashews import cache

    cache.setup(URL)
    assert await cache.set("cashews", [1, 2], expire=TTL)
    assert await cache.get("cashews") == [1, 2]
    await cache.close()
    assert_expires("cashews")


@use("limits: hit")
def limits_hit():
    import limits

    limiter = limits.strategies.FixedWindowRateLimiter(limits.storage.storage_from_string(URL))
    assert [limiter.hit(limits.parse("2/hour"), "ada") for _ in range(3)] == [True, True, False]
    assert sum(concurrently(lambda: limiter.hit(limits.parse("150/hour"), "crowd"))) == 150


@use("python-redis-lock: acquire")
def python_redis_lock():
    from redis_lock import Lock

    with Lock(connect(), "job", expire=TTL):
        assert not Lock(connect(), "job").acquire(blocking=False)
    assert not Lock(connect(), "job").locked()


@use("requests-cache: get")
def requests_cache_get():
    from requests_cache import CachedSession, RedisCache

    class EmptyPage(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()

    with http.server.HTTPServer(("127.0.0.1", 0), EmptyPage) as site:
        threading.Thread(target=site.handle_request, daemon=True).start()
        session = CachedSession(backend=RedisCache(connection=connect()), expire_after=TTL)
        session.trust_env = False
        url = f"http://127.0.0.1:{site.server_port}/"
        assert [session.get(url).from_cache for _ in range(2)] == [False, True]


@use("Celery: results")
def celery_results():
    from celery import Celery

    app = Celery(broker="memory://", backend=URL)
    app.backend.mark_as_done("task", 42)
    assert app.AsyncResult("task").get() == 42


@use("RQ: enqueue")
def rq_enqueue():
    from rq import Queue

    queue = Queue(connection=connect())
    job = queue.enqueue("math.sqrt", 4)
    assert queue.job_ids == [job.id] and queue.fetch_job(job.id).args == (4,)


def on_timeout(*_):
    raise SystemExit(f"a use took more than {USE_SECONDS_MAX} s")


def error_of(function):
    signal.alarm(USE_SECONDS_MAX)
    try:
        if asyncio.iscoroutine(result := function()):
            asyncio.run(result)
    except Exception as error:
        return f"{type(error).__name__}: {error}"
    finally:
        signal.alarm(0)
    return None


signal.signal(signal.SIGALRM, on_timeout)
print(json.dumps({name: error_of(USES[name]) for name in sys.argv[3:] if name in USES}))
