"""One ensemble's life, from Debian's ZooKeeper through every guide and back. Each step keeps the earlier settings."""

import json
import re
import shlex

import pytest

from tests.rehearsals.guides import DOCS, fill, section
from tests.rehearsals.hosts.ensemble import CONFIG, edit, empty, export, install, prepare_data_directory, rejoin
from tests.rehearsals.hosts.machines import until

MIGRATE = "coming-from-zookeeper.md"
SECURITY = "security.md"
MONITORING = "monitoring/README.md"
BACKUP = "guides/backup.md"
UNDO = "guides/undo.md"
DATA = "/var/lib/zookeeper"
# Only zk3 has a separate dataLogDir.
LOG = "/srv/zookeeper-log"
ZOO_CFG = f"""tickTime=2000
initLimit=10
syncLimit=5
dataDir={DATA}
clientPort=2181
server.1=zk1:2888:3888
server.2=zk2:2888:3888
server.3=zk3:2888:3888
"""
# ZooKeeper's default maximum. A switch has downtime, which the session must outlast.
LONG_SESSION_SECONDS = 40
SERVES = "echo srvr | nc localhost 2181 | grep -E 'Mode: (leader|follower)'"
# The service returns before its shell has become the JVM.
RUNS = "pgrep -u zookeeper"
NEW_KEY = "openssl req -x509 -days 365 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256"


def configure_zookeeper(host):
    host.write("/etc/zookeeper/conf/myid", host.name[-1])
    host.write("/etc/zookeeper/conf/zoo.cfg", ZOO_CFG + (f"dataLogDir={LOG}\n" if host.name == "zk3" else ""))


def wait_for_zookeeper(ensemble):
    for host in ensemble.servers:
        host.wait(SERVES)
        assert host.run("ps -o user:20= -C java,quorate") == "zookeeper"


def switch_to_quorate(ensemble):
    ensemble.everywhere(section(MIGRATE, "Prepare the migration").command("quorate check"))
    stop, start, _ = section(MIGRATE, "Switch to Quorate").blocks()
    ensemble.everywhere(stop)
    ensemble.everywhere(start)
    ensemble.wait_until_healthy()
    assert ensemble.everywhere("ps -o user:20= -C java,quorate") == ["quorate"] * 3


def roll_back(ensemble, replaced=()):
    stop, write_snapshot, give_access, start = section(MIGRATE, "Roll back to ZooKeeper").blocks()
    ensemble.everywhere(stop)
    ensemble.everywhere(write_snapshot)
    for host in replaced:
        host.run(give_access)
    ensemble.everywhere(start)
    for host in ensemble.servers:
        host.wait(f"{SERVES} || ! {RUNS}")
    for host in ensemble.servers:
        if host.attempt(RUNS).returncode:
            host.run(section(MIGRATE, "Roll back to ZooKeeper").inline("restart"))
    wait_for_zookeeper(ensemble)


def issue(ops, name, ca):
    extensions = f"-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{name}"
    ops.run(f"{NEW_KEY} -CA {ca}.crt -CAkey {ca}.key -subj /CN={name} {extensions} -keyout {name}.key -out {name}.crt")
    ops.run(f"umask 077; cat {name}.key {name}.crt >{name}.pem")


def install_certificates(ops, host):
    issue(ops, host.name, "servers-ca")
    for name in ["servers-ca.crt", "clients-ca.crt", "operator.pem", f"{host.name}.crt", f"{host.name}.key"]:
        host.upload(ops.path(name), name.replace(host.name, "tls"))
    host.run("sudo install -g quorate -m 640 servers-ca.crt clients-ca.crt tls.crt tls.key /etc/quorate")


def create_directories(host):
    host.run(section(BACKUP, "Create a backup").command("install"))
    host.run(section(UNDO, "Continuous archive").command("install"))


def query(ops, expression):
    response = ops.attempt(f"curl -fsS localhost:9090/api/v1/query --data-urlencode query={shlex.quote(expression)}")
    return json.loads(response.stdout)["data"]["result"] if response.returncode == 0 else []


