// Confines the static binary to the name services that are built into glibc: the files in /etc, and DNS.
//
// Otherwise glibc loads the modules that the host's nsswitch.conf lists. They bring a second C library into the
// process, and those with thread-local variables, such as systemd's, crash it.
//
// musl has no such modules, but a ZooKeeper write takes 19% more CPU time with it (14 to 25%); reads and the etcd API
// tie. That is the median of five rounds of `quorate-bench compare --before`, with static builds at opt-level 1.
//
// packaging/release links this file. It is C because the Rust crates forbid unsafe code.

#include <nss.h>
#include <stddef.h>

#if !__GLIBC_PREREQ(2, 34)
#error "the static binary needs glibc 2.34 or later to build: earlier versions also load files and dns as modules"
#endif

__attribute__((constructor)) static void use_built_in_name_services(void) {
    static const char *const databases[] = {
        "aliases", "ethers",    "group",     "gshadow", "initgroups", "netgroup", "networks",
        "passwd",  "protocols", "publickey", "rpc",     "services",   "shadow",
    };
    for (size_t i = 0; i < sizeof databases / sizeof *databases; i++) {
        __nss_configure_lookup(databases[i], "files");
    }
    __nss_configure_lookup("hosts", "files dns");
}
