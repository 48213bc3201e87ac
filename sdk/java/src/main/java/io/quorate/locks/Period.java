package io.quorate.locks;

import java.math.BigInteger;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.ZoneId;

/** Names and orders the periods of a job. No I/O and no clock. */
final class Period {
    private static final long DAY_SECONDS = 86_400;

    final String name;
    /** The name of the period in UTC at the same time, or null unless the job's zone gives it another. */
    final String utcName;
    /** Null for a period of which only the name is known. */
    final Instant end;

    Period(String name, String utcName, Instant end) {
        this.name = name;
        this.utcName = utcName;
        this.end = end;
    }

    /** Returns the period that contains {@code time}. Whole days are counted in {@code zone}, unless that is null. */
    static Period at(Instant time, long seconds, String zone, String path) throws LockException.IncompatiblePath {
        Instant begin = Instant.ofEpochSecond(time.getEpochSecond() / seconds * seconds);
        if (seconds % DAY_SECONDS != 0) {
            return new Period(begin.toString(), null, begin.plusSeconds(seconds));
        }
        String utc = LocalDate.ofEpochDay(begin.getEpochSecond() / DAY_SECONDS).toString();
        // The CLI records UTC0 if /etc/localtime is a copy of the UTC zone, as in many containers.
        if (zone == null || zone.equals("UTC0")) {
            return new Period(utc, null, begin.plusSeconds(seconds));
        }
        // ZoneId also parses text such as UTC+3, but with the opposite sign to a POSIX rule.
        if (!ZoneId.getAvailableZoneIds().contains(zone)) {
            throw new LockException.IncompatiblePath("the job " + path + " counts days in the time zone " + zone + ", which Java "
                    + "does not know: update the JDK, or create the job with a zone's name, such as TZ=Europe/Helsinki");
        }
        long days = seconds / DAY_SECONDS;
        ZoneId local = ZoneId.of(zone);
        LocalDate first = LocalDate.ofEpochDay(Math.floorDiv(LocalDate.ofInstant(time, local).toEpochDay(), days) * days);
        String name = first.toString();
        return new Period(name, name.equals(utc) ? null : utc, first.plusDays(days).atStartOfDay(local).toInstant());
    }

    static long seconds(Duration interval) {
        if (interval.getSeconds() < 1 || interval.getNano() != 0) {
            throw new IllegalArgumentException(interval + " is not a valid interval: use whole seconds, at least 1");
        }
        return interval.getSeconds();
    }

    /** Compares names as text, but embedded numbers by value: W9 sorts before W10, and equals W09. */
    static int compare(String one, String other) {
        int at = 0;
        int otherAt = 0;
        while (at < one.length() && otherAt < other.length()) {
            int end = endOfDigits(one, at);
            int otherEnd = endOfDigits(other, otherAt);
            int order;
            if (end > at && otherEnd > otherAt) {
                order = new BigInteger(one.substring(at, end))
                        .compareTo(new BigInteger(other.substring(otherAt, otherEnd)));
            } else {
                // Code points sort like the UTF-8 that the other implementations compare.
                order = Integer.compare(one.codePointAt(at), other.codePointAt(otherAt));
                end = one.offsetByCodePoints(at, 1);
                otherEnd = other.offsetByCodePoints(otherAt, 1);
            }
            if (order != 0) {
                return order;
            }
            at = end;
            otherAt = otherEnd;
        }
        return Boolean.compare(at < one.length(), otherAt < other.length());
    }

    private static int endOfDigits(String text, int from) {
        int end = from;
        while (end < text.length() && text.charAt(end) >= '0' && text.charAt(end) <= '9') {
            end++;
        }
        return end;
    }
}