def scrape(ops, settings, port):
    ops.write("/etc/prometheus/prometheus.yml", "global: {scrape_interval: 2s, evaluation_interval: 2s}\n" + settings)
    ops.run("sudo systemctl reload-or-restart prometheus")
    until(lambda: len(query(ops, f'quorate_serving{{instance=~".*:{port}"}} == 1')) == 3, f"metrics from port {port}")


def restore(ensemble, hosts):
    guide = section(BACKUP, "Restore a backup")
    for host in ensemble.servers:
        empty(host)
    for host in hosts:
        host.upload(ensemble.ops.path("backup.tar"))
        host.run(fill(guide.command("restore"), {"/backups/BACKUP.tar": "backup.tar"}))
    for host in ensemble.servers:
        host.run(guide.command("systemctl"))
    ensemble.wait_until_healthy()
    assert ensemble.ops.run("quorate get /app/config") == "backed-up"
    ensemble.take_the_lock()


def test_zookeeper_runs_as_its_own_user(ensemble):
    ensemble.servers[2].run(f"sudo install -d -o zookeeper -g zookeeper -m 750 {LOG}")
    for host in ensemble.servers:
        configure_zookeeper(host)
    ensemble.everywhere("sudo systemctl enable zookeeper; sudo systemctl start zookeeper")
    wait_for_zookeeper(ensemble)
    for path in ["/jobs", "/jobs/done", "/app", "/app/config", "/brokers", "/brokers/1"]:
        ensemble.ops.run(f"quorate create {path} original")


def test_check_passes_only_once_quorate_can_write_the_directories(ensemble, package):
    copy, settings, give_access, check = section(MIGRATE, "Prepare the migration").blocks()
    with ensemble.holding_a_lock():
        for host in ensemble.servers:
            install(host, package)
            host.run(copy)
            edit(host, settings)
            for directory in [DATA, LOG] if host.name == "zk3" else [DATA]:
                for command in [check, f"sudo -u quorate quorate check {CONFIG}"]:
                    refused = host.attempt(command)
                    assert refused.returncode != 0, refused
                    assert directory in refused.stdout + refused.stderr
                host.run(fill(give_access, {DATA: directory}))
            host.run(f"{check}sudo -u quorate quorate check {CONFIG}")


def test_zookeeper_still_restarts_after_the_preparation(ensemble):
    ensemble.servers[2].run("sudo systemctl restart zookeeper")
    wait_for_zookeeper(ensemble)


def test_a_lock_survives_the_migration(ensemble):
    with ensemble.holding_a_lock(LONG_SESSION_SECONDS):
        switch_to_quorate(ensemble)
    assert "-quorate-" in ensemble.servers[0].run(section(MIGRATE, "Switch to Quorate").block("status"))


def test_apt_refuses_to_remove_zookeeper_while_its_directory_has_the_data(ensemble):
    host = ensemble.servers[0]
    for verb in ["remove", "purge"]:
        assert DATA in host.run(f"! sudo apt-get --yes {verb} zookeeper zookeeperd 2>&1")
    host.run(f"sudo test -f {DATA}/identity -a -f {DATA}/myid")


def test_a_lock_survives_a_rollback(ensemble):
    with ensemble.holding_a_lock(LONG_SESSION_SECONDS):
        roll_back(ensemble)


def test_check_fails_if_quorate_cannot_read_what_zookeeper_wrote_since(ensemble):
    host = ensemble.servers[0]
    check = section(MIGRATE, "Prepare the migration").command("quorate check")
    host.run(f"sudo chmod 700 {DATA}/version-2")
    assert f"{DATA}/version-2" in host.run(f"! {check} 2>&1")
    host.run(f"sudo chmod 750 {DATA}/version-2")


def test_a_lock_survives_a_second_migration(ensemble):
    with ensemble.holding_a_lock(LONG_SESSION_SECONDS):
        switch_to_quorate(ensemble)


