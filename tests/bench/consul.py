"""The `consul` scenario: DNS, health queries and blocking queries beside Consul, and active checks."""

import asyncio
import json
import re
import selectors
import socket
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from statistics import median
from typing import NamedTuple

from clusters import Cluster, Registry, Result, output
from consul_clusters import DNS_PORT, HTTP_PORT, Consul, ListeningRegistry, register, request, wait_for

SERVICE_SIZE = 10
IN_FLIGHT_PER_NODE = 16
BACKEND_PORT = 22200
HEALTH_QUERIES = {"health": "passing", "health-stale": "passing&stale", "health-cached": "passing&cached"}


class Load(NamedTuple):
    ok: float
    failed: float
    seconds: float


def host(number: int) -> str:
    return f"127.1.{number // 250}.{number % 250 + 1}"


def instance(service: str, number: int) -> dict[str, object]:
    return {
        "Name": service,
        "ID": f"{service}-{number}",
        "Address": host(number),
        "Port": BACKEND_PORT,
        "Tags": ["v1", "primary"],
        "Meta": {"version": "1.2.3"},
        "Check": {"TTL": "1h", "Status": "passing"},
    }


def fill(cluster: Cluster, services: list[str]) -> None:
    """Registers the services, and verifies that both protocols return all their instances."""
    register([instance(service, number) for service in services for number in range(SERVICE_SIZE)])
    paths = [f"health/service/{service}?passing" for service in services]
    wait_for("the catalog", lambda: all(len(request(0, path)[0]) == SERVICE_SIZE for path in paths))
    for kind in ("A", "SRV"):
        query = ["+short", "+bufsize=4096", "+ignore", f"{services[0]}.service.consul", kind]
        records = output("dig", "-r", "@127.0.0.1", "-p", DNS_PORT, *query).splitlines()
        if len(records) != SERVICE_SIZE:
            raise RuntimeError(f"{cluster.name} returned {records}")
        (cluster.directory / kind).write_text("".join(f"{service}.service.consul {kind}\n" for service in services))


def figure(text: str, label: str) -> float:
    match = re.search(re.escape(label) + r"\s*([\d.]+)", text)
    if not match:
        raise RuntimeError(f"{label} is missing from:\n{text}")
    return float(match[1])


def dnsperf(queries: Path, seconds: int, node: int) -> Load:
    server = ["-s", "127.0.0.1", "-p", DNS_PORT + node]
    text = output("dnsperf", *server, "-e", "-d", queries, "-q", IN_FLIGHT_PER_NODE, "-l", seconds)
    ok = figure(text, "NOERROR")
    return Load(ok, figure(text, "Queries sent:") - ok, figure(text, "Run time (s):"))


def wrk(paths: list[str], seconds: int, node: int) -> Load:
    options = ["-t1", f"-c{IN_FLIGHT_PER_NODE}", f"-d{seconds}", "-s", Path(__file__).with_suffix(".lua")]
    text = output("wrk", *options, f"http://127.0.0.1:{HTTP_PORT + node}", "--", *paths)
    return Load(figure(text, "ok="), figure(text, "failed="), figure(text, "us=") / 1e6)


