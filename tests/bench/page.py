#!/usr/bin/env python3
"""Replaces the tables of docs/internals/performance.md with benchmark results, and draws its chart from the tables.

Usage: tests/bench/page.py --run    runs the parts that the page shows, and then updates it
       tests/bench/page.py FILE     updates the tables for which this result file has all figures
"""
import json
import math
import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/internals/performance.md"
PARTS = ("c d g:follower1 g:follower16 l:mesh l:ports m:requests m:idle p:start p:start-first p:stop-first p:failover "
         "p:defaults-6 p:defaults-30 p:healthy-start-first q u z")
Figure = dict[str, Any]


@dataclass(frozen=True)
class Row:
    """A row of the page. `name`, `peer` and `unit` select its figure in the result file."""

    label: str
    name: str
    peer: str = ""
    unit: str = ""
    in_chart: bool = False


# The page's tables, in order, each with its header. A table with four columns compares JACO with a peer.
COMPARISON = ["Measurement", "JACO", "Peer", "Ratio"]
TABLES: list[tuple[list[str], list[Row]]] = [
    (COMPARISON, [
        Row("HTTP requests", "ingress, vs. nginx", "nginx", in_chart=True),
        Row("CPU time per HTTP request", "ingress, CPU time per request", "nginx", in_chart=True),
        Row("CPU time per HTTP request", "ingress, CPU time per request", "hyper alone"),
        Row("CPU time per HTTPS request", "HTTPS, CPU time per request", "nginx", in_chart=True),
        Row("HTTPS requests", "HTTPS keep-alive", "nginx", in_chart=True),
        Row("HTTPS requests", "HTTPS keep-alive", "caddy", in_chart=True),
        Row("HTTPS latency, p99", "HTTPS keep-alive, p99", "nginx"),
        Row("Memory for 10,000 TLS connections", "10,000 idle TLS connections", "nginx", in_chart=True),
        Row("Published port, throughput", "published port", "haproxy", "Gbit/s", in_chart=True),
        Row("Published port, requests", "published port", "haproxy", "req/s", in_chart=True),
        Row("`keep_client_address`, throughput", "keep_client_address", "docker -p", "Gbit/s"),
        Row("Mesh throughput", "between containers, 1 stream", "wireguard-go from sid", in_chart=True),
    ]),
    (COMPARISON, [
        Row("Start 30 replicas", "30 replicas on a network", "Swarm"),
        Row("Update 6 replicas, start-first", "rollout of 6, start-first", "Swarm", in_chart=True),
        Row("Update 6 replicas, stop-first", "rollout of 6, stop-first", "Swarm", in_chart=True),
        Row("Leader fails: next write", "leader killed, next write", "Swarm", in_chart=True),
        Row("Leader fails: all replicas run", "leader killed, all replicas run", "Swarm", in_chart=True),
        Row("State writes, 1 client", "writes, 1 client at a follower", "etcd"),
        Row("State writes, 16 clients", "writes, 16 clients at a follower", "etcd", in_chart=True),
    ]),
    (COMPARISON, [
        Row("Update 6 replicas, defaults", "rollout of 6, default settings", "Swarm", in_chart=True),
        Row("Update 30 replicas, defaults", "rollout of 30, default settings", "Swarm"),
        Row("Update 6 replicas, both start-first", "rollout of 6, start-first with a health check", "Swarm"),
    ]),
    (["Measurement", "JACO"], [
        Row("Failed requests during 20 updates", "failed during rollouts"),
        Row("Power failure until standby replicas restore full capacity", "power failure until all replicas run"),
        Row("Idle node: memory", "idle jacod, 0 replicas, memory (PSS)"),
        Row("Idle node: CPU", "idle jacod, 0 replicas, CPU"),
        Row("Node with 30 idle replicas: memory", "idle jacod, 30 replicas, memory (PSS)"),
        Row("Node with 30 idle replicas: CPU", "idle jacod, 30 replicas, CPU"),
    ]),
    (COMPARISON, [
        Row("Longest request delay during a backup", "longest stall during a backup", "an offline backup"),
        Row("Incremental backup", "backup after a 1 % change", "restic", in_chart=True),
        Row("Restore until the first response", "failed server: restore command to first response", "restic restore"),
    ]),
    (["Measurement", "50 nodes", "5 nodes"], [
        Row("From `cluster init` until all nodes are ready", "50 nodes: from `cluster init` until all are ready"),
        Row("From the first apply until all replicas run", "50 nodes: from the first apply until all replicas run"),
        Row("`apply --wait` for one replica", "50 nodes: `apply --wait` that changes one replica"),
        Row("`jaco status`", "50 nodes: `status` of everything"),
        Row("CPU of the idle leader", "50 nodes: CPU of the idle leader"),
        Row("Memory allocated by the leader", "50 nodes: memory of the leader with replicas"),
    ]),
    (["Measurement", "500 workers", "50 workers"], [
        Row("From the first apply until all replicas run", "500 simulated workers: from the first apply until all replicas run"),
        Row("CPU time of the managers for that start", "500 simulated workers: CPU time of the managers for that start"),
        Row("`apply --wait` for one replica", "500 simulated workers: `apply --wait` that changes one replica"),
        Row("Memory allocated by the leader", "500 simulated workers: memory of the leader"),
    ]),
]
PEER_NAMES = {"hyper alone": "Minimal proxy", "haproxy": "HAProxy", "caddy": "Caddy", "wireguard-go from sid": "wireguard-go",
              "an offline backup": "Offline backup", "restic restore": "restic"}