def test_prometheus_scrapes_every_server(ensemble):
    guide = section(MONITORING, "Monitoring")
    with ensemble.holding_a_lock():
        ensemble.roll(guide.block("metricsProvider"))
    ensemble.ops.write("/etc/prometheus/alerts.yml", (DOCS / "monitoring/alerts.yml").read_text())
    scrape(ensemble.ops, guide.block("scrape_configs"), 7000)


def test_the_checklist_has_no_other_steps():
    checklist = (DOCS / SECURITY).read_text().split("\n## Hardening checklist\n")[1].split("\n## ")[0]
    steps = [it for it in re.findall("^### (.*)", checklist, re.MULTILINE) if section(SECURITY, it).blocks()]
    assert [it for it in steps if f"test_{it.lower().replace(' ', '_')}" not in globals()] == []


def test_authenticate_the_servers(ensemble):
    ops = ensemble.ops
    for ca in ["servers-ca", "clients-ca"]:
        ops.run(f"{NEW_KEY} -subj /CN={ca} -keyout {ca}.key -out {ca}.crt")
    for client in ["operator", "application", "prometheus"]:
        issue(ops, client, "clients-ca")
    for host in ensemble.servers:
        install_certificates(ops, host)
    settings = section(SECURITY, "Authenticate the servers").block("sslQuorum")
    with ensemble.holding_a_lock():
        # The stages of "Enabling TLS without downtime".
        ensemble.roll(fill(settings, {"sslQuorum=true": "portUnification=true"}))
        ensemble.roll("sslQuorum=true")
        ensemble.roll(remove=["portUnification"])


def test_authenticate_the_clients(ensemble):
    guide, ops = section(SECURITY, "Authenticate the clients"), ensemble.ops
    both = section(SECURITY, "Enabling TLS without downtime").inline("client.portUnification=")
    with ensemble.holding_a_lock():
        ensemble.roll(fill(guide.block("ssl."), {"secureClientPort=2181": both}))
    for host in [ops, *ensemble.servers]:
        export(host, guide.command("export"))
    ensemble.application = "QUORATE_CERT=application.pem"
    with ensemble.holding_a_lock():
        ensemble.roll("secureClientPort=2181", remove=["clientPort", "client.portUnification"])
    for variables in ["-u QUORATE_CA -u QUORATE_CERT", "-u QUORATE_CERT", "QUORATE_CERT=zk1.pem"]:
        ops.run(f"! env {variables} quorate ls / --timeout 2s")


def test_create_a_superuser(ensemble):
    guide = section(SECURITY, "Create a superuser")
    digest = ensemble.ops.run(guide.block("openssl"))
    with ensemble.holding_a_lock():
        ensemble.roll(fill(guide.block("superDigest"), {"super:HASH": digest}))
    assert any("CN=application" in it.path(f"{DATA}/audit/audit.log").read_text() for it in ensemble.servers)


def test_restrict_the_root_znode(ensemble):
    with ensemble.holding_a_lock():
        ensemble.ops.run(section(SECURITY, "Restrict the root znode").block())
    ensemble.ops.run(f"! {ensemble.application} quorate create /new")
    ensemble.ops.run("quorate create /new")


def test_protect_the_admin_port(ensemble):
    guide, ops = section(SECURITY, "Protect the admin port"), ensemble.ops
    with ensemble.holding_a_lock():
        ensemble.roll(guide.block("forceHttps"))
    ops.run(guide.command())
    ops.run(f"! {ensemble.application} {guide.command()}")
    ops.run("! curl -fsS http://zk1:8080/commands/monitor")
    ops.run("! curl -fsS http://zk1:8080/readyz")
    ensemble.servers[0].run("curl -fsS http://localhost:8080/readyz")


def test_protect_the_metrics_port(ensemble):
    ops = ensemble.ops
    ops.run("sudo install -g prometheus -m 640 servers-ca.crt prometheus.pem /etc/prometheus")
    with ensemble.holding_a_lock():
        ensemble.roll(section(SECURITY, "Protect the metrics port").block())
        scrape(ops, section(MONITORING, "Scrape over TLS").block(), 7443)
        ensemble.roll(remove=["metricsProvider.httpPort"])
    ops.run("! nc -z zk1 7000")
    ops.run("! curl -fsS --cacert servers-ca.crt https://zk1:7443/metrics")


