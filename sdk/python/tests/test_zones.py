"""The tables of this host's time zones, and the name that a new job records."""

import time
from datetime import datetime
from importlib import resources
from pathlib import Path
from zoneinfo import TZPATH

import pytest
from quorate_locks._rules.zone import Offsets
from quorate_locks._zones import HostZones

HELSINKI_RULE = "EET-2EEST,M3.5.0/3,M10.5.0/4"
SPRING = int(datetime.fromisoformat("2027-03-28T01:00Z").timestamp())
ZONES = HostZones(SPRING * 1000)


def zone_file(name):
    files = [Path(it, name) for it in TZPATH if Path(it, name).exists()]
    return (files[0] if files else resources.files("tzdata") / "zoneinfo" / name).read_bytes()


@pytest.fixture
def own_zone(monkeypatch):
    def own_zone(setting):
        monkeypatch.setenv("TZ", str(setting))
        time.tzset()
        return ZONES.own()

    yield own_zone
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize("name", ["Europe/Helsinki", HELSINKI_RULE])
def test_a_table_has_the_second_of_each_transition(name):
    table = ZONES.find(name)
    assert table.is_valid() and (table.at(SPRING - 1), table.at(SPRING)) == (7200, 10800)
    assert len(table.transitions) in range(21, 24)


@pytest.mark.parametrize("name", ["Mars", "../Mars", "Mars/Olympus", "Europe", "AAA1BBB,junk", "\0"])
def test_an_unknown_zone_has_no_table(name):
    assert ZONES.find(name) is None


@pytest.mark.parametrize(
    ("file", "name"),
    [("zoneinfo/Europe/Helsinki", "Europe/Helsinki"), ("zoneinfo/Etc/UTC", HELSINKI_RULE), ("copy", HELSINKI_RULE)],
)
def test_a_files_name_counts_only_if_it_agrees_with_the_clock(own_zone, tmp_path, file, name):
    (target := tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
    target.write_bytes(zone_file("Europe/Helsinki"))
    (tmp_path / "localtime").symlink_to(target)
    assert own_zone(tmp_path / "localtime") == (name, ZONES.find("Europe/Helsinki"))


def test_a_setting_gives_a_name_that_other_hosts_can_resolve(own_zone):
    assert own_zone("Mars/Olympus") == own_zone("") == ("UTC", Offsets())
    for setting in (f":{HELSINKI_RULE}", "<+0530>-5:30", "AAA3BBB"):
        name, table = own_zone(setting)
        assert ZONES.find(name).at(SPRING) == table.at(SPRING) != 0
