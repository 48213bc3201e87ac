package io.quorate.locks;

import java.util.HexFormat;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The credentials with which another process can resume a session. No I/O. */
final class Ticket {
    /** The prefix tells the CLI that the writer's lock is not an flock. A CLI that sees only flock rejects it. */
    private static final Pattern FORMAT = Pattern.compile("fcntl:(\\p{XDigit}{1,16})-\\p{XDigit}{1,16}-(\\p{XDigit}{32})");

    final long session;
    final byte[] password;

    Ticket(long session, byte[] password) {
        this.session = session;
        this.password = password;
    }

    /** Rejects a ticket without the prefix, because Java cannot see whether its writer still holds an flock. */
    static Optional<Ticket> parse(String text) {
        Matcher parts = FORMAT.matcher(text.strip());
        if (!parts.matches()) {
            return Optional.empty();
        }
        byte[] password = HexFormat.of().parseHex(parts.group(2));
        return Optional.of(new Ticket(Long.parseUnsignedLong(parts.group(1), 16), password)).filter(it -> it.session != 0);
    }

    /** The zxid is 0, because closing a session needs no particular view of the data. */
    String encode() {
        return String.format("fcntl:%x-0-%s\n", session, HexFormat.of().formatHex(password));
    }
}
