"""Locates the `quorate` binary that was installed with this package."""

import os
from importlib import metadata
from pathlib import Path

__all__ = ["find_binary"]


def find_binary() -> str:
    """Return the absolute path of the `quorate` binary, whether or not its directory is on PATH.

    Raises FileNotFoundError if the installation is incomplete.
    """
    site = Path(__file__).absolute().parent.parent
    # `pip install --target` puts scripts here, but records another path.
    candidates = [site / "bin" / "quorate"]
    for distribution in metadata.distributions(name="quorate-server", path=[str(site)]):
        candidates += [site / file for file in distribution.files or [] if file.name == "quorate"]
    for candidate in candidates:
        if candidate.is_file():
            return os.path.realpath(candidate)
    raise FileNotFoundError(f"the quorate binary of {site} is missing: reinstall the quorate-server wheel")
