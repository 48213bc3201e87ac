"""A new ensemble of the last release: its upgrade, changes of its members, and recovery from quorum loss."""

from tests.rehearsals.guides import fill, section
from tests.rehearsals.hosts.ensemble import CONFIG, RECOVERY, edit, empty, install, prepare_data_directory, rejoin

DEPLOY = "guides/deploy.md"
UPGRADE = "guides/upgrade.md"


def assert_installed_version_runs(ensemble):
    for host in ensemble.servers:
        version = host.run("dpkg-query --show --showformat '${Version}' quorate")
        assert f"-quorate-{version}" in host.run("echo srvr | nc localhost 2181")


def test_deploy_the_last_release(ensemble, released_package):
    guide = section(DEPLOY, "Configure the servers")
    for host in ensemble.servers:
        install(host, released_package)
        host.write(CONFIG, guide.block("dataDir"))
        host.run(fill(guide.block("myid"), {"echo 1": f"echo {host.name[-1]}"}))
        host.run(section(DEPLOY, "Bootstrap the ensemble").block())
    ensemble.wait_until_healthy()
    ensemble.ops.run(section(DEPLOY, "Verify the deployment").command("health"))
    ensemble.ops.run("quorate create /jobs; quorate create /jobs/done")


def test_upgrade_roll_back_and_upgrade_again(ensemble, package, released_package):
    with ensemble.holding_a_lock():
        ensemble.roll(package=package)
        assert_installed_version_runs(ensemble)
        ensemble.roll(package=released_package)
        assert_installed_version_runs(ensemble)
        ensemble.roll(package=package)
        assert_installed_version_runs(ensemble)


def test_transfer_leadership(ensemble):
    with ensemble.holding_a_lock():
        for host in ensemble.servers[1:]:
            step = section(UPGRADE, "Transfer leadership").command()
            ensemble.servers[0].run(fill(step, {"--to 3": f"--to {host.name[-1]}"}))
            assert ensemble.leader() is host


def test_a_server_returns_after_a_power_cut(ensemble):
    host = ensemble.leader()
    # The peers notice a silent leader only after syncLimit.
    with ensemble.holding_a_lock(session_seconds=40):
        host.power_off()
        host.boot()
        ensemble.wait_until_healthy()


def test_add_and_remove_a_server(ensemble, package):
    guide = section("guides/membership.md", "Dynamic reconfiguration")
    ops, new = ensemble.ops, ensemble.spare
    digest = ops.run("echo super:secret | quorate acl digest")
    with ensemble.holding_a_lock():
        ensemble.roll(f"{guide.inline('reconfigEnabled=')}\nDigestAuthenticationProvider.superDigest={digest}")
        install(new, package)
        new.write(CONFIG, ensemble.servers[0].path(CONFIG).read_text())
        edit(new, "server.4=zk4:2888:3888")
        prepare_data_directory(new)
        new.run("sudo systemctl start --no-block quorate")
        ops.run(guide.command("members add"))
        new.wait("echo srvr | nc localhost 2181 | grep 'Mode: follower'")
        ops.run(fill(guide.command("members remove"), {"--auth": "--yes --auth"}))
        new.run("sudo systemctl stop quorate")
        assert "zk4" not in ops.run("quorate members")
        ensemble.wait_until_healthy()


def test_an_emptied_server_rejoins(ensemble):
    host = ensemble.leader()
    with ensemble.holding_a_lock():
        empty(host)
        rejoin(host)
        ensemble.wait_until_healthy()


def test_recover_from_quorum_loss(ensemble, package):
    stop, inspect, recover, start = section(RECOVERY, "Recover from quorum loss").commands()
    survivor, *lost = ensemble.servers
    survivor.run("quorate create /survives value")
    for host in lost:
        host.replace()
    survivor.run(f"{stop}\n{inspect}\n{recover} --yes")
    for host in lost:
        install(host, package)
        host.write(CONFIG, survivor.path(CONFIG).read_text())
        prepare_data_directory(host)
    for host in ensemble.servers:
        host.run(start)
    ensemble.wait_until_healthy()
    assert ensemble.everywhere("quorate get /survives") == ["value"] * 3
    ensemble.take_the_lock()
