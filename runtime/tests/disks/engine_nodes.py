"""Runs loopback nodes with a choice of storage engine, for `engines`, `compare-engines` and `scale`."""

import contextlib, pathlib, signal, socket, subprocess, tempfile, time, urllib.request

TIMEOUT_SECONDS = 120


def wait_until(description, condition):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.05)
    raise AssertionError(f"timed out waiting until {description}")


def read_reply(file):
    line = file.readline()
    if not line.endswith(b"\r\n"):
        raise ConnectionError("the node closed the connection")
    if line.startswith(b"$"):
        return None if line == b"$-1\r\n" else file.read(int(line[1:]) + 2)[:-2]
    return line[:-2]


class Node:
    def __init__(self, quorate, path, ports):
        self.quorate, self.process = quorate, None
        self.data, self.config, self.log = path, path.with_suffix(".toml"), path.with_suffix(".log")
        self.client, self.peer, self.admin = ports

    def start(self, *flags):
        with open(self.log, "a") as log:
            self.process = subprocess.Popen([self.quorate, "serve", "--config", self.config, *flags], stdout=log, stderr=log)

    def wait_until_ready(self):
        wait_until(f"{self.data.name} is ready", lambda: self.http("/readyz"))

    def restart(self):
        self.kill()
        self.start()
        self.wait_until_ready()

    def stop(self):
        self.process.terminate()
        assert self.process.wait(TIMEOUT_SECONDS) == 128 + signal.SIGTERM, "the shutdown failed"

    def kill(self):
        self.process.kill()
        self.process.wait()

    def http(self, path):
        with urllib.request.urlopen(f"http://127.0.0.1:{self.admin}{path}", timeout=TIMEOUT_SECONDS) as reply:
            return reply.read().decode()

    def call(self, commands):
        """Sends the commands in pipelines, and returns their replies."""
        encode = lambda words: b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)
        with socket.create_connection(("127.0.0.1", self.client), TIMEOUT_SECONDS) as link, link.makefile("rb") as file:
            replies = []
            while pipeline := commands[len(replies) : len(replies) + 100]:
                link.sendall(b"".join(map(encode, pipeline)))
                replies += [read_reply(file) for _ in pipeline]
            return replies

    def tables(self):
        return [*self.data.glob("tree/tables/*"), *self.data.glob("tree/*.sst")]


@contextlib.contextmanager
def cluster(quorate, engines, settings):
    """Yields a ready node for each engine. `settings` are TOML lines with dotted keys."""
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as running:
        with contextlib.ExitStack() as held:
            port = lambda: held.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
            nodes = [Node(quorate, pathlib.Path(folder, f"n{at + 1}"), [port(), port(), port()]) for at in range(len(engines))]
        members = [
            f"[[member]]\nid = {at + 1}\npeer = '127.0.0.1:{node.peer}'\nclient = '127.0.0.1:{node.client}'\n"
            f"admin = '127.0.0.1:{node.admin}'"
            for at, node in enumerate(nodes)
        ]
        for node, engine in zip(nodes, engines):
            own = [f"node.id = '{node.data.name}'", f"node.data_dir = '{node.data}'", f"storage.engine = '{engine}'"]
            own += [f"listen.{name} = '127.0.0.1:{getattr(node, name)}'" for name in ("client", "peer", "admin")]
            node.config.write_text("\n".join([*own, "timeouts.request = '30s'", *settings, *members]))
            node.start("--set=cluster.bootstrap=true")
            running.callback(node.kill)
        try:
            for node in nodes:
                node.wait_until_ready()
            yield nodes
        except Exception:
            for node in nodes:
                print(f"--- {node.log.name}", *node.log.read_text().splitlines()[-15:], sep="\n")
            raise
