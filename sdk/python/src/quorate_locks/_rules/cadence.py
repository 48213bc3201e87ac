"""Learns from a process's calls of one job whether its scheduler will call again within the period.

Times are milliseconds of a monotonic clock.
"""

_GAPS_MAX = 8
# Calls that follow each other sooner than this are duplicates of one firing.
_DUPLICATE_MS = 50


class Cadence:
    """Threads can share it, because each field is replaced as a whole."""

    def __init__(self) -> None:
        # The recent times from the end of one call to the start of the next.
        self._gaps_ms: tuple[int, ...] = ()
        # When the last call ended, and whether it succeeded. None once the next call has begun.
        self._ended: tuple[int, bool] | None = None

    def on_call(self, now_ms: int) -> None:
        ended, self._ended, gaps = self._ended, None, self._gaps_ms
        if not ended:
            return
        ended_ms, has_succeeded = ended
        gap_ms = now_ms - ended_ms
        if has_succeeded and gap_ms >= _DUPLICATE_MS:
            self._gaps_ms = (*gaps, gap_ms)[-_GAPS_MAX:]
        elif gaps:
            # This may be a retry, which promises no further call. It can only show that calls are rarer.
            self._gaps_ms = (*gaps[:-1], max(gap_ms, gaps[-1]))

    def on_return(self, now_ms: int, has_succeeded: bool) -> None:
        self._ended = now_ms, has_succeeded

    def expects_another(self, left_ms: int) -> bool:
        """Returns true if another call is due well within the `left_ms` that the period has left."""
        return len(self._gaps_ms) >= 2 and 2 * max(self._gaps_ms) < left_ms
