"""The rehearsal of the Helm chart. See README.md."""
