"""Writes a report on the disk space of the volume."""

import shutil
from datetime import UTC, datetime
from pathlib import Path

free_gib = shutil.disk_usage("/reports").free / 2**30
report = f"{datetime.now(UTC):%Y-%m-%d %H:%M} UTC: {free_gib:.1f} GiB free"
Path("/reports/latest.txt").write_text(report + "\n")
print(report)
