package io.quorate.locks;

import static java.time.ZoneOffset.UTC;

import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import java.time.Instant;
import java.time.LocalDate;
import java.time.YearMonth;

/**
 * Divides time into periods of a number of {@code seconds} or else {@code months}, counted from 1970-01-01. No I/O and no clock.
 * Times are Unix seconds. A local time counts the seconds since 1970-01-01 00:00 on the clocks of the job's zone.
 *
 * @param offset delays the start of each period, in seconds
 * @param isZoned the periods are counted in the job's zone, and not in UTC
 */
record Schedule(long seconds, long months, long offset, boolean isZoned) {
    static final long DAY = 86_400;
    /** The start of the year 9000. Later clocks are clamped to this, so that every period ends before the year 10000. */
    static final long LAST_SECOND = 221_845_392_000L;

    private static final long YEARS_MAX = 500;

    /** Days and months follow the job's zone. With an offset, they do so only if the program names the zone. */
    static Schedule of(long seconds, long months, long offset, boolean namesZone) {
        return new Schedule(seconds, months, offset, seconds % DAY == 0 && (offset == 0 || namesZone));
    }

    static Schedule parse(Json json) {
        return new Schedule(json.number("seconds"), json.number("months"), json.number("offset"), json.flag("zoned"));
    }

    JsonObject toJson() {
        return new Json().put("seconds", seconds).put("months", months).put("offset", offset)
                .put("zoned", isZoned ? new JsonPrimitive(true) : null).fields();
    }

    /** Returns the length of the shortest period, or a lower bound for months. */
    long shortest() {
        return months == 0 ? seconds : 28 * DAY;
    }

    boolean isValid() {
        boolean isLength = months == 0 ? seconds >= 1 && seconds <= YEARS_MAX * 365 * DAY
                : months >= 1 && months <= YEARS_MAX * 12 && seconds == 0;
        return isLength && offset >= 0 && offset < shortest();
    }

    /** Returns the highest index of a period that a record may contain. */
    long indexMax() {
        return localIndex(LAST_SECOND + 2 * DAY);
    }

    boolean hasLengthOf(Schedule other) {
        return seconds == other.seconds && months == other.months;
    }

    Period period(long index) {
        Instant start = Instant.ofEpochSecond(localStart(index));
        LocalDate day = LocalDate.ofInstant(start, UTC);
        return new Period((months != 0 ? YearMonth.from(day) : seconds % DAY == 0 ? day : start).toString(), this, index);
    }

    long start(long index, Offsets zone) {
        return isZoned ? zone.instant(localStart(index)) : localStart(index);
    }

    /** Returns the index of the period that contains {@code time}. Times before the first period belong to it. */
    long indexAt(long time, Offsets zone) {
        long index = localIndex(time + (isZoned ? zone.at(time) : 0));
        // The clocks may have gone back across the boundary.
        return start(index + 1, zone) <= time ? index + 1 : index;
    }

    /** Returns the period of this schedule that has the name, or null. */
    Period named(String name) {
        long start = localStartOf(name);
        Period period = start < 0 ? null : period(localIndex(start));
        return period != null && Names.compare(period.name(), name) == 0 ? period : null;
    }

    /** Like {@link #named}, with whichever offset gives a period that name. Release 0.6 records only a period's name. */
    Period namedWithAnyOffset(String name) {
        long start = localStartOf(name);
        return start < 0 ? null : new Schedule(seconds, months, months == 0 ? start % seconds : offset, isZoned).named(name);
    }

    /** Returns the local time at which a period with this name would begin, or a negative number if there is none. */
    private long localStartOf(String name) {
        long[] parts = Names.numbers(name);
        int count = months != 0 ? 2 : seconds % DAY == 0 ? 3 : 6;
        if (parts.length != count || parts[0] < 1970 || parts[0] >= 9000 || parts[1] < 1 || parts[1] > 12) {
            return -1;
        }
        long start = monthStart((parts[0] - 1970) * 12 + parts[1] - 1) + switch (count) {
            case 2 -> offset;
            case 3 -> (parts[2] - 1) * DAY + offset % DAY;
            default -> (parts[2] - 1) * DAY + parts[3] * 3600 + parts[4] * 60 + parts[5];
        };
        return start < LAST_SECOND ? start : -1;
    }

    private long localStart(long index) {
        return (months == 0 ? index * seconds : monthStart(index * months)) + offset;
    }

    private long localIndex(long local) {
        long elapsed = Math.max(0, local - offset);
        if (months == 0) {
            return elapsed / seconds;
        }
        LocalDate day = LocalDate.ofEpochDay(elapsed / DAY);
        return ((day.getYear() - 1970) * 12L + day.getMonthValue() - 1) / months;
    }

    private static long monthStart(long monthsSince1970) {
        return LocalDate.EPOCH.plusMonths(monthsSince1970).toEpochDay() * DAY;
    }
}
