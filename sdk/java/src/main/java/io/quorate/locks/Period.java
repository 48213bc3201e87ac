package io.quorate.locks;

/** One period of a job, with its number in {@code every}. That is null for a period of the program's own calendar. */
record Period(String name, Schedule every, long index) {
    static Period named(String name) {
        return new Period(name, null, 0);
    }

    /** Returns the start in Unix seconds, or 0 without a schedule. */
    long start(Offsets zone) {
        return every == null ? 0 : every.start(index, zone);
    }

    /** Returns the end in Unix seconds, or 0 without a schedule. */
    long end(Offsets zone) {
        return every == null ? 0 : every.start(index + 1, zone);
    }

    long length(Offsets zone) {
        return end(zone) - start(zone);
    }

    /**
     * Returns true if one run serves both periods: they have the same name and length, or overlap for more than half of
     * the longer. If an offset has moved by exactly half a period, equal indices decide.
     */
    boolean isSame(Period other, Offsets zone) {
        boolean hasName = Names.compare(name, other.name) == 0;
        if (every == null || other.every == null) {
            return hasName;
        }
        long overlap = Math.min(end(zone), other.end(zone)) - Math.max(start(zone), other.start(zone));
        long longer = Math.max(length(zone), other.length(zone));
        boolean isTie = 2 * overlap == longer && index == other.index;
        return 2 * overlap > longer || every.hasLengthOf(other.every) && (hasName || isTie);
    }
}
