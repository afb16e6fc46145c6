#!/usr/bin/env python3
"""Measures console pages on one node with 100,000 services, and prints a Markdown table."""

import argparse
import json
import shutil
import socket
import statistics
import subprocess
import tempfile
import time
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

SERVICES = 100_000
BATCH = 1_000

# The name and path of each page, and text that proves the result.
PAGES = [
    ("First page", "", "1–50 of 100,000"),
    ("Last page", "?page=2000", "99,951–100,000 of 100,000"),
    ("One namespace", "?namespace=team-42", "1–50 of 1,000"),
    ("Health filter", "?health=unavailable", "1–50 of 10,000"),
    ("Search, one match", "?q=099999", "1–1 of 1<"),
    ("Search, all match", "?q=checkout", "1–50 of 100,000"),
    ("Service with history", "service?namespace=team-99&service=checkout-099999", "Registered at"),
]


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def get(port: int, path: str) -> str:
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET", path)
        return connection.getresponse().read().decode()


def wait_until_ready(port: int) -> None:
    for _ in range(600):
        try:
            if get(port, "/readyz") == "ready\n":
                return
        except ConnectionError:
            pass
        time.sleep(0.1)
    raise SystemExit("the node did not become ready")


def register(port: int) -> None:
    installer = Path(__file__).resolve().parents[1] / "interop/tool"
    grpcurl = shutil.which("grpcurl") or subprocess.check_output([installer, "grpcurl"], text=True).strip() + "/grpcurl"
    for first in range(0, SERVICES, BATCH):
        registrations = [
            {
                "namespace": f"team-{number % 100:02}",
                "service_name": f"checkout-{number:06}",
                "host": "127.0.0.1",
                "port": 7001,
                "tags": ["grpc", "v2"],
                "state": "INSTANCE_STATE_UP" if number % 10 else "INSTANCE_STATE_DOWN",
            }
            for number in range(first, first + BATCH)
        ]
        subprocess.check_output(
            [grpcurl, "-plaintext", "-d=@", f"127.0.0.1:{port}", "registry.v1.RegistryService/BatchRegister"],
            input=json.dumps({"registrations": registrations, "ttl": "0s"}).encode(),
        )


def measure(port: int, requests: int) -> None:
    print("| Page | Median | Slowest | Size |\n|---|---|---|---|")
    for name, path, expected in PAGES:
        times = []
        for _ in range(requests):
            start = time.perf_counter()
            page = get(port, f"/ui/{path}")
            times.append((time.perf_counter() - start) * 1000)
            if expected not in page:
                raise SystemExit(f"{name}: expected {expected!r} in\n{page}")
        print(f"| {name} | {statistics.median(times):.1f} ms | {max(times):.1f} ms | {len(page) // 1024} KiB |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("registry", help="the server binary, such as target/release/registry")
    parser.add_argument("--requests", type=int, default=100, help="requests per page (default: 100)")
    args = parser.parse_args()
    if args.requests < 1:
        parser.error("--requests must be at least 1")
    client, peer, http, console = free_ports(4)
    node = {"node_id": "n0", "host": "127.0.0.1", "client_port": client, "raft_port": peer, "http_port": http}
    with tempfile.TemporaryDirectory() as directory:
        config = Path(directory, "cluster.json")
        config.write_text(json.dumps({"cluster": {"nodes": [node]}, "console": {"listen": f"127.0.0.1:{console}"}}))
        command = [args.registry, "serve", f"--config={config}", "--node=n0", f"--data-dir={directory}/n0"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
            try:
                wait_until_ready(http)
                register(client)
                measure(console, args.requests)
            finally:
                server.kill()


if __name__ == "__main__":
    main()
