"""Starts the servers that `applications` and `differential` compare, on loopback. Each stops when its block ends."""
import contextlib, re, shutil, socket, subprocess, sys, tempfile, time

START_SECONDS = 60


@contextlib.contextmanager
def quorate_demo(binary, nodes, flags):
    """Yields the client ports of a new cluster."""
    command = [binary, "demo", "-n", str(nodes), *flags]
    # The demo exits when its standard input is closed.
    with tempfile.TemporaryFile("w+") as errors:
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True) as demo:
            ports = []
            for line in demo.stdout:
                ports += [int(port) for port in re.findall(r"^n\d+ .*? -p (\d+)", line)]
                if line.startswith("all"):
                    break
            if len(ports) != nodes:
                errors.seek(0)
                sys.exit(f"{' '.join(command)} did not start:\n{errors.read()}")
            yield ports


@contextlib.contextmanager
def redis_server():
    """Yields the port of an empty Redis, as a list of one."""
    if not shutil.which("redis-server"):
        sys.exit("redis-server is missing: install the package redis-server")
    with tempfile.TemporaryDirectory() as folder:
        deadline = time.monotonic() + START_SECONDS
        # Another process may take the port before Redis binds it.
        while time.monotonic() < deadline:
            with socket.create_server(("127.0.0.1", 0)) as reservation:
                port = reservation.getsockname()[1]
            command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--dir", folder]
            with subprocess.Popen([*command, "--loglevel", "notice"], stdout=subprocess.PIPE, text=True) as server:
                try:
                    if any("Ready to accept connections" in line for line in server.stdout):
                        yield [port]
                        return
                finally:
                    server.kill()
        sys.exit(f"{' '.join(command)} did not start")
