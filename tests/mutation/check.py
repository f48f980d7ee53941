#!/usr/bin/env python3
"""Checks, without building, that the `from` line of every mutation occurs exactly once in its file."""
import sys
from pathlib import Path

from switches import read

HERE = Path(__file__).resolve().parent
total = stale = 0
for mutations in sorted(HERE.glob("*.txt")):
    for mutation in read(mutations):
        file = HERE.parent.parent / mutation.file
        count = [line.strip() for line in file.read_text().splitlines()].count(mutation.line) if file.exists() else 0
        total += 1
        if count != 1:
            stale += 1
            print(f"{mutations.name}: {mutation.name}: {count} matches in {mutation.file}: {mutation.line}")
print(f"{total - stale} of {total} mutations apply")
sys.exit(1 if stale else 0)