def rate(cluster: Cluster, tool: Callable[[int, int], Load]) -> Result:
    """Loads all nodes at once: one second to warm up, then two to measure."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(partial(tool, 1), cluster.nodes))
        before = cluster.cpu_seconds()
        loads = list(pool.map(partial(tool, 2), cluster.nodes))
    return {
        "rate": sum(load.ok / load.seconds for load in loads),
        "cpu_us": (cluster.cpu_seconds() - before) / sum(load.ok for load in loads) * 1e6,
        "failed": sum(load.failed for load in loads),
    }


def write_cost(cluster: Cluster, service: str) -> float:
    """Returns CPU µs per registration. It reveals queries that wake inside the server without responding."""
    before, writes = cluster.cpu_seconds(), 100
    for number in range(writes):
        request(0, "agent/service/register", instance(service, number))
    return (cluster.cpu_seconds() - before) / writes * 1e6


def blocking(cluster: Cluster, services: list[str], count: int) -> Result:
    """Spreads blocking queries over the services, then changes a fifth of the services, one at a time."""
    result = {"queries": count, "write_alone_us": write_cost(cluster, "unwatched-a")}
    indexes = {service: request(0, f"health/service/{service}")[1] for service in services}
    with ExitStack() as stack, selectors.DefaultSelector() as waiting:
        for number in range(count):
            service = services[number % len(services)]
            connection = stack.enter_context(closing(HTTPConnection("127.0.0.1", HTTP_PORT + number % 3, timeout=60)))
            connection.request("GET", f"/v1/health/service/{service}?index={indexes[service]}")
            waiting.register(connection.sock, selectors.EVENT_READ, (service, connection))
        time.sleep(3)
        result["write_us"] = write_cost(cluster, "unwatched-b")
        changes = [change(waiting, service) for service in services[::5]]
        woken = sum(woken for woken, _ in changes)
        unchanged = len(waiting.get_map()) - len(waiting.select(1))
    return result | {"woken": woken, "spurious": count - woken - unchanged, "p50_ms": median(ms for _, ms in changes)}


def change(waiting: selectors.BaseSelector, service: str) -> tuple[int, float]:
    """Adds an instance. Returns how many of the service's queries report it, and the ms until the last response."""
    connections = [key.data[1] for key in waiting.get_map().values() if key.data[0] == service]
    for connection in connections:
        waiting.unregister(connection.sock)
    start = time.monotonic()
    request(0, "agent/service/register", instance(service, SERVICE_SIZE))
    bodies = [connection.getresponse().read() for connection in connections]
    elapsed = time.monotonic() - start
    return sum(len(json.loads(body)) == SERVICE_SIZE + 1 for body in bodies), elapsed * 1000


class Backend:
    """Responds to HTTP probes and counts them."""

    probes = 0

    async def respond(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
            self.probes += 1


async def checks(cluster: Registry, count: int, seconds: int) -> Result:
    """Holds HTTP checks at 10 s intervals. Elections are counted from before the first registration."""

    def revision() -> int:
        return int(json.loads(output(*cluster.ctl("status", "-o", "json")))["revision"])

    backend, term = Backend(), cluster.term()
    instances = [
        instance(f"probed-{number // SERVICE_SIZE}", number)
        | {"Check": {"HTTP": f"http://{host(number)}:{BACKEND_PORT}/health", "Interval": "10s"}}
        for number in range(count)
    ]
    # The benchmark's network namespace has only loopback addresses.
    async with await asyncio.start_server(backend.respond, "0.0.0.0", BACKEND_PORT, backlog=socket.SOMAXCONN):
        await asyncio.to_thread(register, instances)
        await asyncio.to_thread(wait_for, "all checks to pass", lambda: not request(0, "health/state/critical")[0])
        first_revision = await asyncio.to_thread(revision)
        backend.probes, before = 0, cluster.cpu_seconds()
        await asyncio.sleep(seconds)
        return {
            "checks": count,
            "seconds": seconds,
            "rate": backend.probes / seconds,
            "percent": (cluster.cpu_seconds() - before) / seconds * 100,
            "changes": revision() - first_revision,
            "elections": cluster.term() - term,
        }


def consul(quick: bool) -> Iterator[tuple[str, str, Result]]:
    services = [f"service-{number}" for number in range(10 if quick else 100)]
    systems: list[Callable[[], Cluster]] = [ListeningRegistry, Consul]
    for system in systems:
        with system() as cluster:
            fill(cluster, services)
            for _ in range(1 if quick else 3):
                for kind in ("A", "SRV"):
                    yield cluster.name, f"dns-{kind}", rate(cluster, partial(dnsperf, cluster.directory / kind))
                for workload, query in HEALTH_QUERIES.items():
                    paths = [f"/v1/health/service/{service}?{query}" for service in services]
                    yield cluster.name, workload, rate(cluster, partial(wrk, paths))
            yield cluster.name, "blocking", blocking(cluster, services, 50 * len(services))
    count, seconds = (500, 10) if quick else (10_000, 60)
    with ListeningRegistry() as registry:
        yield registry.name, "checks", asyncio.run(checks(registry, count, seconds))
