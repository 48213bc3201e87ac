package io.quorate.locks;

import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.zone.ZoneRules;
import java.util.List;
import java.util.Locale;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** The JDK's time zones, as tables around {@code now}. Of the POSIX rules, it knows only fixed offsets. */
record JdkZones(Instant now) implements Zones {
    private static final Duration PAST = Duration.ofDays(400);
    private static final Duration FUTURE = Duration.ofDays(3650);
    private static final Pattern FIXED_RULE =
            Pattern.compile("(?:[A-Za-z]{3,}|<[-+A-Za-z0-9]{3,}>)([-+]?)([01]?\\d|2[0-4])(?::([0-5]\\d)(?::([0-5]\\d))?)?");

    /** Returns a name that other languages read correctly. As a POSIX rule, Java's {@code UTC+03:00} has the opposite sign. */
    static String nameOf(ZoneId zone) {
        if (ZoneId.getAvailableZoneIds().contains(zone.getId())) {
            return zone.getId();
        }
        int east = zone.getRules().getOffset(Instant.EPOCH).getTotalSeconds();
        int size = Math.abs(east);
        return east == 0 ? UTC_NAMES.getFirst() : String.format(Locale.ROOT, "<%s%3$02d%4$02d>%s%d:%02d:%02d",
                east > 0 ? "+" : "-", east > 0 ? "-" : "", size / 3600, size / 60 % 60, size % 60);
    }

    @Override
    public Offsets find(String name) {
        if (ZoneId.getAvailableZoneIds().contains(name)) {
            return table(ZoneId.of(name).getRules());
        }
        Matcher rule = FIXED_RULE.matcher(name);
        if (!rule.matches()) {
            return null;
        }
        long size = 0;
        for (int group = 2; group <= 4; group++) {
            size = 60 * size + (rule.group(group) == null ? 0 : Long.parseLong(rule.group(group)));
        }
        return new Offsets(rule.group(1).equals("-") ? size : -size, List.of());
    }

    @Override
    public Zone own() {
        ZoneId own = ZoneId.systemDefault();
        return new Zone(nameOf(own), table(own.getRules()));
    }

    private Offsets table(ZoneRules rules) {
        Instant from = now.isBefore(Instant.EPOCH.plus(PAST)) ? Instant.EPOCH : now.minus(PAST);
        long until = Math.min(now.plus(FUTURE).getEpochSecond(), Schedule.LAST_SECOND);
        return new Offsets(rules.getOffset(from).getTotalSeconds(),
                Stream.iterate(rules.nextTransition(from), it -> it != null && it.toEpochSecond() < until,
                        it -> rules.nextTransition(it.getInstant()))
                .map(it -> new Offsets.Transition(it.toEpochSecond(), it.getOffsetAfter().getTotalSeconds())).toList());
    }
}
