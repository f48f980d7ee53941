#!/usr/bin/env python3
"""Puts all breakages of a list into a tree at once, each behind a switch, so that one build serves them all.

    tests/mutation/switches.py LIST TREE       SABOTAGE=NAME in the program's environment turns one on; prints those whose line is not there once

A breakage can have a switch when what differs between its two lines is an expression of one type, or a statement.
"""
import re
import sys
from pathlib import Path
from typing import NamedTuple

# What may stand before and behind the part of a line that differs.
BEFORE = re.compile(r"(=> | = |: |\| |\bif |\breturn )")
BEHIND = (" else { return };", " else { return true };", " => {", " =>", " {", ";", ",", "")


class Breakage(NamedTuple):
    name: str
    file: str
    line: str
    instead: str


def read(path: Path) -> list[Breakage]:
    found: list[Breakage] = []
    fields: dict[str, str] = {}
    for line in path.read_text().splitlines():
        word, _, rest = line.partition(" ")
        if word in ("name", "file", "from", "to"):
            fields[word] = rest.strip()
        if word == "to":
            found.append(Breakage(fields["name"], fields["file"], fields["from"], fields["to"]))
    return found


def is_whole(part: str) -> bool:
    """Whether every bracket in it has its other half."""
    open_brackets = []
    for letter in part:
        if letter in "([{":
            open_brackets.append(")]}"["([{".index(letter)])
        elif letter in ")]}" and (not open_brackets or open_brackets.pop() != letter):
            return False
    return not open_brackets


def switched(breakage: Breakage) -> str:
    """The line with both of its forms."""
    line, instead = breakage.line, breakage.instead
    behind = next(end for end in BEHIND if line.endswith(end))
    if re.search(r"= \w+\.filter\(\|.*\);$", line):
        # Two closures are of two types: the switch stands inside of one.
        behind = ");"
    line, instead = line.removesuffix(behind), instead.removesuffix(behind)
    common = 0
    while common < min(len(line), len(instead)) and line[common] == instead[common]:
        common += 1
    places = [0, *(match.end() for match in BEFORE.finditer(line) if match.end() <= common)]
    begin = max(place for place in places if is_whole(line[place:]) and is_whole(instead[place:]))
    right, wrong = line[begin:], instead[begin:]
    on = (
        "{ static ON: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| "
        f'std::env::var("SABOTAGE").is_ok_and(|name| name == "{breakage.name}")); *ON }}'
    )
    if wrong.startswith("let "):
        right, wrong = right + ";", wrong + ";"
    either = f"if {on} {{ {wrong} }} else {{ {right} }}"
    if behind.endswith("{") or " else " in behind:
        either = f"({either})"
    return line[:begin] + either + behind


def main() -> int:
    stale = 0
    for breakage in read(Path(sys.argv[1])):
        path = Path(sys.argv[2]) / breakage.file
        lines = path.read_text().split("\n") if path.exists() else []
        places = [place for place, line in enumerate(lines) if line.strip() == breakage.line]
        if len(places) != 1:
            print(f"{breakage.name:<32} STALE: the line is not there once: {breakage.line}")
            stale = 1
            continue
        indent = lines[places[0]][: -len(lines[places[0]].lstrip())]
        lines[places[0]] = indent + switched(breakage)
        path.write_text("\n".join(lines))
    return stale


if __name__ == "__main__":
    sys.exit(main())
