"""The report sections of the `consul` scenario."""

import os
from statistics import median

from clusters import output
from report import Samples, number, spread, table, values

GOAL = 3
QUERIES = {
    "dns-A": "DNS, A",
    "dns-SRV": "DNS, SRV",
    "health": "Health",
    "health-stale": "Health, `stale`",
    "health-cached": "Health, `cached`",
}
BLOCKING = {
    "queries": "Waiting",
    "woken": "Woken by their service",
    "spurious": "Woken otherwise",
    "p50_ms": "Last of 50 responses, p50 ms",
    "write_us": "CPU µs per unrelated write",
    "write_alone_us": "The same with none waiting",
}
CHECKS = {
    "checks": "Checks",
    "seconds": "Seconds",
    "rate": "Probes/s",
    "percent": "CPU, % of a core",
    "changes": "Catalog changes",
    "elections": "Elections",
}


def query_row(samples: Samples, workload: str) -> list[str]:
    rates, costs, failures = (
        [values(samples, system, workload, field) for system in ("registry", "Consul")]
        for field in ("rate", "cpu_us", "failed")
    )
    ratio = median(rates[0]) / median(rates[1])
    goal = f"≥ {GOAL}, {'met' if ratio >= GOAL else '**missed**'}"
    failed = " / ".join(number(sum(runs)) for runs in failures)
    return [QUERIES[workload], *map(spread, rates), f"{ratio:.2f}×", goal, *map(spread, costs), failed]


def single_runs(samples: Samples, heading: str, workload: str, columns: dict[str, str]) -> str:
    rows = [[system, *(number(run[key]) for key in columns)] for system, work, run in samples if work == workload]
    return table(heading, ["System", *columns.values()], rows)


def sections(samples: Samples) -> list[str]:
    heading = "DNS and the Consul API"
    if not samples:
        return [table(heading, [], [])]
    version = output(os.environ["BENCH_CONSUL"], "version").splitlines()[0]
    header = ["Query", "registry, per s", "Consul, per s", "Ratio", "Goal", "registry, CPU µs", "Consul, CPU µs"]
    return [
        table(heading, [*header, "Failed"], [query_row(samples, workload) for workload in QUERIES]),
        (
            f"{version} runs as three servers without client agents, and with its default DNS settings (no cache).\n"
            "dnsperf or wrk keeps 16 queries in flight to each node. Every response lists 10 instances."
        ),
        single_runs(samples, "Blocking queries", "blocking", BLOCKING),
        "Each service has 50 waiting queries, and a fifth of the services change.",
        single_runs(samples, "HTTP checks at 10 s intervals", "checks", CHECKS),
    ]
