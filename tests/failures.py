"""Prints the failed tests of nextest's JUnit file, each with the beginning of its error.

    failures.py FILE

CI shows only the last lines of a run, so the digest is short however many tests have failed.
"""

import re
import sys
from xml.etree import ElementTree

DIGEST_LINES_MAX = 22
ERROR_LINES_MAX = 15
LINE_CHARACTERS_MAX = 400

ERROR_BEGIN = re.compile(r"^Error: |panicked at ")
# A backtrace has a heading, numbered frames, their places, and a note.
BACKTRACE = re.compile(r"^[Ss]tack backtrace:\n(?: +(?:\d+:|at) .*\n?)*(?:note: .*\n?)?", re.MULTILINE)


def error_lines(case, failure):
    """Returns a test's output from its first error on. A test that was stopped has none, so the reason comes instead."""
    output = BACKTRACE.sub("", case.findtext("system-err") or failure.text or "")
    lines = [line for line in output.splitlines() if line.strip()]
    for number, line in enumerate(lines):
        if ERROR_BEGIN.search(line):
            return lines[number:]
    return [failure.get("type", "failed"), *lines[-(ERROR_LINES_MAX - 1) :]]


def digest(report):
    """Returns the lines of the digest."""
    cases = report.iter("testcase")
    failed = [(case, child) for case in cases for child in case if child.tag in ("failure", "error")]
    shown = failed[: DIGEST_LINES_MAX // 2]
    lines = [f"failed tests: {len(failed)}"]
    for case, failure in shown:
        lines.append(f"FAILED {case.get('classname')} {case.get('name')}")
        share = min(ERROR_LINES_MAX, DIGEST_LINES_MAX // len(shown) - 1)
        lines += [f"    {line[:LINE_CHARACTERS_MAX]}" for line in error_lines(case, failure)[:share]]
    return lines


if __name__ == "__main__":
    print("\n".join(digest(ElementTree.parse(sys.argv[1]))))
