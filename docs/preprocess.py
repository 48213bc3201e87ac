"""mdBook preprocessor that lets the same Markdown work in the repository and in the book.

A page with a `<!-- book-source: FILE -->` comment is replaced by that file from the
repository root. A link to a file that is not part of the book becomes the file's path.
"""

import json
import posixpath
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

SOURCE = re.compile(r"<!-- book-source: (\S+) -->")
# Code blocks are matched so that they can be skipped.
LINK = re.compile(r"(?s:```.*?```)|\[([^\[\]]*)\]\(([^)#:\s]+)(#[^)\s]*)?\)")


def chapters(items: list[Any]) -> Iterator[dict[str, Any]]:
    for item in items:
        if isinstance(item, dict) and "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def relink(text: str, source: str, page: str, moved: dict[str, str]) -> str:
    """Rewrites the links of the file `source` for display as `page`."""

    def replace(link: re.Match[str]) -> str:
        label, target, fragment = link.groups("")
        if not target:
            return link[0]
        path = posixpath.normpath(posixpath.join(posixpath.dirname(source), target))
        path = moved.get(path, path)
        if not path.startswith("docs/"):
            return label if label.strip("`") == path else f"{label} (`{path}`)"
        relative = posixpath.relpath(path, posixpath.dirname(page))
        return f"[{label}]({relative}{fragment})"

    return LINK.sub(replace, text)


def main() -> None:
    if sys.argv[1:2] == ["supports"]:
        return
    context, book = json.load(sys.stdin)
    # mdBook 0.5 renamed "sections" to "items".
    items = book.get("items") or book["sections"]
    pages = {f"docs/{chapter['path']}": chapter for chapter in chapters(items)}
    sources = {}
    for page, chapter in pages.items():
        if found := SOURCE.search(chapter["content"]):
            sources[page] = found[1]
            chapter["content"] = Path(context["root"], found[1]).read_text("utf-8")
    moved = {source: page for page, source in sources.items()}
    for page, chapter in pages.items():
        source = sources.get(page, page)
        chapter["content"] = relink(chapter["content"], source, page, moved)
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