def find(figures: list[Figure], row: Row) -> Figure | None:
    for figure in figures:
        has_peer = not row.peer or (figure["floor"] or {}).get("name") == row.peer
        if figure["name"] == row.name and has_peer and row.unit in ("", figure["unit"]):
            return figure
    return None


def quantity(value: float, unit: str) -> str:
    """Rounds to three significant digits."""
    rounded = float(f"{value:.3g}")
    return f"{rounded:,g}" + {"/s": "/s", "requests": ""}.get(unit, f" {unit}")


def ratio(figure: Figure) -> str:
    ratios = figure["ratios"]
    if not ratios or ratios["count"] == 1:
        return f"{figure['ratio']:.2f} (one round)"
    median = "level" if ratios["least"] <= 1 <= ratios["greatest"] else f"{ratios['median']:.2f}"
    return f"{median} ({ratios['least']:.2f} to {ratios['greatest']:.2f})"


def cells(row: Row, figure: Figure, columns: int) -> list[str]:
    result = [row.label, quantity(figure["ours"]["value"], figure["unit"])]
    if columns > 2:
        peer = quantity(figure["floor"]["measured"]["value"], figure["unit"])
        result += [f"{PEER_NAMES.get(row.peer, row.peer)}: {peer}", ratio(figure)] if row.peer else [peer]
    return result


def table(figures: list[Figure], header: list[str], rows: list[Row], before: str) -> str:
    """Returns the table as it was `before` if a figure is missing, so that no table mixes two runs."""
    lines = [header]
    for row in rows:
        figure = find(figures, row)
        if figure is None:
            print(f"kept the table with {row.label!r}: the result file has no such figure", file=sys.stderr)
            return before
        lines.append(cells(row, figure, len(header)))
    first, *others = [f"| {' | '.join(line)} |\n" for line in lines]
    return "".join([first, "|---" * len(header) + "|\n", *others])


def chart(tables: list[str]) -> str:
    """Draws by what factor JACO is better or worse than each peer, on a logarithmic axis."""
    lines = [line for text in tables for line in text.splitlines()[2:]]
    all_rows = [row for _, rows in TABLES for row in rows]
    rows = [(row, line.split(" | ")) for row, line in zip(all_rows, lines, strict=True) if row.in_chart]
    bottom = 40 + 24 * len(rows)

    def x(factor: float) -> int:
        return round(440 + 64 * math.log2(factor))

    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 760 {bottom + 10}" font-family="sans-serif" font-size="13">',
             '<rect width="100%" height="100%" fill="#fff"/>']
    for factor, text in [(0.5, "2× worse"), (1, "equal"), (2, "2× better"), (4, "4×"), (8, "8×"), (16, "16×")]:
        parts.append(f'<path d="M{x(factor)} 28V{bottom}" stroke="{"#444" if factor == 1 else "#ddd"}"/>')
        parts.append(f'<text x="{x(factor)}" y="20" text-anchor="middle">{text}</text>')
    for position, (row, (_, ours, _, ratios)) in enumerate(rows):
        y = 48 + 24 * position
        # A higher rate is better. For times and sizes, a lower value is.
        exponent = 1 if ours.endswith("/s") else -1
        median, least, greatest = (x(float(value) ** exponent) for value in re.findall(r"[\d.]+", ratios.replace("level", "1")))
        color = "#777" if "level" in ratios else "#0072b2" if median > x(1) else "#d55e00"
        parts.append(f'<text x="340" y="{y + 4}" text-anchor="end">{row.label}, vs. {PEER_NAMES.get(row.peer, row.peer)}</text>')
        parts.append(f'<path d="M{least} {y}H{greatest}" stroke="{color}" stroke-width="2"/>')
        parts.append(f'<circle cx="{median}" cy="{y}" r="4" fill="{color}"/>')
    return "\n".join(parts + ["</svg>\n"])


def main(argument: str) -> None:
    if argument == "--run":
        subprocess.run([ROOT / "tests/bench/run", *PARTS.split()], env={**os.environ, "BENCH_ROUNDS": "5"}, check=True)
    figures = json.loads((ROOT / "target/bench.json" if argument == "--run" else Path(argument)).read_text())["figures"]
    page, pattern = PAGE.read_text(), re.compile(r"(?m)(?:^\|.*\n)+")
    tables = [table(figures, header, rows, before) for (header, rows), before in zip(TABLES, pattern.findall(page), strict=True)]
    remaining = iter(tables)
    PAGE.write_text(pattern.sub(lambda _: next(remaining), page))
    PAGE.with_suffix(".svg").write_text(chart(tables))


if __name__ == "__main__":
    main(sys.argv[1]) if len(sys.argv) == 2 else sys.exit(__doc__)
