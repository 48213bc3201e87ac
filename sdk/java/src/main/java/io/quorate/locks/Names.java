package io.quorate.locks;

import java.math.BigInteger;
import java.util.Arrays;
import java.util.regex.Pattern;

/** Orders the names of periods, and reads the numbers in them. No I/O. */
final class Names {
    private static final Pattern NUMBER = Pattern.compile("0*([0-9]+)");

    private Names() { }

    /** Returns the numbers in {@code name}, or none if one has more than four significant digits. */
    static long[] numbers(String name) {
        long[] numbers = NUMBER.matcher(name).results()
                .mapToLong(it -> it.group(1).length() > 4 ? -1 : Long.parseLong(it.group(1))).toArray();
        return Arrays.stream(numbers).anyMatch(it -> it < 0) ? new long[0] : numbers;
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
