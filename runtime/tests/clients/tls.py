"""The cluster and the checks of runtime/tests/clients/tls, which runs this in a directory that holds the gRPC stubs."""
import base64, collections, contextlib, json, os, pathlib, re, socket, subprocess, sys, time

import grpc, redis
from grpc_health.v1 import health_pb2, health_pb2_grpc
from quorate.v1 import kv_pb2, kv_pb2_grpc

QUORATE = sys.argv[1]
HOST = "127.0.0.1"
CA, WRONG_CA = "tls/ca.crt", "other/ca.crt"
CERT, KEY = "tls/user-admin.crt", "tls/user-admin.key"
USER, PASSWORD, WRONG_PASSWORD = "app", "correct horse", "incorrect horse"
TIMEOUT = 60

Node = collections.namedtuple("Node", "client peer admin grpc")


def run(*args):
    """Returns the exit code and the output of a command."""
    done = subprocess.run(list(map(str, args)), capture_output=True, text=True, timeout=TIMEOUT)
    return done.returncode, (done.stdout + done.stderr).strip()


def output(*args):
    code, text = run(*args)
    assert code == 0, f"{args} exited with {code}: {text}"
    return text


def expect(got, expected):
    assert got == expected, f"got {got!r}, expected {expected!r}"


def expect_in(part, text):
    assert re.search(part, text), f"{part!r} is not in {text!r}"


def expect_failure(cause, *args):
    code, text = run(*args)
    assert code != 0, f"{args} succeeded: {text}"
    expect_in(cause, text)


def error_of(kind, call):
    try:
        result = call()
    except kind as error:
        return error
    raise AssertionError(f"expected {kind.__name__}, got {result!r}")


def encode(text):
    return base64.b64encode(text.encode()).decode()


def basic(password):
    return "Basic " + encode(f"{USER}:{password}")


def read(path):
    return pathlib.Path(path).read_bytes()


def configure():
    """Writes the files of three nodes on free ports, with a user that has a hashed password, and a second CA."""
    output(QUORATE, "config", "new", "--tls", "--members", ",".join([HOST] * 3))
    output(QUORATE, "cert", "ca", "--cluster", "quorate", "--dir", "other")
    pathlib.Path("app.password").write_text(PASSWORD)
    os.chmod("app.password", 0o600)
    hashed = output(QUORATE, "user", "hash", "--password-file", "app.password")
    with open("users.toml", "a") as users:
        prefixes = '["app:", "sib:app:"]'
        users.write(f'\n[[user]]\nname = "{USER}"\npassword_hash = "{hashed}"\nread = {prefixes}\nwrite = {prefixes}\n')
    with contextlib.ExitStack() as stack:
        free_port = lambda: stack.enter_context(socket.create_server((HOST, 0))).getsockname()[1]
        nodes = [Node(*(free_port() for _ in Node._fields)) for _ in range(3)]
    # `config new` gives members on one host the default ports plus 0, 10 and 20.
    ports = {default + 10 * at: port for at, node in enumerate(nodes) for default, port in zip((6379, 7400, 7401), node)}
    for path in pathlib.Path().glob("n?.toml"):
        path.write_text(re.sub(r':(\d+)"', lambda old: f':{ports.get(int(old[1]), old[1])}"', path.read_text()))
    return nodes


@contextlib.contextmanager
def cluster():
    nodes, processes = configure(), []
    try:
        for number, node in enumerate(nodes, 1):
            settings = ["--set", "cluster.bootstrap=true", "--set", f"listen.grpc={HOST}:{node.grpc}"]
            with open(f"n{number}.log", "w") as log:
                command = [QUORATE, "serve", "--config", f"n{number}.toml", *settings]
                processes.append(subprocess.Popen(command, stdout=log, stderr=log))
        deadline = time.monotonic() + TIMEOUT
        for node in nodes:
            while (ready := run("curl", "-fsS", "--cacert", CA, f"https://{HOST}:{node.admin}/readyz?quorum"))[0] != 0:
                assert time.monotonic() < deadline, f"the cluster did not start: {ready[1]}"
                time.sleep(0.2)
        yield nodes
    except Exception:
        for log in sorted(pathlib.Path().glob("n?.log")):
            print(log, *log.read_text().splitlines()[-10:], sep="\n  ", file=sys.stderr)
        raise
    finally:
        for process in processes:
            process.kill()
            process.wait()


