"""Summarises nextest's JUnit file: the slowest tests, the skipped ones, and the failed ones with their errors.

    report.py FILE

CI shows only the last lines of a run, so the digest is short however many tests have failed.
"""

import re
import sys
from xml.etree import ElementTree

SLOWEST = 10
DIGEST_LINES_MAX = 22
ERROR_LINES_MAX = 15
LINE_CHARACTERS_MAX = 400

ERROR_BEGIN = re.compile(r"^Error: |panicked at ")
# A backtrace has a heading, numbered frames, their places, and a note.
BACKTRACE = re.compile(r"^[Ss]tack backtrace:\n(?: +(?:\d+:|at) .*\n?)*(?:note: .*\n?)?", re.MULTILINE)


def title(case):
    return f"{case.get('classname')} {case.get('name')}"


def slowest(report):
    """Returns lines with the tests that took longest."""
    times = sorted(((float(case.get("time")), title(case)) for case in report.iter("testcase")), reverse=True)
    return ["slowest tests:", *(f"{seconds:6.0f} s  {name}" for seconds, name in times[:SLOWEST])]


def skipped(report):
    """Returns lines with the tests that called `trireme_require::skip`."""
    lines = []
    for case in report.iter("testcase"):
        if reasons := set(re.findall(r"^SKIPPED: (.*)", case.findtext("system-err") or "", re.MULTILINE)):
            lines.append(f"    {title(case)}: {'; '.join(sorted(reasons))}"[:LINE_CHARACTERS_MAX])
    return [f"tests skipped in whole or in part: {len(lines)}", *sorted(lines)] if lines else []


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
    lines = [f"failed tests: {len(failed)}"] if failed else []
    for case, failure in shown:
        lines.append(f"FAILED {title(case)}")
        share = min(ERROR_LINES_MAX, DIGEST_LINES_MAX // len(shown) - 1)
        lines += [f"    {line[:LINE_CHARACTERS_MAX]}" for line in error_lines(case, failure)[:share]]
    return lines


if __name__ == "__main__":
    junit = ElementTree.parse(sys.argv[1])
    print("\n".join(slowest(junit) + skipped(junit) + digest(junit)))
