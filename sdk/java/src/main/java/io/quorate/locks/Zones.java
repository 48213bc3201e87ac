package io.quorate.locks;

import java.util.List;

/** The time zones that a host knows. */
interface Zones {
    /** These are never looked up, because a container may have another zone mounted over their file. */
    List<String> UTC_NAMES = List.of("UTC", "Etc/UTC", "UTC0");

    /** A zone's name in the tz database or as a POSIX rule, and its table. */
    record Zone(String name, Offsets offsets) { }

    /** Returns the table of a zone around the present, or null if the name is unknown. */
    Offsets find(String name);

    /** Returns the process's own zone. */
    Zone own();

    /** Like {@link #find}, but an empty name and {@link #UTC_NAMES} always mean UTC. */
    default Offsets lookUp(String name) {
        return name.isEmpty() || UTC_NAMES.contains(name) ? Offsets.UTC : find(name);
    }
}