def test_rotate_a_certificate(ensemble):
    ops, host = ensemble.ops, ensemble.servers[0]
    with ensemble.holding_a_lock():
        install_certificates(ops, host)
        host.run("sudo systemctl reload quorate")
        ops.wait("openssl s_client -connect zk1:2181 -cert operator.pem | openssl x509 | cmp - zk1.crt")
        ensemble.wait_until_healthy()


@pytest.mark.parametrize("key", ["quorate.backupDir", "quorate.archiveDir"])
def test_check_rejects_a_directory_that_only_root_can_write(ensemble, key):
    host = ensemble.servers[0]
    edit(host, f"{key}=/opt")
    for user in ["root", "quorate"]:
        assert "chown" in host.run(f"! sudo -u {user} quorate check {CONFIG} 2>&1")
    edit(host, remove=[key])


def test_scheduled_backups_leave_a_manual_backup_alone(ensemble):
    guide, host = section(BACKUP, "Create a backup"), ensemble.servers[0]
    sections = [(BACKUP, "Scheduled backups"), (UNDO, "Retention"), (UNDO, "Continuous archive")]
    settings = "".join(section(*it).block("quorate.") for it in sections)
    with ensemble.holding_a_lock():
        for server in ensemble.servers:
            create_directories(server)
        host.run(guide.command(f"save {CONFIG}"))
        [manual] = host.path("/backups").glob("*.tar")
        ensemble.roll(settings + "quorate.backupIntervalMs=2000\nquorate.backupsKept=2")
        scheduled = min(until(lambda: set(host.path("/backups").glob("*.tar")) - {manual}, "a scheduled backup"))
        until(lambda: not scheduled.exists(), "the retention to delete a backup")
        host.run(fill(guide.command("verify"), {"BACKUP.tar": manual.name}))
        ensemble.roll(remove=["quorate.backupIntervalMs", "quorate.backupsKept"])
    until(lambda: len(query(ensemble.ops, "quorate_backup_last_success_seconds > 0")) == 3, "the backups' metric")


def test_back_up_from_another_machine(ensemble):
    step = section(BACKUP, "Create a backup").command("http://")
    with ensemble.holding_a_lock():
        ensemble.ops.run("quorate set /app/config backed-up --server zk1")
        ensemble.ops.run(fill(step, {"http://": "https://", "digest:super:password": "@superuser"}))
        ensemble.ops.run("quorate set /app/config later")


@pytest.mark.parametrize("remote", [False, True], ids=["local", "remote"])
def test_undo_a_delete(ensemble, remote):
    host = ensemble.ops if remote else ensemble.servers[0]
    find, undo = section(UNDO, "Undo from another machine" if remote else "Restore a deleted subtree").commands()
    with ensemble.holding_a_lock():
        host.run(f"quorate set /brokers/1 {host.name}; quorate rm --recursive --yes /brokers --server zk1")
        zxid = max(re.findall(r"(0x\w+) +deleted", host.run(find)), key=lambda it: int(it, 16))
        host.run(fill(undo, {"0x1cfd894926019": f"{zxid} --yes"}))
        assert host.run("quorate get /brokers/1") == host.name


def test_read_a_past_moment(ensemble):
    host = ensemble.servers[0]
    moment = {"1h ago": host.run("date -u +%FT%T.%3NZ")}
    host.run("quorate set /app/config latest --server zk1")
    export_tree, diff, copy = (fill(it, moment) for it in section(UNDO, "Choose a moment").commands())
    assert '"later"' in host.run(export_tree)
    assert "config" in host.run(diff, code=1)
    # The archive is up to a minute behind.
    host.wait("sudo quorate export /archive --format jsonl --path /app | grep latest")
    host.run(copy)
    assert '"later"' in host.run("sudo quorate export /srv/copy --format jsonl --path /app")
    host.run(section(UNDO, "Continuous archive").inline("verify"))


