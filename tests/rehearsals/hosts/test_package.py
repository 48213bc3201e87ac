"""Installs, uses, upgrades, removes and purges the Debian package on a minimal Debian system."""

import subprocess

import pytest

from tests.rehearsals.hosts.ensemble import CONFIG, edit, install
from tests.rehearsals.hosts.machines import MINIMAL, Host

DATA = "/var/lib/quorate"
MARKER = f"{DATA}/initialize"
SCRIPT = "/usr/share/quorate/bin/zkServer.sh"


@pytest.fixture(scope="module")
def host(disks):
    host = Host("zk1", disks, packages=MINIMAL)
    try:
        host.boot()
        yield host
    finally:
        host.power_off()


def service(host, name):
    return host.run(f"sudo systemctl show quorate --value --property {name}")


def test_installation_protects_the_data_and_starts_nothing(host, package):
    install(host, package)
    assert host.run(f"stat -c '%U %a' {DATA}") == "quorate 700"
    assert host.run(f"stat -c '%U %G %a' {CONFIG}") == "root quorate 640"
    host.run("test -s /usr/share/man/man1/quorate-serve.1.gz")
    assert service(host, "ActiveState") == "inactive"


def test_the_first_start_serves_and_consumes_the_marker(host):
    assert host.path(MARKER).exists()
    host.run("sudo systemctl enable --now quorate; quorate create /kept value")
    assert not host.path(MARKER).exists()


def test_check_applies_the_variables_and_the_sandbox_of_the_service(host):
    host.run("sudo install -d -o quorate /home/data /srv/data; sudo mkdir /srv/roots")
    for directory, code in {"/home/data": 3, "/srv/roots": 3, "/srv/data": 0, "relative": 0}.items():
        host.run(f"echo QUORATE_DATA_DIR={directory} | sudo tee -a /etc/default/quorate")
        assert host.attempt(f"sudo quorate check {CONFIG}").returncode == code, directory
        host.run("sudo sed -i /^QUORATE_DATA_DIR/d /etc/default/quorate")
    edit(host, "ssl.trustStore.location=/home/ca.pem")
    assert "ProtectHome" in host.run(f"sudo quorate check {CONFIG}")
    host.run(f"sudo sed -i /home.ca.pem/d {CONFIG}")


def test_check_fails_for_each_file_that_the_sandbox_hides(host):
    check, certs = f"sudo quorate check {CONFIG}", "/etc/quorate/certs"
    host.run(f"sudo cp -a {CONFIG} /home; sudo ln -sf /home/zoo.cfg {CONFIG}")
    assert "ProtectHome" in host.run(f"{check} 2>&1", code=3)
    host.run(f"sudo cp -a --remove-destination /home/zoo.cfg {CONFIG}")
    host.run(f"sudo quorate certs init --dir {certs} localhost; sudo chown -R quorate {certs}")
    edit(host, f"secureClientPort=2281\nssl.clientAuth=none\nssl.keyStore.location={certs}/localhost.pem")
    host.run(check)
    host.run("echo unused | sudo tee /home/password")
    edit(host, "ssl.keyStore.passwordPath=/home/password")
    assert "ProtectHome" in host.run(f"{check} 2>&1", code=3)
    host.run(f"sudo cp -a /home/zoo.cfg {CONFIG}; sudo rm -r {certs}")


def test_zkserver_sh_runs_a_server_for_the_owner_of_the_data_only(host):
    host.run("sudo systemctl stop quorate")
    refused = host.attempt(f"sudo {SCRIPT} start 2>&1")
    assert refused.returncode != 0
    assert "not to root" in refused.stdout
    script = f"cd /; sudo -u quorate {SCRIPT}"
    host.run(f"{script} start")
    host.wait(f"{script} status")
    host.run(f"{script} stop; sudo systemctl start quorate")


def test_a_reload_and_an_upgrade_keep_the_process_and_the_configuration(host, package):
    process = service(host, "MainPID")
    edit(host, "# mine")
    host.run("sudo systemctl reload quorate")
    # dpkg reinstalls a package with the same steps as it upgrades one.
    host.run("sudo dpkg --install quorate.deb")
    assert host.run(f"sudo tail -n 1 {CONFIG}") == "# mine"
    assert not host.path(MARKER).exists()
    assert service(host, "MainPID") == process


def test_the_data_survives_removal_and_purging(host, package):
    host.run("sudo dpkg --remove quorate")
    assert service(host, "ActiveState") == "inactive"
    assert host.path(CONFIG).exists()
    host.run("sudo dpkg --purge quorate")
    assert not host.path("/etc/quorate").exists()
    install(host, package)
    assert not host.path(MARKER).exists()
    assert host.run("sudo systemctl start quorate; quorate get /kept") == "value"


def test_a_server_that_lost_its_data_stays_down_until_root_bootstraps_it(host):
    host.run(f"sudo systemctl stop quorate; sudo find {DATA} -mindepth 1 -delete")
    host.run("sudo systemctl start quorate", code=1)
    assert (service(host, "ExecMainStatus"), service(host, "ActiveState")) == ("3", "failed")
    host.run(f"umask 077; sudo quorate bootstrap {CONFIG}; sudo systemctl start quorate; quorate health")


def test_the_marker_of_the_package_does_not_bootstrap_an_ensemble(host, package):
    host.run(f"sudo dpkg --purge quorate; sudo rm -r {DATA}")
    install(host, package)
    edit(host, "initLimit=10\nsyncLimit=5\nstandaloneEnabled=false\nserver.1=127.0.0.1:2888:3888")
    host.write(f"{DATA}/myid", "1\n")
    host.write("/etc/default/quorate", "QUORATE_LOG_FILE=/var/log/quorate/first.log\n")
    host.run("sudo systemctl start --no-block quorate")
    host.wait("sudo grep db.autocreate /var/log/quorate/first.log")
    assert not host.path(f"{DATA}/identity").exists()


def test_purging_leaves_no_empty_directory(host):
    host.run(f"sudo systemctl stop quorate; sudo rm -f {DATA}/lock; sudo dpkg --purge quorate")
    assert not host.path(DATA).exists()


def test_lintian_finds_no_error(package):
    # The maintainer's address is set when the package is published.
    unpublished = "bogus-mail-host,bogus-mail-host-in-debian-changelog"
    subprocess.run(["lintian", "--allow-root", "--fail-on=error", "--suppress-tags", unpublished, package], check=True)
