"""Attributes the nodes' CPU time to layers, by the symbol of each `perf` sample."""

import re
import signal
import subprocess
from collections import Counter
from collections.abc import Callable

from clusters import Cluster, Result, output

# The first match wins. Inlined code counts for its caller.
LAYERS = {
    "Kernel": r"^\[k\]|^\[\.\] (epoll_wait|syscall|fdatasync|\w*_(writev?|recv|send|pwrite64))$",
    "TLS": r"rustls|aws_lc|aesni|gcm",
    "State": r"\b(registry_state|imbl\w*|archery)::",
    "Other own code": r"\bregistry\w*::",
    "HTTP/2, gRPC": r"\b(h2|hyper\w*|http\w*|tonic|axum\w*|matchit|tower\w*|slab)::",
    "openraft": r"\bopenraft\w*::",
    "tokio": r"\b(tokio\w*|mio|futures\w*)::",
    "Copying, allocation, other": "",
}


def profiled(cluster: Cluster, workload: Callable[[], Result]) -> Result:
    """Returns each layer's percentage of the samples taken during `workload`."""
    file = cluster.directory / "perf.data"
    pids = ",".join(map(str, cluster.pids()))
    with subprocess.Popen(["perf", "record", "-qNB", "-F1999", "-ecpu-clock", f"-o{file}", f"-p{pids}"]) as perf:
        try:
            workload()
        finally:
            perf.send_signal(signal.SIGINT)
    report = output("perf", "report", "-qn", "--stdio", "--sort=symbol", "--fields=sample,symbol", f"-i{file}")
    samples: Counter[str] = Counter()
    for count, symbol in re.findall(r"^ *(\d+) +(\[.*?)[ -]*$", report, re.MULTILINE):
        samples[next(layer for layer, pattern in LAYERS.items() if re.search(pattern, symbol))] += int(count)
    if not samples["Other own code"]:
        raise RuntimeError("the profile needs a server binary with symbols")
    return {layer: 100 * samples[layer] / samples.total() for layer in LAYERS}
