"""Checks that each page quotes a program, and that the code block after each `<!-- quote: PATH -->` is in PATH."""

import re
import sys
from pathlib import Path
from textwrap import dedent

QUOTE = re.compile(r"<!-- quote: (\S+) -->\s*```\w+\n(.*?)\n```", re.DOTALL)


def contains(source: str, excerpt: str) -> bool:
    lines, length = source.splitlines(), len(excerpt.splitlines())
    return any(dedent("\n".join(lines[start : start + length])) == excerpt for start in range(len(lines)))


if __name__ == "__main__":
    for page in sys.argv[1:]:
        quotes = QUOTE.findall(Path(page).read_text())
        if not quotes:
            sys.exit(f"{page} has no code block after a <!-- quote: PATH --> marker")
        for path, excerpt in quotes:
            if not contains(Path(path).read_text(), excerpt):
                sys.exit(f"{page} differs from {path}: copy this excerpt again:\n{excerpt}")