def check_redis_cli(node):
    cli = ["redis-cli", "-h", HOST, "-p", node.client, "--tls", "--cacert"]
    password, certificate = ["--user", USER, "--pass", PASSWORD, "--no-auth-warning"], ["--cert", CERT, "--key", KEY]
    for user, login in ((USER, password), ("admin", certificate)):
        for mode in ([], ["-c"], ["-3"]):
            value = f"{node.client} {user} {mode}"
            expect(output(*cli, CA, *login, *mode, "ACL", "WHOAMI"), user)
            expect(output(*cli, CA, *login, *mode, "SET", "app:cli", value), "OK")
            expect(output(*cli, CA, *login, *mode, "GET", "app:cli"), value)
        expect_failure("certificate verify failed", *cli, WRONG_CA, *login, "PING")
    expect_in("^NOAUTH", run(*cli, CA, "GET", "app:cli")[1])
    expect_in("^NOPERM", run(*cli, CA, *password, "GET", "other")[1])


def check_redis_py(node):
    password, certificate = {"username": USER, "password": PASSWORD}, {"ssl_certfile": CERT, "ssl_keyfile": KEY}
    address = {"host": HOST, "port": node.client, "ssl": True, "ssl_check_hostname": True, "decode_responses": True}
    # The keys are in many slots, so the cluster client connects to every node.
    keys = [f"app:py:{number}" for number in range(20)]
    for user, login in ((USER, password), ("admin", certificate)):
        for protocol in (2, 3):
            for kind in (redis.Redis, redis.RedisCluster):
                with kind(**address, **login, ssl_ca_certs=CA, protocol=protocol) as client:
                    value = f"{node.client} {user} {protocol} {kind.__name__}"
                    expect(client.acl_whoami(), user)
                    expect([client.set(key, value) for key in keys], [True] * len(keys))
                    expect([client.get(key) for key in keys], [value] * len(keys))
                    if kind is redis.RedisCluster:
                        expect(len(client.get_primaries()), 3)
        untrusting = {**address, **login, "ssl_ca_certs": WRONG_CA, "retry": redis.retry.Retry(redis.backoff.NoBackoff(), 0)}
        for kind, error in ((redis.Redis, redis.ConnectionError), (redis.RedisCluster, redis.exceptions.RedisClusterException)):
            expect_in("certificate verify failed", str(error_of(error, lambda: kind(**untrusting).ping())))
    with redis.Redis(**address, **password, ssl_ca_certs=CA) as client:
        error_of(redis.exceptions.NoPermissionError, lambda: client.get("other"))


def check_curl(node):
    curl, url = ["curl", "-fsS", "--cacert"], f"https://{HOST}:{node.admin}/v1/kv/"
    password, certificate = ["-u", f"{USER}:{PASSWORD}"], ["--cert", CERT, "--key", KEY]
    bearer = ["--oauth2-bearer", read("clients.password").decode().strip()]
    for login in (password, certificate, bearer):
        value = f"{node.admin} {login[0]}"
        output(*curl, CA, *login, "-X", "PUT", "-d", value, url + "app:curl")
        expect(output(*curl, CA, *login, url + "app:curl"), value)
        expect_failure(r"curl: \(60\)", *curl, WRONG_CA, *login, url + "app:curl")
    expect_failure("error: 401", *curl, CA, "-u", f"{USER}:{WRONG_PASSWORD}", url + "app:curl")
    expect_failure("error: 403", *curl, CA, *password, url + "other")


