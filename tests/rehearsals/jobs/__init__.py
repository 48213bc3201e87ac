"""The rehearsal of periodic jobs. See README.md."""