def test_copy_a_subtree_and_clone_the_data(ensemble):
    host = ensemble.servers[0]
    host.run(section(BACKUP, "Export and import as JSON Lines").block())
    assert host.run("quorate get /restored/config") == "latest"
    save, copy, serve = section(BACKUP, "Clone production data for testing").commands()
    host.run(f"{save}\n{copy}")
    clone = host.run(f"{serve} >clone.log 2>&1 & echo $!")
    host.wait("env -i quorate get /app/config --server localhost:2182 | grep latest")
    host.run(f"kill {clone}")


def test_replace_a_machine(ensemble, package):
    ops, host = ensemble.ops, ensemble.servers[1]
    settings = host.path(CONFIG).read_text()
    alert = 'ALERTS{alertname="ZookeeperServerDown", instance="zk2:7443"}'
    until(lambda: not query(ops, alert), "Prometheus to reach zk2")
    # The machine may be the leader, and it goes silent.
    with ensemble.holding_a_lock(LONG_SESSION_SECONDS):
        host.replace()
        until(lambda: query(ops, alert), "the alert")
        install(host, package)
        install_certificates(ops, host)
        host.write(CONFIG, settings)
        host.run(f"sudo rm -r {DATA}")
        prepare_data_directory(host, DATA)
        create_directories(host)
        rejoin(host)
        ensemble.wait_until_healthy()
    until(lambda: not query(ops, alert), "the alert to end")


def test_upgrade_the_hardened_ensemble(ensemble, package):
    """The last release lacks keys of the checklist, so test_deployment.py has the upgrade from that release."""
    with ensemble.holding_a_lock():
        ensemble.roll(package=package)
        ensemble.wait_until_healthy()


def test_an_update_of_the_zookeeper_package_does_no_harm(ensemble):
    """Its installation script gives dataDir back to ZooKeeper's user. The following steps have to work regardless."""
    host = ensemble.servers[0]
    with ensemble.holding_a_lock():
        host.run("sudo dpkg-reconfigure --frontend noninteractive zookeeper zookeeperd")
        assert host.run(f"stat -c %U {DATA}") == "zookeeper"
        assert host.run("ps -o user:20= -C java,quorate") == "quorate"


def test_restore_a_backup_on_every_server(ensemble):
    restore(ensemble, ensemble.servers)


def test_roll_back_after_all_of_this(ensemble, monkeypatch):
    replaced = ensemble.servers[1]
    configure_zookeeper(replaced)
    ensemble.ops.run("quorate set /app/config exported")
    roll_back(ensemble, [replaced])
    # ZooKeeper's own configuration has no TLS.
    monkeypatch.setattr(ensemble, "application", "")
    for variable in ["QUORATE_CA", "QUORATE_CERT"]:
        monkeypatch.delitem(ensemble.ops.environment, variable)
    assert ensemble.ops.run("quorate get /app/config") == "exported"
    ensemble.ops.run("quorate set /app/config from-zookeeper")
    ensemble.take_the_lock()


def test_tokens_increase_after_another_migration_and_the_restore_of_an_older_backup(ensemble):
    switch_to_quorate(ensemble)
    assert ensemble.ops.run("quorate get /app/config") == "from-zookeeper"
    ensemble.take_the_lock()
    restore(ensemble, ensemble.servers[:1])


def test_the_data_survives_purging_zookeeper(ensemble):
    guide = section(MIGRATE, "Remove ZooKeeper")
    with ensemble.holding_a_lock():
        for host in ensemble.servers:
            host.run(guide.command("mv"))
            edit(host, guide.inline("dataDir="), remove=["dataDir", guide.inline("SessionPasswords")])
            host.run(guide.command("purge"), stdin="y\n")
        ensemble.roll()
        ensemble.wait_until_healthy()
    assert ensemble.ops.run("quorate get /app/config") == "backed-up"