def check_grpcurl(node):
    grpcurl, address = ["grpcurl", "-cacert"], f"{HOST}:{node.grpc}"
    expect_in(r"(?m)^quorate\.v1\.Kv$", output(*grpcurl, CA, address, "list"))
    expect_in("rpc CompareAndSet", output(*grpcurl, CA, address, "describe", "quorate.v1.Kv"))
    expect(json.loads(output(*grpcurl, CA, address, "grpc.health.v1.Health/Check")), {"status": "SERVING"})
    key = {"key": encode("app:grpcurl")}
    get = ["-d", json.dumps(key), address, "quorate.v1.Kv/Get"]
    for login in (["-H", f"authorization: {basic(PASSWORD)}"], ["-cert", CERT, "-key", KEY]):
        value = encode(f"{node.grpc} {login[0]}")
        output(*grpcurl, CA, *login, "-d", json.dumps(key | {"value": value}), address, "quorate.v1.Kv/Put")
        expect(json.loads(output(*grpcurl, CA, *login, *get))["value"], value)
        expect_failure("unknown authority", *grpcurl, WRONG_CA, *login, *get)
    expect_failure("Code: Unauthenticated", *grpcurl, CA, *get)


def check_grpcio(node):
    def connect(*files):
        return grpc.secure_channel(f"{HOST}:{node.grpc}", grpc.ssl_channel_credentials(*map(read, files)))

    def expect_refusal(code, call, request, metadata):
        error = error_of(grpc.RpcError, lambda: call(request, metadata=metadata, timeout=TIMEOUT))
        expect((error.code(), dict(error.trailing_metadata()).get("quorate-outcome")), (code, "not-applied"))

    password = [("authorization", basic(PASSWORD))]
    for user, files, metadata in ((USER, [], password), ("admin", [KEY, CERT], [])):
        key, options = f"sib:app:{node.grpc}:{user}".encode(), {"metadata": metadata, "timeout": TIMEOUT}
        get = kv_pb2.GetRequest(key=key)
        with connect(CA, *files) as channel:
            kv = kv_pb2_grpc.KvStub(channel)
            expect(kv.Get(get, **options).found, False)
            for value in (b"a", b"b"):
                kv.Put(kv_pb2.PutRequest(key=key, value=value), **options)
            both = kv.Get(get, **options)
            expect(sorted([both.value, *both.siblings]), [b"a", b"b"])
            kv.Put(kv_pb2.PutRequest(key=key, value=b"ab", context=both.context), **options)
            merged = kv.Get(get, **options)
            expect([merged.value, *merged.siblings], [b"ab"])
            expect_refusal(grpc.StatusCode.FAILED_PRECONDITION, kv.Increment, kv_pb2.IncrementRequest(key=key), metadata)
        with connect(WRONG_CA, *files) as channel:
            error = error_of(grpc.RpcError, lambda: kv_pb2_grpc.KvStub(channel).Get(get, **options))
            expect_in("CERTIFICATE_VERIFY_FAILED", error.details())
    with connect(CA) as channel:
        kv, get = kv_pb2_grpc.KvStub(channel), kv_pb2.GetRequest(key=b"other")
        expect_refusal(grpc.StatusCode.PERMISSION_DENIED, kv.Get, get, password)
        for metadata in ([], [("authorization", basic(WRONG_PASSWORD))]):
            expect_refusal(grpc.StatusCode.UNAUTHENTICATED, kv.Get, get, metadata)
        for service in ("", "quorate.v1.Kv"):
            health = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest(service=service), timeout=TIMEOUT)
            expect(health.status, health_pb2.HealthCheckResponse.SERVING)


def main():
    clients = [
        (check_redis_cli, output("redis-cli", "--version")),
        (check_redis_py, f"redis-py {redis.__version__}"),
        (check_curl, output("curl", "--version").split(" (")[0]),
        (check_grpcurl, output("grpcurl", "-version")),
        (check_grpcio, f"grpcio {grpc.__version__}"),
    ]
    with cluster() as nodes:
        for check, version in clients:
            for node in nodes:
                check(node)
            print(f"ok: {version}", flush=True)


main()
