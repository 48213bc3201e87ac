"""Reads commands and configuration snippets from the manual, so that a rehearsal runs what a reader would copy.

    section("guides/undo.md", "Restore a deleted subtree").command("--before")

A lookup fails unless it has exactly one match, so an edited guide cannot silently leave a step untested.
"""

import re
import textwrap
from dataclasses import dataclass
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"

_FENCE = re.compile(r"^ *```(?P<language>\w*)[^\n]*\n(?P<code>.*?)^ *```$", re.MULTILINE | re.DOTALL)
_HEADING = re.compile(r"^#+ (?P<title>.+)$", re.MULTILINE)
# A line, with the lines that continue it after a backslash, a pipe or &&, and with its here-document.
_COMMAND = re.compile(r"[^\n]*<<'?(\w+)'?[^\n]*\n.*?^\1$|(?:[^\n]*(?:\\|\||&&)\n)*[^\n]+", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True)
class Section:
    """The text between a heading and the next heading of any level."""

    name: str
    text: str

    def blocks(self, *languages: str) -> list[str]:
        """Returns the fenced code blocks in these languages, or all of them, without their indentation."""
        fences = _FENCE.finditer(self.text)
        return [textwrap.dedent(it["code"]) for it in fences if not languages or it["language"] in languages]

    def block(self, containing: str = "") -> str:
        return _only(self.blocks(), containing, f"code block of {self.name}")

    def commands(self) -> list[str]:
        """Returns the commands of the `sh` blocks, and those after a `$` prompt in `console` blocks, in order."""
        commands = []
        for fence in _FENCE.finditer(self.text):
            lines = [it[0] for it in _COMMAND.finditer(textwrap.dedent(fence["code"]))]
            if fence["language"] == "sh":
                commands += [it for it in lines if not it.startswith("#")]
            elif fence["language"] == "console":
                commands += [it.removeprefix("$ ") for it in lines if it.startswith("$ ")]
        return commands

    def command(self, containing: str = "") -> str:
        return _only(self.commands(), containing, f"command of {self.name}")

    def inline(self, containing: str) -> str:
        """Returns a `code span` of the prose."""
        spans = re.findall(r"`([^`]+)`", _FENCE.sub("", self.text))
        return _only([" ".join(it.split()) for it in spans], containing, f"code span of {self.name}")


def section(page: str, heading: str) -> Section:
    """Returns a section of a page, whose path is relative to docs/."""
    text = (DOCS / page).read_text()
    # A shell comment looks like a heading.
    prose = _FENCE.sub(lambda fence: " " * len(fence[0]), text)
    headings = list(_HEADING.finditer(prose))
    ends = [it.start() for it in headings[1:]] + [len(text)]
    bodies = [text[it.end() : end] for it, end in zip(headings, ends, strict=True) if it["title"] == heading]
    return Section(f'"{heading}" in {page}', _only(bodies, "", f'section "{heading}" in {page}'))


def fill(text: str, values: dict[str, str]) -> str:
    """Replaces a guide's placeholders, such as ZXID. Each must occur in the text."""
    for placeholder, value in values.items():
        if placeholder not in text:
            raise LookupError(f"{placeholder!r} does not occur in {text!r}")
        text = text.replace(placeholder, value)
    return text


def _only(candidates: list[str], containing: str, kind: str) -> str:
    matches = {it for it in candidates if containing in it}
    if len(matches) != 1:
        raise LookupError(f"expected one {kind} that contains {containing!r}, found {sorted(matches)}")
    return matches.pop()
